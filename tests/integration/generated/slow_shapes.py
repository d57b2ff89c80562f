"""Searches for slow query shapes: times generated statements over millions of rows beside DuckDB.

    python tests/integration/generated/slow_shapes.py FOLDER [--rows N] [--statements BEGIN:END]

It prints the statements with the worst ratios, as the bench counts them: hot, with 10 ms added to
both times. The loaded data stays in FOLDER. Statements that take DuckDB too long are skipped.
"""

import argparse
import statistics
import threading
from contextlib import contextmanager
from pathlib import Path
from types import SimpleNamespace

import duckdb
from documents import OWN_FIELDS, REF_FIELDS, generated, generated_refs
from generated_expressions import Fields
from generated_statements import StatementGenerator
from reference import for_alder, for_reference, samples

import alder
from bench.figures import timed_s
from bench.harness.alder import Alder, await_rows
from bench.harness.tables import await_merged
from bench.rows.scans import SHIFT_MS, WORST_MAX

SEED = 28
PEER_S_MAX = 0.5
RESULT_ROWS_MAX = 100_000
"""A larger result would measure its transfer."""
_CHUNK = 100_000
_TABLES = {"docs": OWN_FIELDS, "refs": REF_FIELDS}


def load(folder, rows):
    folder.mkdir(parents=True)
    chunks = (generated(_CHUNK, begin, begin) for begin in range(0, rows, _CHUNK))
    server = Alder(folder)
    try:
        with duckdb.connect(str(folder / "peer.duckdb")) as peer:
            for name, parts in (("docs", chunks), ("refs", [generated_refs(60)])):
                path = folder / f"{name}.jsonl"
                with path.open("w") as file:
                    file.writelines(f"{line}\n" for part in parts for line in part)
                columns = ", ".join(f'{one.expression()} AS "{one.name}"' for one in _TABLES[name])
                [(count,)] = peer.execute(
                    f"CREATE TABLE {name} AS SELECT {columns} FROM read_ndjson_objects(?) t(j)",
                    [str(path)],
                ).fetchall()
                server.plain.create_collection(name, source_urls=[f"file://{path}"])
                await_rows(server.plain, name, count, step_s=1.0)
        await_merged(server, ["docs"])
    finally:
        server.stop()


@contextmanager
def interrupted_after(peer, seconds):
    timer = threading.Timer(seconds, peer.interrupt)
    timer.start()
    try:
        yield
    finally:
        timer.cancel()


def measured(server, peer, template):
    """The milliseconds of Alder's first and second run, and of DuckDB; None to skip."""
    sql = for_alder(template, "docs", "refs")
    try:
        with interrupted_after(peer, PEER_S_MAX):
            relation = peer.sql(for_reference(template)).limit(RESULT_ROWS_MAX + 1)
            first_s, expected = timed_s(relation.fetchall)
    except duckdb.Error:
        return None
    if len(expected) > RESULT_ROWS_MAX:
        return None
    peer_s = min(first_s, timed_s(relation.fetchall)[0])
    runs = [timed_s(lambda: server.plain.execute(sql, timeout_s=10).fetchall()) for _ in range(2)]
    assert len(runs[0][1]) == len(expected), sql
    return runs[0][0] * 1e3, runs[1][0] * 1e3, peer_s * 1e3


def search(folder, numbers):
    """Yields the ratio, the number and a description of each statement."""
    server = Alder(folder)
    try:
        with duckdb.connect(str(folder / "peer.duckdb"), read_only=True) as peer:
            truth = SimpleNamespace(rows=lambda sql: peer.sql(for_reference(sql)).fetchall())
            fields = (
                Fields({one.name: one.sql_type for one in own}, samples(truth, own, name))
                for name, own in _TABLES.items()
            )
            generator = StatementGenerator(SEED, *fields)
            for number in numbers:
                template = generator.statement(number).template
                sql = for_alder(template, "docs", "refs")
                try:
                    if times := measured(server, peer, template):
                        what = "first {:.0f} ms, hot {:.0f} ms, DuckDB {:.0f} ms".format(*times)
                        yield (min(times[:2]) + SHIFT_MS) / (times[2] + SHIFT_MS), number, what, sql
                except alder.Error as error:
                    yield 1000.0, number, f"failed: {error}", sql
    finally:
        server.stop()


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("folder", type=Path)
    parser.add_argument("--rows", type=int, default=2_000_000)
    parser.add_argument("--statements", default="0:400")
    parser.add_argument("--shown", type=int, default=20)
    options = parser.parse_args()
    folder = options.folder.resolve() / f"shapes-{options.rows}"
    if not folder.exists():
        load(folder, options.rows)
    found = sorted(search(folder, range(*map(int, options.statements.split(":")))), reverse=True)
    for ratio, number, what, sql in found[: options.shown]:
        print(f"{ratio:5.1f} x  statement {number}: {what}\n  {sql}")
    ratios = [one[0] for one in found]
    within = sum(ratio <= WORST_MAX for ratio in ratios)
    print(
        f"{within} of {len(ratios)} within {WORST_MAX:g} x DuckDB; "
        f"geometric mean {statistics.geometric_mean(ratios):.2f}"
    )


if __name__ == "__main__":
    main()
