"""The same web requests through the protocols of shippers, and as an access log."""

import random
import shutil
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from datetime import UTC, datetime
from functools import partial
from itertools import islice
from pathlib import Path
from typing import Final

import grpc
import orjson
import urllib3
from google.protobuf.json_format import MessageToDict
from opensearchpy import OpenSearch

from alder_server.gateways.otlp.signals import LOGS
from bench import figures
from bench.harness.alder import CATCH_UP_S_MAX, Alder, await_rows
from bench.harness.server import free_port
from bench.harness.versions import OTHER
from bench.report import Row, at_least
from bench.world import World

BATCH: Final = 5_000
_EXTRA_ROUNDS: Final = 2
"""These loads are short and the first one warms the server up, so one round would be noisy."""
_CLIENTS: Final = 2
_NAME: Final = "shipped"
_LINES: Final = "JSON lines"
_AGENTS: Final = (
    "curl/8.5.0",
    *(f"Mozilla/5.0 (X11; Linux) Firefox/{n}.0" for n in range(99, 130)),
)


def protocols(world: World) -> Row:
    """Sends prepared requests, so that the clients take little of the shared processors."""
    events, port, folder = world.options.shipper_events, free_port(), world.scratch / "shippers"
    row = Row("load-shippers", f"{events:,} log events through _bulk and OTLP, to fully queryable")
    lines, bulks, with_ids, protobufs = zip(*map(_bodies, _batches(events)), strict=True)
    jsons = [orjson.dumps(MessageToDict(LOGS.request.FromString(one))) for one in protobufs]
    with ExitStack() as stack:
        stack.callback(shutil.rmtree, folder)
        alder = world.new_alder(folder, f"--http-port={port}")
        stack.callback(alder.stop)
        pool = stack.enter_context(urllib3.HTTPConnectionPool("127.0.0.1", port, maxsize=_CLIENTS))
        export = stack.enter_context(grpc.insecure_channel(alder.target)).unary_unary(
            LOGS.grpc_path
        )
        bulk = partial(_bulk, stack.enter_context(closing(_client(port))))
        ways = {
            _LINES: (partial(_post, pool, f"/v1/collections/{_NAME}/documents", "x-ndjson"), lines),
            "_bulk": (bulk, bulks),
            "OTLP, HTTP": (partial(_post, pool, "/v1/logs", "x-protobuf"), protobufs),
            "OTLP, gRPC": (partial(export, metadata=[("alder-collection", _NAME)]), protobufs),
            "_bulk with ids": (bulk, with_ids),
            "OTLP as JSON": (partial(_post, pool, "/v1/logs", "json"), jsons),
        }
        loads = {name: partial(_send, *way) for name, way in ways.items()}
        rates = _rates(world, dict.fromkeys(loads, alder), row, loads, events)
    theirs = _opensearch_rates(world, {"_bulk": bulks, "_bulk with ids": with_ids})
    for name, rate in rates.items():
        verdicts = (
            [] if name == _LINES else [at_least(">= 0.5 x JSON lines", rate, rates[_LINES], 0.5)]
        )
        if name.startswith("_bulk"):
            verdicts.append(at_least(">= 2 x opensearch", rate, theirs.get(name), 2))
        peers = {"opensearch": theirs[name]} if name in theirs else None
        row.compare(name, "events/s", rate, peers, verdicts)
    row.notes += [
        f"{_CLIENTS} clients send prepared requests of {BATCH:,} events with 8 fields; _bulk goes "
        "through opensearch-py",
        "opensearch: the best round, strings as keywords, translog synced, one refresh at the end",
    ]
    return row


def access_log(world: World) -> Row:
    """Runs `alder ingest` on an access log, and on its events as JSON lines."""
    events, folder = world.options.events, world.scratch / "access-log"
    row = Row(
        "load-access-log",
        f"`alder ingest` of {events:,} lines of an access log, to fully queryable",
    )
    files = {"access log": folder / "access.log", _LINES: folder / "access.jsonl"}
    with ExitStack() as stack:
        stack.callback(shutil.rmtree, folder)
        alder = world.new_alder(folder)
        stack.callback(alder.stop)
        with files["access log"].open("w") as log, files[_LINES].open("wb") as lines:
            for batch in _batches(events):
                log.writelines(map(_access_line, batch))
                lines.writelines(orjson.dumps(one) + b"\n" for one in batch)
        loads = {name: partial(_ingest, alder, path) for name, path in files.items()}
        servers = dict.fromkeys(loads, alder)
        if world.beside:
            other = servers[OTHER] = Alder(folder / "beside", world.beside)
            stack.callback(other.stop)
            loads[OTHER] = partial(_ingest, other, files["access log"], world.beside)
        ours, plain, *others = _rates(world, servers, row, loads, events).values()
    targets = [at_least(">= 0.5 x JSON", ours, plain, 0.5)]
    targets += [at_least(f">= 0.8 x {OTHER}", ours, one, 0.8) for one in others]
    row.compare("access log", "events/s", ours, {OTHER: others[0]} if others else {}, targets)
    row.compare(_LINES, "events/s", plain)
    row.notes.append("all rates include the start of the command")
    return row


