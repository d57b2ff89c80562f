"""A reused connection gives each statement its own rows, types and time zone."""

from concurrent.futures import ThreadPoolExecutor, wait

import duckdb
import pyarrow as pa
import pytest

from alder.sql import duckdb_engine
from alder_common.engine import prepared_connection
from alder_common.engine.prepared_connection import NAMES_MAX, PreparedConnection
from alder_common.sql.integer_ranges import with_ranges


@pytest.fixture
def prepared():
    with duckdb_engine.connect(zones=True) as connection:
        yield PreparedConnection(connection)


def values(relation):
    return relation.to_arrow_table().column(0).to_pylist()


def test_a_relation_is_reused_only_for_the_same_types(prepared):
    relations = []
    for rows in ([1], [2, 3], ["a"]):
        prepared.attach("t", pa.table({"x": rows}))
        relations.append(prepared.relation("SELECT x FROM t"))
        assert values(relations[-1]) == rows
        prepared.detach_all()
    assert relations[0] is relations[1]
    assert str(relations[2].types[0]) == "VARCHAR"


def test_the_next_query_sees_no_rows_and_its_own_zone(prepared):
    prepared.attach("t", pa.table({"secret": [1]}))
    prepared.detach_all()
    assert values(prepared.relation("SELECT * FROM t")) == []
    with pytest.raises(duckdb.BinderException):
        prepared.relation("SELECT secret FROM t")
    for zone, hour in [("Asia/Tokyo", 9), ("", 0)]:
        prepared.set_zone(zone)
        assert values(prepared.relation("SELECT hour(to_timestamp(0))")) == [hour]


def test_registered_names_are_bounded(prepared):
    for number in range(2 * NAMES_MAX):
        prepared.detach_all()
        prepared.attach(f"t{number}", pa.table({"x": [number]}))
    assert len(prepared.duckdb.sql("SHOW TABLES").fetchall()) <= NAMES_MAX


@pytest.mark.parametrize(
    "rows", [[], [None], [0], [-8, 7], [8, None], [(1 << 30) - 1], [-(1 << 63), (1 << 63) - 1]]
)
def test_ranges_change_neither_values_nor_types(prepared, rows):
    table = pa.table({"x": pa.array(rows, pa.int64())})
    prepared.attach("t", table)
    assert prepared.relation(f"SELECT * FROM {with_ranges('t', table)}").to_arrow_table() == table


def test_duckdb_learns_the_range(prepared):
    prepared.attach("t", table := pa.table({"x": [1000]}))
    [known] = values(prepared.relation(f"SELECT stats(x)::VARCHAR FROM {with_ranges('t', table)}"))
    assert "1023" in known


def run_twice(prepared, sql, **arguments):
    """A statement is prepared when it comes again."""
    prepared.run_prepared(sql, arguments)
    found = prepared.run_prepared(sql, arguments)
    return found and found.table.column(0).to_pylist()


def kept_statements(prepared):
    return prepared.duckdb.execute("FROM duckdb_prepared_statements()").fetchall()


@pytest.fixture
def keeps_plans(monkeypatch):
    monkeypatch.setattr(prepared_connection, "KEPT_RUN_S_MAX", float("inf"))


def test_a_kept_plan_reads_new_rows_arguments_types_and_zones(prepared, keeps_plans):
    sql = "SELECT x FROM t WHERE x::VARCHAR <> $v0::VARCHAR AND '$v1' <> '' ORDER BY x"
    for rows, left_out in [([2, 1], 1), ([3, 4, 5], 4), (["a", "b"], "a"), ([7], 7)]:
        prepared.attach("t", pa.table({"x": rows}))
        found = run_twice(prepared, sql, v0=f"'{left_out}'::VARCHAR", v1="0")
        assert found == sorted({*rows} - {left_out})
        prepared.detach_all()
    assert len(kept_statements(prepared)) == 1
    for zone, hour in [("Asia/Tokyo", 9), ("", 0), ("Asia/Tokyo", 9)]:
        prepared.set_zone(zone)
        prepared.attach("t", pa.table({"x": [0]}))
        assert run_twice(prepared, "SELECT hour(to_timestamp(x)) FROM t") == [hour]


def test_duckdb_binds_a_kept_plan_only_once(prepared, keeps_plans, monkeypatch):
    prepared.attach("t", pa.table({"x": [1, 2]}))
    sql, estimates = "SELECT x FROM t WHERE x > $v0::BIGINT ORDER BY x LIMIT 5", []
    assert run_twice(prepared, sql, v0="0::BIGINT") == [1, 2]
    monkeypatch.setattr(
        prepared_connection._Placeholder, "rows", lambda _: estimates.append(1) or 2
    )
    assert run_twice(prepared, sql, v0="1::BIGINT") == [2]
    assert not estimates
    assert values(prepared.relation("SELECT x FROM t ORDER BY x")) == [1, 2]
    assert estimates


def test_errors_and_other_statements_are_left_to_a_relation(prepared):
    prepared.attach("t", pa.table({"x": ["1", "a"]}))
    unused_cast = "SELECT x FROM (SELECT x, x::INTEGER FROM t)"
    for sql in (unused_cast, "SELECT y FROM t", "SELECT 1; SELECT 2", "SET enable_optimizer = 0"):
        assert run_twice(prepared, sql) is None
    assert values(prepared.relation(unused_cast)) == ["1", "a"]
    assert not kept_statements(prepared)


def test_kept_plans_are_bounded_and_can_be_freed(prepared, keeps_plans, monkeypatch):
    prepared.attach("t", pa.table({"x": [1]}))
    for number in range(80):
        assert run_twice(prepared, f"SELECT x + {number} FROM t") == [1 + number]
    assert len(kept_statements(prepared)) == 64
    assert prepared.free_statements()
    assert not kept_statements(prepared)
    monkeypatch.setattr(prepared_connection, "KEPT_RUN_S_MAX", -1)
    assert run_twice(prepared, "SELECT x + 79 FROM t") == [80]
    assert not prepared.free_statements()


def test_an_interrupted_statement_is_not_run_again_as_a_relation(prepared):
    prepared.attach("t", pa.table({"x": [1]}))
    sql = "SELECT sum(x + range) FROM t, range(50_000_000_000)"
    assert prepared.run_prepared(sql, {}) is None
    with ThreadPoolExecutor(1) as threads:
        running = threads.submit(prepared.run_prepared, sql, {})
        while not wait([running], 0.05).done:
            prepared.duckdb.interrupt()
    assert isinstance(running.exception(), duckdb.InterruptException)
