"""Ingest from a Kafka topic, until all events are durable, indexed and queryable."""

import time
from pathlib import Path
from typing import Final

from alder.client import Connection, connect
from bench import figures
from bench.harness.alder import CATCH_UP_S_MAX, SEAL_ROWS, await_rows, await_settled
from bench.harness.broker import broker, topic
from bench.harness.cluster import cluster
from bench.report import Row, at_least
from bench.world import World

PARTITIONS: Final = 2
_PUBLISHED: Final = (
    "published by others, on other machines: GlassFlow's pipeline from Kafka into ClickHouse loads "
    "51,000 events/s of 1.5 KB with 11.6 cores (docs.glassflow.dev/architecture/performance); "
    "a Pinot server with text indexes loads less than 2 MB/s per partition, on one thread each "
    "(github.com/apache/pinot/issues/13319)"
)


def stream(world: World) -> Row:
    """Alternates between Kafka and loading the same events from a file, as in `load-json`."""
    options = world.options
    row = Row("load-kafka", f"{options.events:,} JSONBench events from Kafka, to fully queryable")
    rates: dict[str, list[float]] = {}
    with (
        broker(world.scratch / "kafka") as bootstrap,
        topic(bootstrap, world.file, PARTITIONS) as url,
    ):
        for number in range(options.load_rounds):
            found = _round(world, world.scratch / f"stream-{number}", url)
            for name, rate in found.items():
                rates.setdefault(name, []).append(rate)
            world.say(", ".join(f"{name} {rate:,.0f}" for name, rate in found.items()))
    median = {name: figures.median(found) for name, found in rates.items()}
    verdict = at_least(">= 0.6 x the file's rate", median["kafka"], median["file"], 0.6)
    row.compare("visible", "events/s", median["kafka"], verdicts=[verdict])
    row.compare("sealed and merged", "events/s", median["kafka, settled"])
    row.compare("from a file, with `alder serve` as in `load-json`", "events/s", median["file"])
    row.notes.append(
        f"one process each for controller, tailer, leaf and aggregator; {PARTITIONS} partitions, "
        "compressed with lz4; broker and client on the same cores"
    )
    row.notes.append(_PUBLISHED)
    return row


def _round(world: World, folder: Path, url: str) -> dict[str, float]:
    """Loads the events by each route in turn, and returns the events per second of each."""
    events = world.options.events
    rates: dict[str, float] = {}
    alder = world.new_alder(folder / "served")
    try:
        rates["file"] = events / alder.load_file(world.file, events, "events").visible_s
    finally:
        alder.stop()
    with (
        cluster(folder / "processes", 1) as target,
        connect(target, timeout_s=CATCH_UP_S_MAX) as connection,
    ):
        visible_s = _visible_s(connection, "stream", url, events)
        settled_s = visible_s + await_settled(connection, "stream", SEAL_ROWS)
        rates["kafka"], rates["kafka, settled"] = events / visible_s, events / settled_s
    return rates


def _visible_s(connection: Connection, collection: str, url: str, events: int) -> float:
    begun = time.perf_counter()
    connection.create_collection(collection, source_urls=[url])
    await_rows(connection, collection, events)
    return time.perf_counter() - begun
