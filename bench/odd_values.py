"""Measures how much one value of another type slows down the queries over a field.

    python -m bench.odd_values [ROWS [KIND...]]

Each kind of odd value gets a copy of one collection, with one more row that has this value in every
field. A figure is the ratio of a query's time to that on the clean copy, without memoised partials.
If the odd row makes a query fail, both times are taken with a condition that excludes it, and the
figure has a star.
"""

import sys
import tempfile
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Final

import numpy as np
import pyarrow as pa

from alder import connect
from alder.client import Connection, DataError
from bench.harness.server import Server

BATCH_ROWS: Final = 250_000
ODD: Final[dict[str, object]] = {
    "word": "timeout",
    "numeral": "12",
    "float": 1.5,
    "integer": 7,
    "boolean": True,
    "object": {"a": 1},
    "list": [1],
    "date": "2026-03-01",
    "commas": "1,200",
    "wide": 2**60 + 1,
}
QUERIES: Final = (
    "SELECT id, ms, name, ts FROM $t WHERE id = 4321",
    "SELECT sum(ms) FROM $t WHERE true",
    "SELECT sum(ms * 2 + 1) FROM $t WHERE true",
    "SELECT count(*) FROM $t WHERE ms > 99000",
    "SELECT tenant, avg(ms), max(ms) FROM $t WHERE true GROUP BY 1",
    "SELECT median(ms) FROM $t WHERE true",
    "SELECT id FROM $t WHERE true ORDER BY ms DESC LIMIT 10",
    "SELECT ms, count(*) AS n FROM $t WHERE true GROUP BY 1 ORDER BY n DESC LIMIT 10",
    "SELECT count(DISTINCT ms) FROM $t WHERE true",
    "SELECT part, count(*) FROM $t JOIN parts ON ms = k WHERE true GROUP BY 1",
    "SELECT count(*) FROM $t WHERE ms IN (SELECT k FROM parts)",
    "SELECT count(*) FROM $t WHERE name = 'u77'",
    "SELECT count(*) FROM $t WHERE name LIKE 'u77%'",
    "SELECT name, count(*) AS n FROM $t WHERE true GROUP BY 1 ORDER BY n DESC LIMIT 10",
    "SELECT id FROM $t WHERE true ORDER BY name LIMIT 10",
    "SELECT count(*) FROM $t WHERE ts >= '2026-03-06 00:00:00'",
    "SELECT hour(ts), count(*) FROM $t WHERE true GROUP BY 1",
    "SELECT ts FROM $t WHERE true ORDER BY ts DESC LIMIT 10",
    "SELECT sum(declared) FROM $t WHERE true",
    "SELECT count(*) FROM $t WHERE declared > 99000",
)


def load(connection: Connection, name: str, rows: int, odd: object) -> None:
    """Creates a collection. Unless ``odd`` is None, a row in its middle has that value."""
    connection.execute(f"CREATE TABLE {name}")
    rng, begins = np.random.default_rng(0), range(0, rows, BATCH_ROWS)
    for begin in begins:
        ids = np.arange(begin, min(begin + BATCH_ROWS, rows))
        columns = {
            "id": ids,
            "ms": rng.integers(0, 100_000, len(ids)),
            "declared": rng.integers(0, 100_000, len(ids)),
            "name": np.char.add("u", rng.integers(0, 50_000, len(ids)).astype(str)),
            "ts": pa.array((1_772_359_200 + ids // 10).astype("datetime64[s]")).cast(pa.string()),
        }
        if odd is not None and begin == begins[len(begins) // 2]:
            connection.append(name, [{"tenant": 100, **dict.fromkeys(columns, odd)}])
        token = connection.append(name, pa.table({"tenant": ids % 100, **columns}))
    connection.execute(f"SELECT count(*) FROM {name}", min_positions=token, timeout_s=600)
    connection.execute(f"ALTER TABLE {name} ALTER declared TYPE bigint")


def best_s(connection: Connection, sql: str, name: str) -> float:
    """The shortest of three runs, or of two if they are slow."""
    times: list[float] = []
    while len(times) < 3 and sum(times[1:]) < 1:
        began_s = time.perf_counter()
        connection.execute(sql.replace("$t", name), timeout_s=600).fetchall()
        times.append(time.perf_counter() - began_s)
    return min(times)


def slowdown(connection: Connection, sql: str, name: str) -> str:
    """One figure of the report."""
    try:
        odd_s, mark = best_s(connection, sql, name), " "
    except DataError:
        sql = sql.replace(" WHERE ", " WHERE tenant < 100 AND ", 1)
        odd_s, mark = best_s(connection, sql, name), "*"
    return f"{odd_s / best_s(connection, sql, 'clean'):7.1f}{mark}"


def report(connection: Connection, kinds: Sequence[str]) -> None:
    """Prints a line for each query, with a column for each kind."""
    connection.execute("SET memoise_partials = false")
    print("".join(f"{kind:>7} " for kind in kinds))
    for sql in QUERIES:
        figures = (slowdown(connection, sql, f"with_{kind}") for kind in kinds)
        print("".join(figures), sql, flush=True)


def main(rows_text: str = "5000000", *chosen: str) -> None:
    """Loads the collections into a new server, and prints the report."""
    kinds = chosen or tuple(ODD)
    with tempfile.TemporaryDirectory() as folder:
        server = Server(Path(folder))
        server.start()
        try:
            with connect(server.target) as connection:
                load(connection, "clean", int(rows_text), None)
                for kind in kinds:
                    load(connection, f"with_{kind}", int(rows_text), ODD[kind])
                connection.execute(
                    "CREATE TABLE parts AS SELECT n * 7 AS k, n % 5 AS part FROM range(1000) t(n)"
                )
                report(connection, kinds)
        finally:
            server.stop()


if __name__ == "__main__":
    main(*sys.argv[1:])
