"""Old segments in object storage: SeaweedFS behind a proxy that adds 30 ms, and a small disk."""

import json
import os
import time
from collections.abc import Mapping, Sequence
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path
from typing import Any, Final

from alder.client import Connection
from bench import figures
from bench.generators import jsonbench
from bench.harness.alder import MERGED_S, SEAL_ROWS, Alder, await_rows, await_settled
from bench.harness.object_store import DELAY_S, URL, object_store
from bench.harness.slow_proxy import Exchange, SlowProxy, rounds
from bench.report import Row, at_most
from bench.world import World
from leaf.remote.range_cache import CACHE

RUNS: Final = 60
_FIRST_EVENTS: Final = 1_000
_COUNTED_DELAY_S: Final = 0.25
"""Rounds are counted at a delay that is longer than it takes to send all requests of one."""
_SCATTERED: Final = 100
_AGGREGATE: Final = (
    "SELECT commit.collection, min(time_us), max(time_us), count(*) FROM events "
    "WHERE commit.operation = 'create' AND time_us <> ? GROUP BY 1 ORDER BY 1"
)
_ROLLUP: Final = (
    "SELECT time_us // 600000000 AS step, commit.collection AS collection, commit.operation AS op, "
    "count(*) AS n FROM events GROUP BY 1, 2, 3"
)
_DASHBOARD: Final = (
    "SELECT commit.collection, count(*) FROM events WHERE time_us // 600000000 >= ? "
    "GROUP BY 1 ORDER BY 1"
)
_RECENT: Final = {
    "groups of recent rows": "SELECT commit.collection, count(*) FROM events WHERE time_us >= ? "
    "GROUP BY 1 ORDER BY 1",
    "the newest 20 documents": "SELECT _doc FROM events WHERE time_us >= ? "
    "ORDER BY time_us DESC LIMIT 20",
}
_DOCUMENT: Final = "SELECT _doc FROM events WHERE commit.cid = ?"


def queries(world: World) -> Row:
    """Queries and a new replica with most segments in the store, beside a server without one."""
    options = world.options
    events, limit_mb = options.storage_events, options.storage_disk_mb
    row = Row("object-storage", f"{events:,} JSONBench events on a disk of {limit_mb} MB")
    with ExitStack() as stack:
        proxy = stack.enter_context(object_store(world.scratch / "store"))
        servers = {
            "local": world.new_alder(world.scratch / "local"),
            "tiered": _tiered(world, world.scratch / "tiered", "--leaves=2"),
        }
        for name, alder in servers.items():
            stack.callback(alder.stop)
            taken_s = _load(world, alder)
            world.say(f"{name}: {events / taken_s:,.0f} events/s")
        _compare_sizes(row, servers, proxy)
        _compare_recent(row, servers, proxy, events)
        _compare_lookups(row, servers, proxy, world.events(events))
        _compare_scattered(row, servers, proxy, world.events(events))
        _compare_aggregates(row, servers, proxy, options.cold_runs)
        _add_replica(row, servers["tiered"])
    return row


def _tiered(world: World, folder: Path, *arguments: str) -> Alder:
    folder.mkdir(parents=True)
    config, limit_bytes = folder / "serve.toml", world.options.storage_disk_mb * 10**6
    config.write_text(f"[leaf]\ndisk_bytes = {limit_bytes}\ncheckpoint_interval_s = 300.0\n")
    return world.new_alder(folder, f"--storage={URL}", f"--config={config}", *arguments)


def _load(world: World, alder: Alder) -> float:
    """Loads a few events, so that the view can be bound to their fields, and times the rest."""
    admin, events = alder.plain, world.options.storage_events
    first = jsonbench.write(world.scratch / "first-events.jsonl", _FIRST_EVENTS)
    os.utime(first, (0, 0))  # The rows of a file have its time, and these must be the oldest.
    admin.create_collection("events", shards=1, replicas=1, source_urls=[f"file://{first}"])
    await_rows(admin, "events", _FIRST_EVENTS)
    admin.execute(f"CREATE VIEW steps AS {_ROLLUP}")
    admin.execute("ALTER VIEW steps SET (accelerate = true)")
    admin.change_sources("events", add_urls=[f"file://{world.events(events)}"])
    taken_s, _ = figures.timed_s(lambda: await_rows(admin, "events", events + _FIRST_EVENTS, 0.5))
    await_settled(admin, "events", SEAL_ROWS, MERGED_S)
    while any(view[4] != view[5] for view in admin.execute("SHOW VIEWS").fetchall()):
        time.sleep(0.5)
    return taken_s


