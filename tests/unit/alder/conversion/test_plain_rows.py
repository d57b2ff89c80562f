"""A cursor returns the same from plain rows as from Arrow."""

from types import SimpleNamespace

import pyarrow as pa
import pytest
from plain_tables import both_responses, random_tables

from alder.client.cursor import Cursor
from alder.client.results import ResultStream
from alder.client.settings import DEFAULTS
from alder.conversion.plain_rows import VALUES_MAX, whole_response


def cursor_of(response):
    def run(request, timeout_s):
        return ResultStream(one for one in [response])

    return Cursor(SimpleNamespace(settings=DEFAULTS, run=run)).execute("SELECT 1")


def observed(response):
    """Values are compared as text, which shows their types, NaN and the sign of zero."""
    by_rows, by_table = cursor_of(response), cursor_of(response)
    rows = [by_rows.rowcount, by_rows.fetchone(), by_rows.fetchall(), by_rows.rowcount]
    table = by_table.fetch_arrow_table()
    table.validate(full=True)
    return (
        repr(rows),
        by_rows.description,
        by_rows.trailer,
        table.schema.serialize(),
        repr([column.to_pylist() for column in table.columns]),
        (by_table.rowcount, by_table.fetchall(), by_rows.fetch_arrow_table().num_rows),
    )


def test_rows_and_tables_are_equal():
    for table in random_tables(600):
        plain, arrow = both_responses(table)
        assert observed(plain) == observed(arrow)


@pytest.mark.slow
def test_data_frames_are_equal():
    for table in random_tables(100):
        plain, arrow = (cursor_of(response).df() for response in both_responses(table))
        assert (repr(plain), list(plain.dtypes)) == (repr(arrow), list(arrow.dtypes))


def test_fetching_rows_needs_no_arrow(monkeypatch):
    plain, _ = both_responses(pa.table({"a": [1], "b": ["x"]}))
    for module in "conversion.plain_rows", "conversion.values", "client.results":
        monkeypatch.setattr(f"alder.{module}.pa", None)
    assert cursor_of(plain).fetchall() == [(1, "x")]


@pytest.mark.parametrize(
    "table",
    [
        pa.table({"a": range(VALUES_MAX + 1)}),
        pa.table({"a" * 20_000: [1]}),
        pa.table({"a": [1]}).select([]),
        pa.table({"a": [[1]]}),
        pa.table({"a": pa.array([2**64], pa.decimal128(38, 0))}),
        pa.table({"a": pa.array([1], pa.decimal128(9, 2))}),
        pa.table({"a": pa.array([0, 2**63 - 1], pa.timestamp("us"))}),
        pa.table({"a": pa.array([1], pa.timestamp("us", "UTC"))}),
        pa.table({"a": pa.array([1], pa.timestamp("ns"))}),
        pa.table({"a": pa.array([None, -719_163], pa.date32())}),
        pa.table({"a": pa.array([2**31 - 1], pa.date32())}),
        pa.table({"a": pa.array([b"\xff"]).view(pa.string())}),
    ],
)
def test_other_results_stay_arrow(table):
    assert whole_response(table, True) == whole_response(table, False)
