"""Following pgbench's four tables through one replication slot."""

import time
from collections.abc import Iterator
from contextlib import ExitStack
from typing import Any, Final

import psutil

from bench import figures
from bench.harness.alder import Alder
from bench.harness.server import free_port
from bench.peers.postgres import Postgres
from bench.report import Row
from bench.world import World

TABLES: Final = tuple(f"pgbench_{one}" for one in ("accounts", "branches", "tellers", "history"))
RATE: Final = 500
_ROWS_PER_SCALE: Final = 100_000
_PROBES: Final = 20
_COSTS: Final = "PostgreSQL's CPU for Alder", "Alder's CPU"
_SNAPSHOT, _LAG, _WAIT = "snapshot, until queryable", "lag of a commit", "query with min_lsn"
_TOTALS: Final = (
    "SELECT (SELECT sum(delta) FROM pgbench_history), sum(abalance) FROM pgbench_accounts"
)


def postgres_source(world: World) -> Row:
    """The cost of following a database under pgbench, its lag, and the rate of its snapshot."""
    scale = max(world.options.events // _ROWS_PER_SCALE, 1)
    row = Row("postgres-source", f"pgbench at scale {scale} and {RATE} transactions a second")
    (folder := world.scratch / "source").mkdir()
    with ExitStack() as stack:
        peer = Postgres(folder, port := free_port(), wal_level="logical")
        stack.callback(peer.close)
        (passfile := folder / "pgpass").touch(0o600)
        passfile.write_text(f"*:*:*:*:{peer.password}\n")
        url = f"postgres://bench@127.0.0.1:{port}/postgres?passfile={passfile}"
        peer.pgbench("-i", "-s", str(scale)).wait()
        pg = stack.enter_context(peer.connect_by_tcp())
        pg.execute("ALTER TABLE pgbench_history REPLICA IDENTITY FULL")
        alder = world.new_alder(folder / "alder")
        stack.callback(alder.stop)
        begun_s = time.perf_counter()
        alder.plain.mirror(url, tables=TABLES)
        _fetch(pg, alder, _TOTALS)
        row.compare(_SNAPSHOT, "rows/s", scale * _ROWS_PER_SCALE / (time.perf_counter() - begun_s))
        for what, value in _under_load(peer, pg, alder, min(2 * scale, 15)):
            row.compare(what, "% of a core" if what in _COSTS else "ms", value)
        if (got := _fetch(pg, alder, _TOTALS)) != (wanted := pg.execute(_TOTALS).fetchall()):
            row.differ("alder", "sums", got, wanted)
    row.notes.append("four tables through one slot; pgbench_history has REPLICA IDENTITY FULL")
    return row


def _under_load(peer: Postgres, pg: Any, alder: Alder, seconds: int) -> Iterator[tuple[str, float]]:
    """Yields the costs without queries, and then the median times of probes."""
    alder.await_idle()
    with peer.pgbench("-n", "-c", "2", "-R", str(RATE), "-T", "600") as load:
        try:
            pids = pg.execute("SELECT pid FROM pg_stat_activity WHERE application_name = 'alder'")
            backends = [psutil.Process(pid) for (pid,) in pids]

            def spent_s() -> list[float]:
                return [sum(sum(one.cpu_times()[:2]) for one in backends), alder.processor_s()]

            before = spent_s()
            time.sleep(seconds)
            for what, earlier, now in zip(_COSTS, before, spent_s(), strict=True):
                yield what, 100 * (now - earlier) / seconds
            yield _LAG, figures.median([_lag_ms(pg, alder, str(n)) for n in range(_PROBES)])
            yield _WAIT, figures.median([_wait_ms(pg, alder) for _ in range(_PROBES)])
        finally:
            load.kill()


def _lag_ms(pg: Any, alder: Alder, mark: str) -> float:
    time.sleep(0.01 * int(mark))  # So that the probes don't fall in step with the batches.
    pg.execute("UPDATE pgbench_tellers SET filler = %s WHERE tid = 1", [mark])
    begun, sql = time.perf_counter(), "SELECT trim(filler) FROM pgbench_tellers WHERE tid = 1"
    while alder.plain.execute(sql).fetchall() != [(mark,)]:
        time.sleep(0.01)
    return 1e3 * (time.perf_counter() - begun)


def _wait_ms(pg: Any, alder: Alder) -> float:
    time.sleep(0.05)
    begun = time.perf_counter()
    _fetch(pg, alder, "SELECT count(*) FROM pgbench_tellers JOIN pgbench_branches USING (bid)")
    return 1e3 * (time.perf_counter() - begun)


def _fetch(pg: Any, alder: Alder, sql: str) -> list[Any]:
    [(lsn,)] = pg.execute("SELECT pg_current_wal_lsn()::text")
    return alder.plain.execute(sql, min_lsn=lsn).fetchall()
