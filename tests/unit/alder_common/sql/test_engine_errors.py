"""A statement fails with the same error on a leaf and on an aggregator."""

from contextlib import closing

import pyarrow as pa
import pytest

from aggregator.engine import engine as aggregator
from alder.common_errors import MEMORY_LIMIT_KEY, SPARK_ADVICE
from alder.errors import AlderError, Reason
from leaf.engine import duckdb_pool as leaf
from leaf.engine.projection import TABLE

MEMORY_BYTES = 32 << 20
ROWS = pa.table({"n": [2**63 - 1], "s": ["x"]})


def errors_of(sql):
    with closing(leaf.Engine(MEMORY_BYTES)) as engine, pytest.raises(AlderError) as on_leaf:
        engine.run(ROWS, f"SELECT * FROM {TABLE}", sql, leaf.Cancellation())
    rows = aggregator.Input("rows", (("n", ""), ("s", "")), ROWS)
    with (
        closing(aggregator.Engine(aggregator.EngineSettings(MEMORY_BYTES))) as engine,
        pytest.raises(AlderError) as on_aggregator,
        engine.session() as session,
    ):
        aggregator.run(engine, session, sql, [rows], {})
    return on_leaf.value, on_aggregator.value


@pytest.mark.parametrize(
    ("expression", "reason"),
    [
        ("n + 1", Reason.OUT_OF_RANGE),
        ("s::INTEGER", Reason.WRONG_TYPE),
        ("sum(s)", Reason.WRONG_TYPE),
        ("missing", Reason.UNKNOWN_COLUMN),
        ("error(s)", Reason.INVALID_ARGUMENT),
    ],
)
def test_both_give_the_same_reason_and_message(expression, reason):
    on_leaf, on_aggregator = errors_of(f"SELECT {expression} FROM rows")
    assert (on_leaf.reason, on_leaf.message) == (reason, on_aggregator.message)
    assert on_aggregator.reason is reason


def test_a_lack_of_memory_gives_only_advice_that_a_user_can_follow():
    errors = errors_of("SELECT len(list(range)) FROM range(20_000_000)")
    advice = "allows; filter more, group by fewer values or read fewer columns"
    endings = f"a leaf {advice}", f"the server {advice}; {SPARK_ADVICE}"
    for error, ending in zip(errors, endings, strict=True):
        assert error.message == f"the query needs more memory than {ending}"
        assert (error.reason, error.metadata[MEMORY_LIMIT_KEY]) == (Reason.LIMIT, str(MEMORY_BYTES))
