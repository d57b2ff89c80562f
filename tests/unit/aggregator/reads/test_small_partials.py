"""Small partials are merged without DuckDB only where that gives the same groups."""

from decimal import Decimal

import pyarrow as pa
import pytest

from aggregator.reads.small_partials import final_groups
from alder.v1.leaf_pb2 import AggregateCall, Aggregation, GroupKey

SUMS = pa.array([Decimal(2**63), None, Decimal(2**63), None], pa.decimal128(38, 0))


def merged(keys, function, states, **call):
    columns = {"state": states} if keys is None else {"key": keys, "state": states}
    aggregation = Aggregation(
        keys=[GroupKey(name="key")] * (keys is not None),
        aggregates=[AggregateCall(name="state", function=function, **call)],
    )
    found = final_groups(pa.table(columns), aggregation)
    return None if found is None else found["state"].to_pylist()


def test_states_of_equal_keys_are_merged():
    keys = ["a", None, "a", None]
    assert merged(keys, "sum", SUMS) == [2**64, None]
    assert merged(keys, "count", [1, 0, 2, 0]) == [3, 0]
    assert merged(keys, "max", ["z", None, "é", "A"]) == ["é", "A"]
    assert merged(None, "min", [3, None, -1]) == [-1]


@pytest.mark.parametrize(
    ("keys", "function", "states", "call"),
    [
        ([0.0, -0.0], "count", [1, 1], {}),
        ([1, 1], "sum", [0.1, 0.2], {}),
        ([1, 1], "sum", [2**62, 2**62], {}),
        ([1, 1], "max", [float("nan"), 1.0], {}),
        ([1, 1], "avg", [1, 1], {}),
        ([1, 1], "count", [1, 1], {"distinct": True}),
    ],
)
def test_other_states_are_left_to_duckdb(keys, function, states, call):
    assert merged(keys, function, states, **call) is None
