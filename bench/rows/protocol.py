"""Alder's PostgreSQL protocol, compared with PostgreSQL and with Alder's gRPC client."""

import datetime
import random
import shutil
from contextlib import ExitStack
from functools import partial
from typing import Any, Final

import pyarrow as pa

from bench import figures
from bench.harness.alder import SEAL_ROWS, Alder, await_rows, await_settled
from bench.harness.server import free_port
from bench.peers.postgres import Postgres
from bench.report import Row, at_most
from bench.world import World

ROWS: Final = 100_000
_CALLS: Final = 1000
_COLUMNS: Final = {
    "id": "bigint", "name": "text", "amount": "float8", "created": "timestamp", "paid": "boolean",
}  # fmt: skip
_SELECT: Final = f"SELECT {', '.join(_COLUMNS)} FROM orders"


def postgres(world: World) -> Row:
    """Queries both servers with psycopg over loopback."""
    import psycopg

    row = Row("postgres-protocol", "the PostgreSQL protocol, with psycopg")
    folder, rows = world.scratch / "protocol", _rows()
    connect = partial(psycopg.connect, "host=127.0.0.1 user=bench dbname=postgres", autocommit=True)
    with ExitStack() as stack:
        stack.callback(shutil.rmtree, folder)
        alder = world.new_alder(folder, f"--pg-port={(port := free_port())}")
        stack.callback(alder.stop)
        connections = {"alder": stack.enter_context(connect(port=port))}
        if Postgres.name not in world.missing:
            peer = Postgres(folder, port := free_port())
            stack.callback(peer.close)
            connections[peer.name] = stack.enter_context(connect(port=port, password=peer.password))
            _load_peer(connections[peer.name], rows)
        _load(alder, rows)
        for binary in (False, True):
            _many_rows(world, row, connections, rows, binary)
        _one_row(world, row, connections, alder)
    return row


def _rows() -> list[tuple[object, ...]]:
    rng, begin = random.Random(6), datetime.datetime(2025, 1, 1)
    return [
        (
            number,
            f"customer-{rng.randrange(ROWS)}",
            rng.randrange(1_000_000) / 100,
            begin + datetime.timedelta(seconds=rng.random() * 3e7),
            rng.random() < 0.5,
        )
        for number in range(ROWS)
    ]


def _load(alder: Alder, rows: list[tuple[object, ...]]) -> None:
    alder.plain.create_collection("orders")
    alder.plain.append("orders", pa.table(list(zip(*rows, strict=True)), names=list(_COLUMNS)))
    await_rows(alder.plain, "orders", ROWS)
    await_settled(alder.plain, "orders", SEAL_ROWS)


def _load_peer(connection: Any, rows: list[tuple[object, ...]]) -> None:
    connection.execute(f"CREATE TABLE orders ({', '.join(map(' '.join, _COLUMNS.items()))})")
    with connection.cursor().copy("COPY orders FROM STDIN") as copy:
        for one in rows:
            copy.write_row(one)
    connection.execute("VACUUM (ANALYZE) orders")


def _many_rows(
    world: World,
    row: Row,
    connections: dict[str, Any],
    rows: list[tuple[object, ...]],
    binary: bool,
) -> None:
    def fetch(name: str, _: int) -> int:
        return len(connections[name].execute(_SELECT, binary=binary).fetchall())

    for name, connection in connections.items():
        result = sorted(connection.execute(_SELECT, binary=binary))
        if result != rows:
            row.differ(name, _SELECT, result[:2], rows[:2])
    systems = {name: partial(fetch, name) for name in connections}
    tasks = range(world.options.runs * 3)
    runs = figures.interleaved(systems, tasks, world.options.budget_s, warm_up=True)
    p50 = {name: run.p50_ms for name, run in runs.items()}
    ours = p50.pop("alder")
    verdict = at_most("<= 1.5 x postgresql", ours, p50.get(Postgres.name), 1.5)
    what = f"{ROWS:,} rows x {len(_COLUMNS)} columns, {'binary' if binary else 'text'}, p50"
    row.compare(what, "ms", ours, p50, [verdict])


def _one_row(world: World, row: Row, connections: dict[str, Any], alder: Alder) -> None:
    systems = {
        name: lambda sql, connection=connection: connection.execute(sql).fetchall()
        for name, connection in (connections | {"gRPC": alder.memoising}).items()
    }
    runs = figures.interleaved(systems, ["SELECT 1"] * _CALLS, world.options.budget_s, warm_up=True)
    if any(result != [(1,)] for result in runs["alder"].results):
        row.differ("alder", "SELECT 1", runs["alder"].results, [(1,)])
    p50 = {name: run.p50_ms for name, run in runs.items()}
    ours = p50.pop("alder")
    row.compare(
        "SELECT 1, p50", "ms", ours, p50, [at_most("<= 1.6 x gRPC", ours, p50["gRPC"], 1.6)]
    )