def _ingest(alder: Alder, path: Path, checkout: Path | None = None) -> None:
    python = checkout / ".venv/bin/python" if checkout else sys.executable
    command = [python, "-m", "alder", "ingest", "--server", alder.target, "--create", _NAME, path]
    subprocess.run(command, cwd=checkout, check=True, capture_output=True)


def _rates(
    world: World,
    servers: Mapping[str, Alder],
    row: Row,
    loads: Mapping[str, Callable[[], object]],
    events: int,
) -> dict[str, float]:
    """Runs the loads in turns, and returns the best rate of each."""
    runs: dict[str, list[tuple[float, float]]] = {name: [] for name in loads}
    for _ in range(world.options.load_rounds + _EXTRA_ROUNDS):
        for name, load in loads.items():
            alder = servers[name]
            alder.await_idle()
            begun_s, spent_s = time.perf_counter(), alder.processor_s()
            load()
            await_rows(alder.plain, _NAME, events)
            rate = events / (time.perf_counter() - begun_s)
            runs[name].append((rate, (alder.processor_s() - spent_s) / events * 1e6))
            alder.plain.drop_collection(_NAME)
            world.say(f"{name}: {rate:,.0f} events/s")
    costs = "; ".join(f"{name} {max(own)[1]:.1f}" for name, own in runs.items())
    row.notes.append(f"Alder: the best round. The server's CPU time per event in µs: {costs}")
    return {name: max(own)[0] for name, own in runs.items()}


def _opensearch_rates(world: World, loads: dict[str, Sequence[bytes]]) -> dict[str, float]:
    peer = world.fresh_peer("opensearch", world.scratch / "shippers-opensearch")
    if peer is None:
        return {}
    rates = dict.fromkeys(loads, 0.0)
    with closing(peer), closing(_client(peer.port)) as client:
        for name in [*loads] * (world.options.load_rounds + _EXTRA_ROUNDS):
            peer.create(_NAME, {})
            taken_s, _ = figures.timed_s(partial(_send, partial(_bulk, client), loads[name]))
            taken_s += figures.timed_s(partial(client.indices.refresh, index=_NAME))[0]
            rates[name] = max(rates[name], client.count(index=_NAME)["count"] / taken_s)
            client.indices.delete(index=_NAME)
    return rates


def _client(port: int) -> OpenSearch:
    return OpenSearch(f"http://127.0.0.1:{port}", timeout=CATCH_UP_S_MAX, pool_maxsize=_CLIENTS)


def _send(send: Callable[[bytes], object], bodies: Sequence[bytes]) -> None:
    with ThreadPoolExecutor(_CLIENTS) as threads:
        list(threads.map(send, bodies))


def _bulk(client: OpenSearch, body: bytes) -> None:
    if client.bulk(body=body, index=_NAME)["errors"]:
        raise RuntimeError("an item of a bulk request failed")


def _post(pool: urllib3.HTTPConnectionPool, path: str, kind: str, body: bytes) -> None:
    headers = {"content-type": f"application/{kind}"}
    if path == "/v1/logs":
        headers["alder-collection"] = _NAME
    response = pool.request("POST", path, body=body, headers=headers)
    if response.status != 200:
        raise RuntimeError(f"{path}: {response.status} {response.data[:300]!r}")


def _batches(events: int) -> Iterator[list[dict]]:
    chance = random.Random(1)
    made = (
        {
            "time": datetime.fromtimestamp(1_750_000_000 + n // 100, UTC),
            "client": f"10.0.{chance.randrange(256)}.{chance.randrange(256)}",
            "method": chance.choice(("GET", "GET", "GET", "POST")),
            "path": f"/items/{chance.randrange(50_000)}?visit={n}",
            "protocol": "HTTP/1.1",
            "status": chance.choice((200, 200, 200, 304, 404)),
            "bytes": chance.randrange(100_000),
            "user_agent": chance.choice(_AGENTS),
        }
        for n in range(events)
    )
    return iter(lambda: list(islice(made, BATCH)), [])


def _access_line(event: dict) -> str:
    return (
        '{client} - - [{time:%d/%b/%Y:%H:%M:%S %z}] "{method} {path} {protocol}" {status} {bytes} '
        '"-" "{user_agent}"\n'
    ).format_map(event)


def _bodies(batch: list[dict]) -> tuple[bytes, bytes, bytes, bytes]:
    """The batch as JSON lines, as bulk requests without and with ids, and as OTLP logs."""
    lines = [orjson.dumps(one) + b"\n" for one in batch]
    ids = (b'{"index":{"_id":"%s"}}\n' % one["path"].encode() for one in batch)
    records = [
        {
            "time_unix_nano": int(one["time"].timestamp()) * 10**9,
            "body": {"string_value": one["path"]},
            "attributes": [
                {
                    "key": f"http.{key}",
                    "value": {"int_value" if type(value) is int else "string_value": value},
                }
                for key, value in one.items()
                if key not in ("time", "path")
            ],
        }
        for one in batch
    ]
    return (
        b"".join(lines),
        b"".join(b'{"index":{}}\n' + one for one in lines),
        b"".join(map(bytes.__add__, ids, lines, strict=False)),
        LOGS.request(
            resource_logs=[{"scope_logs": [{"log_records": records}]}]
        ).SerializeToString(),
    )
