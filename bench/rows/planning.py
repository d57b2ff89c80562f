"""What planning costs: for statements that the server has not seen, and for new values."""

import random
from collections.abc import Callable, Mapping
from contextlib import ExitStack
from dataclasses import replace
from datetime import timedelta
from functools import partial
from pathlib import Path
from typing import Final

from alder.client import Connection
from bench import figures
from bench.generators import orders as orders_data
from bench.generators.tables import word
from bench.harness import tables
from bench.harness.alder import Alder
from bench.queries import orders as orders_queries
from bench.report import Row, at_most
from bench.world import World

EVENTS: Final = 200_000
"""Planning does not depend on the number of rows, and few rows make it a larger share."""
STARTS: Final = 5
VALUES: Final = 300
_SELECTIVE: Final = {
    "one order": "SELECT step, happened, kind FROM events WHERE order_id = {0} ORDER BY step",
    "newest of a handler": "SELECT order_id, kind FROM events WHERE handler = {1} "
    "AND order_id <= {0} ORDER BY happened DESC LIMIT 20",
    "totals since a time": "SELECT kind, count(*) FROM events WHERE handler = {1} "
    "AND happened >= {2} GROUP BY kind",
}


def planning(world: World) -> Row:
    """The statements of `orders` after a start, then selective ones with new values."""
    row = Row("planning", f"orders, five tables, {EVENTS:,} events")
    world.release_all()
    folder = world.files / f"orders-{EVENTS}-seed{world.options.data_seed}"
    files = orders_data.write(folder / "parquet", EVENTS, world.options.data_seed)
    checkouts: dict[str, Path | None] = {"alder": None}
    if world.beside:
        checkouts["beside"] = world.beside
    loaded = tables.Tables(folder, files, {}, {})
    with ExitStack() as stack:
        servers = {
            name: stack.enter_context(
                tables.alder(replace(loaded, folder=folder / name), partial(Alder, checkout=path))
            )
            for name, path in checkouts.items()
        }
        _plan_new_statements(
            row, servers, orders_queries.statements(EVENTS, world.options.literal_seed)
        )
        for name, sql in _SELECTIVE.items():
            _compare_literals(row, servers["alder"].plain, name, sql, world.options.budget_s)
    return row


def _plan_new_statements(
    row: Row, servers: Mapping[str, Alder], statements: Mapping[str, str]
) -> None:
    """Reports the geometric mean of each statement's median over several starts."""
    ms = {name: {sql: list[float]() for sql in statements.values()} for name in servers}
    for _ in range(STARTS):
        for server in servers.values():
            server.restart()
            server.await_idle()
        for sql in statements.values():
            for name, server in servers.items():
                cursor = server.plain.execute(sql)
                cursor.fetchall()
                assert cursor.trailer is not None
                ms[name][sql].append(cursor.trailer.plan_s * 1e3)
    means = {
        name: figures.geometric_mean([*map(figures.median, own.values())])
        for name, own in ms.items()
    }
    row.compare("planning a new statement", "ms", means.pop("alder"), means)


def _compare_literals(
    row: Row, connection: Connection, name: str, sql: str, budget_s: float
) -> None:
    draw = random.Random(name)

    def run_with_new_values(as_literals: bool, _: int) -> None:
        order, handler = (
            draw.randint(1, orders_data.order_count(EVENTS)),
            word(draw.randrange(100, 800)),
        )
        since = orders_data.START + timedelta(seconds=draw.randrange(300 * 86_400))
        if as_literals:
            connection.execute(sql.format(order, f"'{handler}'", f"'{since}'")).fetchall()
        else:
            values = {"n": order, "s": handler, "t": since}
            text = sql.format("$n", "$s", "$t")
            connection.execute(
                text, {key: values[key] for key in values if f"${key}" in text}
            ).fetchall()

    forms: dict[str, Callable[[int], None]] = {
        "literals": partial(run_with_new_values, True),
        "parameters": partial(run_with_new_values, False),
    }
    runs = figures.interleaved(forms, range(VALUES), budget_s, warm_up=True)
    ours, theirs = runs["literals"].p50_ms, runs["parameters"].p50_ms
    verdict = at_most("<= 1.1 x parameters", ours, theirs, 1.1)
    row.compare(f"new literals: {name}, p50", "ms", ours, {"parameters": theirs}, [verdict])
