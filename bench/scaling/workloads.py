"""The workloads whose cost must not grow with the number of leaves, or only slowly."""

import itertools
import time
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from functools import partial
from typing import Final

import numpy as np
import pyarrow as pa

from alder.client.connection import Connection
from bench.scaling.meter import Meter, Usage

TENANTS: Final = 200
ROWS: Final = 16_000
APPENDS_PER_S: Final = (50, 200)
_SETTLE_S: Final = 3.0
_PER_USER: Final = {
    "sessions": """
        WITH marked AS (
          SELECT person, ts, coalesce(
            ts - lag(ts) OVER (PARTITION BY person ORDER BY ts) > INTERVAL 30 MINUTE, true
          ) AS is_first FROM actions
        ), numbered AS (
          SELECT *, count_if(is_first) OVER (PARTITION BY person ORDER BY ts) AS session FROM marked
        )
        SELECT count(*), max(events)
        FROM (SELECT count(*) AS events FROM numbered GROUP BY person, session)""",
    "last rows": """
        SELECT kind, count(*), sum(price) FROM (
          SELECT * FROM actions
          QUALIFY row_number() OVER (PARTITION BY person ORDER BY ts DESC) = 1
        ) GROUP BY kind""",
    "funnel": """
        SELECT count_if(steps >= 1), count_if(steps >= 2), count_if(steps >= 3) FROM (
          SELECT window_funnel(INTERVAL 1 DAY, ts, kind = 'view', kind = 'cart', kind = 'buy')
            AS steps
          FROM actions GROUP BY person
        )""",
}


@dataclass(frozen=True, slots=True)
class Bench:
    """A running cluster, and the sizes of the workloads."""

    connection: Connection
    meter: Meter
    leaves: int
    repeats: int
    actions: int
    collections: int


Workload = Callable[[Bench], Iterator[tuple[str, Usage]]]


def load_events(bench: Bench) -> None:
    """Creates the collection `events`, with one shard on each leaf."""
    bench.connection.create_collection("events", shards=bench.leaves, shard_by_path="tenant")
    token = bench.connection.append("events", [_event(n, n % TENANTS) for n in range(ROWS)])
    bench.connection.execute("SELECT count(*) FROM events", min_positions=token).fetchall()


def queries(bench: Bench) -> Iterator[tuple[str, Usage]]:
    """One client sends small queries, while nothing is appended."""
    execute, tenants = bench.connection.execute, itertools.cycle(range(TENANTS))
    of_tenant = "SELECT kind, count(*), sum(n) FROM events WHERE tenant = ? GROUP BY kind"
    statements: Mapping[str, Callable[[], object]] = {
        "one tenant": lambda: execute(of_tenant, [f"t{next(tenants)}"]).fetchall(),
        "GROUP BY": lambda: execute("SELECT kind, sum(n) FROM events GROUP BY kind").fetchall(),
    }
    for name, run in statements.items():
        bench.meter.measure(run, TENANTS // 4)
        yield name, bench.meter.measure(run, bench.repeats)


def appends(bench: Bench) -> Iterator[tuple[str, Usage]]:
    """One tenant appends single events at a steady rate, alone and then beside a dashboard."""
    connection, seconds = bench.connection, max(bench.repeats // 50, 1)

    def append_all(per_s: int, queries_every: int) -> None:
        begun_s = time.monotonic()
        for n in range(1, per_s * seconds + 1):
            connection.append("events", [_event(n, 0)])
            if not n % queries_every:
                connection.execute("SELECT kind, sum(n) FROM events GROUP BY kind").fetchall()
            time.sleep(max(begun_s + n / per_s - time.monotonic(), 0))

    for per_s in APPENDS_PER_S:
        count = per_s * seconds
        stream = partial(append_all, per_s, count)
        yield f"one of {per_s} appends/s", bench.meter.measure(stream, units=count)
    yield "5 appends, GROUP BY", bench.meter.measure(partial(append_all, per_s, 5), units=count / 5)


def per_user(bench: Bench) -> Iterator[tuple[str, Usage]]:
    """Totals of what is computed for each value of the shard key."""
    connection, rows = bench.connection, bench.actions
    connection.create_collection("actions", shards=bench.leaves, shard_by_path="person")
    random = np.random.default_rng(0)
    actions = {
        "person": random.integers(0, rows // 20, rows),
        "kind": pa.array(["view", "cart", "buy"]).take(random.integers(0, 3, rows)),
        "ts": pa.array(1_772_000_000_000_000 + np.arange(rows) * 1_000_000, pa.timestamp("us")),
        "price": random.integers(1, 100, rows),
    }
    token = connection.append("actions", pa.table(actions))
    connection.execute("SELECT count(*) FROM actions", min_positions=token).fetchall()
    time.sleep(_SETTLE_S)
    for name, sql in _PER_USER.items():
        yield name, bench.meter.measure(partial(_fetch, connection, sql))


def idle(bench: Bench) -> Iterator[tuple[str, Usage]]:
    """A second without requests, with one collection and with many small ones."""
    yield "idle second", bench.meter.measure_idle(10)
    for number in range(1, bench.collections):
        bench.connection.create_collection(f"idle_{number}", shards=1)
        token = bench.connection.append(f"idle_{number}", [{"n": number}])
    last = f"SELECT count(*) FROM idle_{bench.collections - 1}"
    bench.connection.execute(last, min_positions=token).fetchall()
    time.sleep(10 * _SETTLE_S)
    yield f"idle second, {bench.collections} collections", bench.meter.measure_idle(10)


WORKLOADS: Final[Mapping[str, Workload]] = {
    "queries": queries,
    "appends": appends,
    "per-user": per_user,
    "idle": idle,
}


def _fetch(connection: Connection, sql: str) -> None:
    connection.execute(sql).fetchall()


def _event(n: int, tenant: int) -> dict[str, object]:
    return {"tenant": f"t{tenant}", "kind": "abcdefg"[n % 7], "n": n}
