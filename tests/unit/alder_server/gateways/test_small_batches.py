"""Small batches have the same JSON values as those that DuckDB formats."""

import json
from decimal import Decimal

import orjson
import pyarrow as pa
import pytest
from hypothesis import given
from hypothesis import strategies as st

from alder.conversion.json_type import JSON
from alder_server.gateways import row_text
from alder_server.gateways.small_batches import json_rows

VALUES = {
    pa.bool_(): st.booleans(),
    pa.int8(): st.integers(-128, 127),
    pa.uint64(): st.integers(0, 2**64 - 1),
    pa.float64(): st.floats(allow_nan=False, allow_infinity=False),
    pa.string(): st.text(),
    pa.date32(): st.dates(),
    pa.timestamp("us"): st.datetimes(),
    pa.timestamp("us", "Asia/Tokyo"): st.integers(-(10**9), 10**9).map(lambda n: n * 500_000),
    pa.decimal128(38, 0): st.integers(1 - 10**38, 10**38 - 1).map(Decimal),
    pa.decimal128(9, 9): st.decimals("-0.9", "0.9", places=9),
    JSON: st.sampled_from(['{"a":\r\n[1.50]}', '"a"', "null"]),
}


@pytest.mark.slow
@given(st.lists(st.tuples(*(one | st.none() for one in VALUES.values())), min_size=5))
def test_values_equal_those_from_duckdb(rows):
    columns = list(map(pa.array, zip(*rows, strict=True), VALUES, strict=False))
    batch = pa.record_batch(columns, names=["same"] * len(columns))
    text = orjson.dumps(json_rows(pa.table(batch), batch.schema))
    expected = b"[%s]" % row_text.joined(row_text.lines(batch, "json"), b",")
    assert len(text.splitlines()) == 1
    assert json.loads(text, parse_float=Decimal) == json.loads(expected, parse_float=Decimal)


@pytest.mark.parametrize(
    "column",
    [
        pa.array([float("nan")]),
        pa.array([float("-inf")]),
        pa.array([2**63 - 1], pa.timestamp("us")),
        pa.array([2**31 - 1], pa.date32()),
        pa.array([-800_000], pa.date32()),
        pa.array([1], pa.timestamp("ns")),
        pa.array([0.1], pa.float32()),
        pa.array([[1]]),
        pa.array(range(1001)),
    ],
)
def test_other_values_are_left_to_duckdb(column):
    table = pa.table({"a": column})
    assert json_rows(table, table.schema) is None