def _compare_sizes(row: Row, servers: Mapping[str, Alder], proxy: SlowProxy) -> None:
    status = servers["tiered"].plain.status()
    stored = sum(one.storage.stored_bytes for one in status.leaves if one.storage)
    disks = {name: sum(map(_disk_mb, one.data.glob("leaf-*"))) for name, one in servers.items()}
    row.compare("on the disk", "MB", disks["tiered"], {"local": disks["local"]})
    row.compare("in the store", "MB", stored / 1e6)
    row.compare("segments", "segments", status.shards("events")[0].segments)
    row.compare("uploads of segments", "requests", len(_uploads(proxy)))


def _uploads(proxy: SlowProxy) -> list[Exchange]:
    return [one for one in proxy.exchanges if one.method == "PUT" and "/segments/" in one.path]


def _compare_recent(row: Row, servers: Mapping[str, Alder], proxy: SlowProxy, events: int) -> None:
    recent_us = jsonbench.FIRST_EVENT_US + (events - events // 200) * jsonbench.INTERVAL_US
    first_step = jsonbench.FIRST_EVENT_US // 600_000_000
    statements = {what: (sql, recent_us) for what, sql in _RECENT.items()}
    statements["a dashboard with a rollup"] = _DASHBOARD, first_step - RUNS // 2
    _restart(servers, proxy, is_cold=True)
    for what, (sql, literal) in statements.items():
        proxy.reads()
        systems = {name: partial(_rows, one.memoising, sql) for name, one in servers.items()}
        runs = figures.interleaved(systems, range(literal, literal + RUNS), 60, warm_up=True)
        _compare_times(row, what, runs, 1.1)
        requests = len(proxy.reads())
        row.compare(what, "requests", requests, verdicts=[at_most("none", requests, 1, 0)])


def _compare_lookups(row: Row, servers: Mapping[str, Alder], proxy: SlowProxy, file: Path) -> None:
    with file.open("rb") as lines:
        lines.seek(file.stat().st_size // 3)
        line = next(one for one in list(lines.readlines(1 << 16))[1:] if b'"cid":"' in one)
    known = line.rpartition(b'"cid":"')[2].partition(b'"')[0].decode()
    for what, value, rounds_max in (
        ("an absent id", known[:-2] + "zz", 2),
        ("one document", known, 4),
    ):
        measured = []
        for delay_s in (_COUNTED_DELAY_S, DELAY_S):
            _restart(servers, proxy, is_cold=True)
            proxy.delay_s = delay_s
            runs = _once(servers, _DOCUMENT, value)
            proxy.delay_s = DELAY_S
            measured.append(proxy.reads())
        _compare_times(row, f"{what}, cold", runs, None)
        count = rounds(measured[0])
        row.compare(
            what, "rounds", count, verdicts=[at_most(f"<= {rounds_max}", count, rounds_max, 1)]
        )
        row.compare(what, "requests", len(measured[1]))


def _compare_scattered(
    row: Row, servers: Mapping[str, Alder], proxy: SlowProxy, file: Path
) -> None:
    times_us = []
    with file.open("rb") as lines:
        for number in range(_SCATTERED):
            lines.seek(file.stat().st_size * number // _SCATTERED)
            lines.readline()
            times_us.append(json.loads(lines.readline())["time_us"])
    _restart(servers, proxy, is_cold=True)
    sql = f"SELECT _doc FROM events WHERE time_us IN ({', '.join(map(str, times_us[1:]))}, ?)"
    runs, what = _once(servers, f"{sql} ORDER BY time_us", times_us[0]), "100 scattered documents"
    reads, leaves = proxy.reads(), servers["tiered"].plain.status().leaves
    _compare_times(row, f"{what}, cold", runs, None)
    stored = sum(one.storage.stored_bytes for one in leaves if one.storage)
    share = 100 * sum(one.size_bytes for one in reads) / stored
    row.compare(what, "% of the segments", share, verdicts=[at_most("<= 5", share, 5, 1)])
    row.compare(what, "requests", len(reads))


def _compare_aggregates(
    row: Row, servers: Mapping[str, Alder], proxy: SlowProxy, count: int
) -> None:
    first, again = ({name: figures.Run[Any]([], []) for name in servers} for _ in range(2))
    for _ in range(count):
        _restart(servers, proxy, is_cold=True)
        _extend(first, _once(servers, _AGGREGATE, 0))
        reads = proxy.reads()
        for literal in range(1, 4):
            _extend(again, _once(servers, _AGGREGATE, literal))
    what = "an aggregate of three columns"
    _compare_times(row, f"{what}, cold", first, 2.5)
    row.compare(what, "requests", len(reads))
    row.compare(what, "MB", sum(one.size_bytes for one in reads) / 1e6)
    _compare_times(row, f"{what}, again", again, 1.15)
    repeated = len(proxy.reads())
    restarted = {name: figures.Run[Any]([], []) for name in servers}
    for _ in range(count):
        _restart(servers, proxy, is_cold=False)
        _extend(restarted, _once(servers, _AGGREGATE, 0))
        repeated += len(proxy.reads())
    _compare_times(row, f"{what}, from the disk cache after a restart", restarted, 1.15)
    row.compare(f"{what}, again and after a restart", "requests", repeated)


def _add_replica(row: Row, alder: Alder) -> None:
    admin = alder.plain
    (before,) = [one for one in admin.status().leaves if one.shards]
    whole = before.shards[0].disk_bytes + (before.storage.stored_bytes if before.storage else 0)
    begun_s = time.perf_counter()
    admin.cluster.set_replicas("events", 2)
    while admin.cluster.shards("events")[0].serving < 2:
        time.sleep(0.05)
    row.compare("adding a replica", "s", time.perf_counter() - begun_s)
    (added,) = [one for one in admin.status().leaves if one.node_id != before.node_id]
    share = 100 * added.shards[0].disk_bytes / whole
    row.compare("copied for it", "% of the shard", share, verdicts=[at_most("<= 15", share, 15, 1)])


def _restart(servers: Mapping[str, Alder], proxy: SlowProxy, is_cold: bool) -> None:
    """Empties the caches of Alder. That of the operating system keeps the local server's files."""
    for alder in servers.values():
        for path in alder.data.glob(f"leaf-*/{CACHE}/*.*") if is_cold else ():
            path.unlink()
        alder.restart()
    time.sleep(1)
    while proxy.reads():  # A leaf checks some objects when it starts.
        time.sleep(1)


def _once(servers: Mapping[str, Alder], sql: str, value: object) -> dict[str, figures.Run[Any]]:
    runs = {}
    for name, alder in servers.items():
        for other in servers.values():
            other.await_idle()
        alder.plain.execute("SELECT count(*) FROM events").fetchall()
        taken_s, rows = figures.timed_s(partial(_rows, alder.plain, sql, value))
        runs[name] = figures.Run([taken_s], [rows])
    return runs


def _extend(runs: Mapping[str, figures.Run[Any]], more: Mapping[str, figures.Run[Any]]) -> None:
    for name, run in runs.items():
        run.samples_s.extend(more[name].samples_s)
        run.results.extend(more[name].results)


def _rows(connection: Connection, sql: str, value: object) -> Sequence[object]:
    return connection.execute(sql, [value]).fetchall()


def _compare_times(
    row: Row, what: str, runs: Mapping[str, figures.Run[Any]], ratio_max: float | None
) -> None:
    ours, local = runs["tiered"], runs["local"]
    if ours.results != local.results:
        row.differ("tiered", what, ours.results, local.results)
    verdicts = (
        [at_most(f"<= {ratio_max} x local", ours.p50_ms, local.p50_ms, ratio_max)]
        if ratio_max
        else []
    )
    row.compare(what, "ms", ours.p50_ms, {"local": local.p50_ms}, verdicts)


def _disk_mb(folder: Path) -> float:
    """Counts a file once, however many hard links it has."""
    sizes = {}
    for root, _, names in os.walk(folder):
        for name in names:
            with suppress(FileNotFoundError):
                status = Path(root, name).stat()
                sizes[status.st_ino] = 512 * status.st_blocks
    return sum(sizes.values()) / 1e6
