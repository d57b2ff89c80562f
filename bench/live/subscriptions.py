"""The latency from an append to its delivery to many subscribers, and their memory."""

import multiprocessing
import random
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from typing import Final

import numpy as np
import orjson
import psutil

from bench.harness import subscribers
from bench.harness.alder import Alder
from bench.harness.memory import tree_rss_bytes
from bench.harness.pace import SENDERS, TICK_S
from bench.harness.server import free_port
from bench.harness.subscribers import Arrivals
from bench.report import Row, Verdict
from bench.world import World

RATE: Final = 2_000
WARM_S: Final = 3.0
_FILTERS: Final = [
    "SELECT n, service, ms FROM requests WHERE status >= 500",
    "SELECT * FROM requests WHERE service = 'service-3'",
    "SELECT n, path FROM requests WHERE ms > 900",
    "SELECT n, account FROM requests WHERE path LIKE '%/7'",
    "SELECT n, size / 1024 AS kib FROM requests WHERE region = 'region-1' AND status = 200",
    "SELECT _time, upper(service), status FROM requests WHERE status IN (404, 503)",
    "SELECT _doc FROM requests WHERE account % 10 = 0",
    "SELECT n, region, ms FROM requests WHERE ms BETWEEN 100 AND 200",
]
QUERIES: Final = [
    *(f"SUBSCRIBE ({sql}) WITHOUT SNAPSHOT" for sql in _FILTERS),
    "SELECT count(*) FROM requests",
    "SELECT count(*), sum(size), max(ms) FROM requests WHERE status = 200",
    "SELECT status, count(*) FROM requests GROUP BY status",
    "SELECT service, count(*), avg(ms) FROM requests GROUP BY service",
    "SELECT region, sum(size) FROM requests GROUP BY region",
    "SELECT region, status, count(*) FROM requests GROUP BY ALL",
    "SELECT path, count(*) AS hits FROM requests GROUP BY path ORDER BY hits DESC, path LIMIT 10",
    "SELECT date_trunc('minute', _time), count(*) FROM requests GROUP BY 1",
    "SELECT service, count(*) FILTER (status >= 500) / count(*) FROM requests GROUP BY service",
    "SELECT ms // 100, count(*) FROM requests GROUP BY 1",
    "SELECT service, min(ms), max(n) FROM requests GROUP BY service",
    "SELECT region, count(*) FROM requests WHERE ms > 500 GROUP BY region HAVING count(*) > 10",
]
"""Nearly every append changes each result."""


def subscriptions(world: World) -> Row:
    """Measures each protocol with subscribers that read, then with ones that never do."""
    count, seconds = world.options.subscribers, world.options.subscription_s
    row = Row(
        "subscriptions", f"{count:,} subscribers of {len(QUERIES)} queries at {RATE:,} events/s"
    )
    queries = [QUERIES[number % len(QUERIES)] for number in range(count)]
    for protocol in ("gRPC", "HTTP"):
        port = free_port()
        alder = world.new_alder(world.scratch / f"subscribed-{protocol}", f"--http-port={port}")
        try:
            alder.plain.create_collection("requests", log_partitions=1)
            token = alder.plain.append("requests", _events(0, world.options.events))
            alder.plain.execute("SELECT count(*) FROM requests", min_positions=token).fetchall()
            alder.await_idle()
            address = alder.target if protocol == "gRPC" else f"127.0.0.1:{port}"
            with _subscribed(protocol, address, queries, reads=True) as arrivals:
                _stream(alder, WARM_S)
                appends = _stream(alder, seconds)
                _stream(alder, WARM_S)
            found = np.percentile(_latencies_ms(appends, arrivals), [50, 99], method="higher")
            for name, ours, limit in zip(("p50", "p99"), found.tolist(), (100, 500), strict=True):
                verdict = Verdict(f"<= {limit} ms", ours / limit, ours <= limit)
                row.compare(f"{protocol}: append to delivery, {name}", "ms", ours, {}, [verdict])
            with _subscribed(protocol, address, queries, reads=False):
                for period in range(3):
                    _stream(alder, seconds / 2 if period else TICK_S)
                    size = tree_rss_bytes(psutil.Process(alder.pid), proportional=True) / 2**20
                    what = f"{protocol}: memory after {period * seconds / 2:g} s without reading"
                    row.compare(what, "MiB", size)
        finally:
            alder.stop()
    row.notes += [
        f"{len(_FILTERS)} filters and {len(QUERIES) - len(_FILTERS)} aggregates over "
        f"{world.options.events:,} earlier events; one append every {TICK_S * 1e3:g} ms",
        "latency: for each append and subscriber, from the append's scheduled time to the first "
        "batch that covers it; subscribers share the server's cores, and decode only positions",
        f"{subscribers.PER_CHANNEL} gRPC subscriptions per connection; one connection each in HTTP",
    ]
    return row


def _events(first: int, count: int) -> Iterator[bytes]:
    pick = random.Random(first).randrange
    for number in range(first, first + count):
        event = {
            "n": number,
            "service": f"service-{pick(10)}",
            "region": f"region-{pick(5)}",
            "path": f"/items/{pick(10)}/{pick(10)}",
            "status": (404, 500, 503, 200)[min(pick(20), 3)],
            "account": pick(100_000),
            "ms": pick(1_000),
            "size": pick(50_000),
        }
        yield orjson.dumps(event)


def _stream(alder: Alder, seconds: float) -> Arrivals:
    """Appends at a fixed rate. Returns the end offset and the scheduled time of each append."""
    offset = alder.plain.log_end("requests").positions["requests"]["log", 0]
    count, begun_s, sent = round(RATE * TICK_S), time.monotonic(), []
    with ThreadPoolExecutor(SENDERS) as senders:
        for tick in range(1, round(seconds / TICK_S) + 1):
            events, due_s = list(_events(offset + tick * count, count)), begun_s + tick * TICK_S
            time.sleep(max(due_s - time.monotonic(), 0))
            sent.append((senders.submit(alder.plain.append, "requests", events), due_s))
    return [(token.result().positions["requests"]["log", 0], due_s) for token, due_s in sent]


@contextmanager
def _subscribed(
    protocol: str, address: str, queries: Sequence[str], reads: bool
) -> Iterator[list[Arrivals]]:
    """Runs the subscribers. The list has their arrivals once the block has ended."""
    context = multiprocessing.get_context("spawn")
    pipe, other = context.Pipe()
    process = context.Process(
        target=subscribers.run, args=(protocol, address, queries, reads, other)
    )
    process.start()
    other.close()
    try:
        pipe.recv()
        arrivals: list[Arrivals] = []
        yield arrivals
        pipe.send("stop")
        arrivals += pipe.recv()
    finally:
        process.kill()
        process.join()


def _latencies_ms(appends: Arrivals, arrivals: Sequence[Arrivals]) -> np.ndarray:
    """An append that never reached a subscriber counts as infinitely late."""
    offsets, due_s = np.asarray(appends).T
    found = []
    for own in arrivals:
        reached, at_s = np.asarray([*own, (np.inf, np.inf)]).T
        found.append(at_s[np.searchsorted(reached, offsets)] - due_s)
    return np.concatenate(found) * 1e3
