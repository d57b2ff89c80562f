"""The throughput, disk usage and memory usage of loading a file, and the rate of a rebuild."""

import time

from alder.cli.commands.rebuild import building
from bench import figures
from bench.harness.alder import MERGED_S, SEAL_ROWS_MIN, await_settled
from bench.peers.kinds import KINDS
from bench.report import Row, Verdict, at_least, at_most
from bench.world import COLLECTION, World

_LOGGED = "through_log"
_SLOW = ("duckdb typed", "duckdb JSON", "sqlite", "tantivy", "postgresql", "opensearch")


def load(world: World) -> Row:
    """Loads a file of events until all are durable and queryable."""
    options = world.options
    row = Row(
        "load-json", f"ingest {options.events:,} JSONBench events from a file, to fully queryable"
    )
    for _ in range(options.load_rounds):
        world.load_alder()
        if "chdb" not in world.missing:
            world.load_peer("chdb")
    world.peers(*_SLOW)
    log_rate, rebuild_rate = measure_log_rates(world)
    ours = options.events / figures.median([load.visible_s for load in world.loads])
    peers = {
        name: options.events / figures.median(taken) for name, taken in world.peer_load_s.items()
    }
    indexers = [rate for name, rate in peers.items() if KINDS[name].indexes_every_field]
    best = max(indexers, default=None)
    verdicts = [
        at_least(">= 2 x chdb", ours, peers.get("chdb"), 2),
        at_least(">= 5 x best peer that indexes every field", ours, best, 5),
    ]
    row.compare("visible", "events/s", ours, peers, verdicts)
    sealed = options.events / figures.median([load.sealed_s for load in world.loads])
    row.compare("sealed and merged", "events/s", sealed)
    row.compare("appended to the log, visible", "events/s", log_rate)
    verdict = at_least(">= 3 x appends", rebuild_rate, log_rate, 3)
    row.compare("rebuilt from the log, while online", "events/s", rebuild_rate, {}, [verdict])
    peak_gb = max(load.rss_bytes_max for load in world.loads) / 1e9
    is_met = peak_gb <= 1.5 if options.events <= 1_000_000 else None
    verdict = Verdict("<= 1.5 GB at 1M events", peak_gb / 1.5, is_met)
    row.compare("peak memory of the load (RSS)", "GB", peak_gb, {}, [verdict])
    row.notes += [f"{name}: {KINDS[name].note}" for name in peers]
    order = f"ordered by {options.cluster_by}" if options.cluster_by else "in the file's order"
    row.notes.append(f"Alder: reads the file as a source, bypassing the log; segments {order}")
    return row


def measure_log_rates(world: World) -> tuple[float, float]:
    """The events/s of appends until they are visible, and of a rebuild. Measured once per run."""
    if world.log_rates is None:
        events, connection = world.options.events, world.alder.plain
        appended_s = world.alder.load_log(world.file, events, _LOGGED).visible_s
        begun_s = time.perf_counter()
        for _ in building(connection, _LOGGED, None):
            pass
        rebuilt_s = time.perf_counter() - begun_s
        counted = connection.execute(f"SELECT count(*) FROM {_LOGGED}").fetchall()
        connection.drop_collection(_LOGGED)
        if counted != [(events,)]:
            raise RuntimeError(f"{counted} of {events} events are visible after the rebuild")
        world.log_rates = events / appended_s, events / rebuilt_s
        world.say(f"alder: {events / appended_s:,.0f} events/s through the log")
    return world.log_rates


def size(world: World) -> Row:
    """Bytes on disk per byte of the file."""
    row = Row("disk-usage", "bytes on disk per raw byte, with whole documents retrievable")
    raw_bytes = world.file.stat().st_size
    await_settled(world.alder.plain, COLLECTION, SEAL_ROWS_MIN, MERGED_S)
    ours = world.alder.leaf_bytes(COLLECTION) / raw_bytes
    peers = {name: peer.size_bytes() / raw_bytes for name, peer in world.peers().items()}
    indexers = [value for name, value in peers.items() if KINDS[name].indexes_every_field]
    verdicts = [
        Verdict("<= 0.4", ours, ours <= 0.4),
        at_most("< best peer that indexes every field", ours, min(indexers, default=None), 1),
    ]
    row.compare("data directory, excluding the log", "", ours, peers, verdicts)
    row.notes.append(f"the file has {raw_bytes / world.options.events:.0f} bytes per event")
    return row
