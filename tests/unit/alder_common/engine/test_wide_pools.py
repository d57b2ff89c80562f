"""Which statements are retried after they ran out of memory, and with which limit."""

from alder_common.engine.duckdb_pool import Pool
from alder_common.engine.prepared_connection import StatementSize

MIB = 1 << 20


def test_only_wide_statements_are_retried_and_only_once():
    pool = Pool(128 * MIB)
    assert pool.for_wide_rows(StatementSize(columns=20, rows=3)) is None
    wide = pool.for_wide_rows(StatementSize(columns=300, rows=3))
    assert wide.for_wide_rows(StatementSize(columns=300, rows=3)) is None


def test_the_limit_is_raised_only_for_few_rows_and_by_a_bounded_amount():
    pool = Pool(128 * MIB)
    assert pool.for_wide_rows(StatementSize(columns=300, rows=3)).memory_bytes == 256 * MIB
    assert pool.for_wide_rows(StatementSize(columns=300, rows=10_000)).memory_bytes == 128 * MIB
    assert pool.for_wide_rows(StatementSize(columns=40_000, rows=3)).memory_bytes == 1152 * MIB


def test_a_quota_is_never_raised():
    wide = Pool(128 * MIB).limited_to(64 * MIB).for_wide_rows(StatementSize(columns=300, rows=3))
    assert (wide.memory_bytes, wide.has_top_n) == (64 * MIB, False)
