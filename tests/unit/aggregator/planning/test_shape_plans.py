"""A cached plan template filled with values equals the plan built for those values."""

import asyncio
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager

import pytest
import volume
from hypothesis import given, settings
from hypothesis import strategies as st

from aggregator.planning import shape_plans
from aggregator.planning.plan_templates import BoundPlan
from aggregator.planning.planning_threads import PlanningThreads
from aggregator.planning.shape_plans import ShapePlans, Tables
from aggregator.planning.statement_cache import StatementCache
from aggregator.reads.plan import Plan, State
from alder.catalog.model import Collection, Shard
from alder.errors import AlderError
from alder.v1 import query_pb2
from alder_common.catalog.schema import Schema

FIELDS = {"s": "string", "n": "int", "f": "float", "b": "bool", "o.p": "string", "t": "timestamp"}
FIELDS |= {"d": "date"}
SCHEMA = Schema(1, {path: frozenset({tag}) for path, tag in FIELDS.items()}, False)
COLLECTION = Collection("c", 1, shards=(Shard(0, 0, 4096, "leaf"),), epoch=1)
STATEMENTS = (
    "SELECT n, s FROM c WHERE s = {}",
    "SELECT * FROM c WHERE n = {} AND {} < f",
    "SELECT count(*) FROM c WHERE s = {} AND NOT (n IN ({}, {}, 3))",
    "SELECT s, max(n) FROM c WHERE o.p = {} OR n BETWEEN {} AND 9 GROUP BY 1 ORDER BY 2 LIMIT 3",
    "SELECT s = {} FROM c WHERE s = {} AND lower(s) = {}",
    "SELECT n + {} FROM c WHERE n <> {} AND b = true ORDER BY n LIMIT 5",
    "SELECT s FROM c WHERE t > {} AND n = {}",
    "SELECT n FROM c WHERE s IN (SELECT s FROM c WHERE n = {}) AND s >= {}",
    "SELECT count(*) FROM c WHERE t BETWEEN {} AND {} AND s <> {}",
    "SELECT t FROM c WHERE t IN ({}, {}) AND f <= {}",
    "SELECT count(s) FILTER (n = {}) FROM c WHERE f = {} HAVING count(*) > {}",
    "SELECT a.n FROM c a JOIN (FROM c WHERE s = {}) b ON a.n = b.n AND b.f > {} WHERE a.s = {}",
    "WITH w AS (FROM c WHERE s = {}) SELECT n FROM w WHERE n > {} UNION SELECT f FROM w LIMIT {}",
    "SELECT n FROM c a WHERE EXISTS (FROM c b WHERE a.n = b.n AND b.s = {}) LIMIT {} OFFSET {}",
    "SELECT (SELECT max(n) FROM c WHERE s = {}) FROM c WHERE match(s, {}) AND n = {}",
)
VALUES = st.one_of(
    st.text(st.characters(exclude_characters="\0", exclude_categories=["Cs"]), max_size=12),
    st.sampled_from(["it's", '"', "\\", "alder value 0", "2024-01-01", "%", ""]),
    st.sampled_from(["2024-02-30", "2024-01-01 10:00:00.5", "2024-01-01T10:00+02:00", "12", "1.5"]),
    st.integers(-(1 << 62), 1 << 62),
    st.sampled_from([0, -1, 1 << 53, 8_731_559_204_610_000]),
)


class Asking:
    """Plans statements through the plan cache, with literals or with parameters."""

    def __init__(self) -> None:
        self._runner = asyncio.Runner()
        self._planning = PlanningThreads()
        self.statements = StatementCache(self._planning)
        self.plans = ShapePlans(self.statements, lambda: 0)

    def close(self) -> None:
        self._runner.run(self._planning.close())
        self._runner.close()

    def outcome(self, sql: str, values: list[str | int]) -> Plan | str:
        async def planned() -> Plan | str:
            request = query_pb2.ExecuteRequest(parameters=map(_parameter, values))
            try:
                known = await self.statements.statement(sql)
                plan = await self.plans.plan(
                    known, request, Tables({"c": COLLECTION}, {"c": State({}, SCHEMA)}), {}
                )
                return plan.plan if isinstance(plan, BoundPlan) else repr(plan)
            except AlderError as error:
                return f"{error.reason}: {error.message}"

        return self.run(planned)

    def run[T](self, call: Callable[[], Awaitable[T]]) -> T:
        async def awaited() -> T:
            return await call()

        return self._runner.run(awaited())


@pytest.fixture(scope="module")
def asking() -> Iterator[Asking]:
    asking = Asking()
    yield asking
    asking.close()


@contextmanager
def without_templates() -> Iterator[None]:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(shape_plans, "_describe_values", lambda *_: {})
        patch.setattr(shape_plans, "NOW_US_MAX", 0)
        yield


def _parameter(value) -> query_pb2.Parameter:
    if isinstance(value, query_pb2.Parameter):
        return value
    if isinstance(value, str):
        return query_pb2.Parameter(string_value=value)
    if isinstance(value, query_pb2.ParameterList):
        return query_pb2.Parameter(list_value=value)
    return query_pb2.Parameter(int_value=value)


def _literal(value: str | int) -> str:
    return "'" + value.replace("'", "''") + "'" if isinstance(value, str) else str(value)


@pytest.mark.slow
@settings(max_examples=volume.cases(150))
@given(st.sampled_from(STATEMENTS), st.lists(VALUES, min_size=3, max_size=3))
def test_a_filled_plan_equals_one_made_for_its_values(
    asking: Asking, statement: str, values: list[str | int]
) -> None:
    count = statement.count("{}")
    written = statement.format(*map(_literal, values[:count]))
    with_parameters = statement.format(*["?"] * count)
    with without_templates():
        expected = asking.outcome(written, [])
    assert asking.outcome(written, []) == expected
    assert asking.outcome(with_parameters, values[:count]) == expected


def _list(*values):
    return query_pb2.ParameterList(elements=map(_parameter, values))


SEARCHES = (
    "SELECT n FROM c WHERE {} = ANY($1) AND s > $2 LIMIT 5",
    "SELECT count(*) FROM c WHERE NOT {} IN $1 OR s = $2",
    "SELECT $1, {} = ANY($1) FROM c WHERE list_contains($1, n) AND lower(s) = $2",
    "SELECT s FROM c WHERE n IN ($1) AND o.p IN (SELECT s FROM c WHERE {} = ANY($1) AND s = $2)",
)


@pytest.mark.parametrize("statement", SEARCHES)
def test_a_plan_filled_with_a_list_equals_one_made_for_it(asking, statement, monkeypatch):
    null, times = query_pb2.Parameter(null_value=True), ["2024-01-01", "2024-01-02 10:00:00"]
    lists = [(1, 2), (3, 3), (4,), ("a", "it's"), ("12", "x"), times, (), (1, null), (1, "a")]
    cases = [(column, _list(*one)) for column in ("n", "s", "t", "n + 1") for one in lists]
    cases += [("s", "text"), ("n", _list(_list(1, 2)))]
    shared = [asking.outcome(statement.format(column), [one, "x"]) for column, one in cases]
    asking.statements.prepared.clear()
    monkeypatch.setattr("aggregator.planning.statement_cache._ELEMENTS_MAX", 0)
    for (column, one), outcome in zip(cases, shared, strict=True):
        assert asking.outcome(statement.format(column), [one, "x"]) == outcome, (column, one)


@pytest.mark.parametrize("test", ["n = ANY(?)", "n IN ?", "list_contains(?, n)"])
def test_lists_of_one_length_share_a_plan(asking, test):
    asking.statements.prepared.clear()
    plans = [asking.outcome(f"FROM c WHERE {test}", [_list(n, n + 1, 7)]) for n in range(10, 15)]
    assert len({*map(repr, plans)}) == 5
    assert asking.statements.prepared.count_entries() == 2, "the statement with elements, its plan"


@pytest.mark.parametrize("column", ["n", "f", "s", "t"])
def test_a_filled_plan_equals_one_made_for_its_decimals_and_times(asking, column):
    times = ["2024-01-01", "2024-01-01 10:00:00.123456", "2024-01-01 10:00:00+02", "2024-02-30"]
    numbers = ["1.5", "-0.10", "2.0", "0.1234567890123456789", "9007199254740993.0", "1e3"]
    for value in [*numbers, *(f"TIMESTAMP '{time}'" for time in times)]:
        sql = f"SELECT count(*) FROM c WHERE {column} >= {value} AND s = 'x'"
        with without_templates():
            expected = asking.outcome(sql, [])
        assert asking.outcome(sql, []) == expected


@pytest.mark.parametrize("sign", ["=", "<>", "<", "<=", ">", ">="])
def test_one_plan_compares_timestamps_with_all_times_that_have_nanoseconds(asking, sign):
    sql, times = f"SELECT n FROM c WHERE t {sign} ?", ["10:00:00.1234567", "11:00:00.000000001Z"]
    with without_templates():
        expected = [asking.outcome(sql, [f"2024-01-01T{time}"]) for time in times]
    asking.statements.prepared.clear()
    assert [asking.outcome(sql, [f"2024-01-01T{time}"]) for time in times] == expected
    assert asking.statements.prepared.count_entries() == 1


@pytest.mark.parametrize(("column", "ending"), [("d", ""), ("t", " 00:00:00")])
def test_one_plan_compares_dates_and_timestamps_with_all_dates(asking, column, ending):
    asking.statements.prepared.clear()
    for day in (1, 2):
        value = query_pb2.Parameter(date_value=day)
        plan = asking.outcome(f"SELECT n FROM c WHERE {column} >= ?", [value])
        [term] = plan.reads[0].fragment.terms
        assert term.values_json == [f'"1970-01-0{day + 1}{ending}"']
        assert f"'1970-01-0{day + 1}{ending}'" in plan.reads[0].fragment.sql
    assert asking.statements.prepared.count_entries() == 1


def test_one_plan_serves_all_values_of_a_kind(asking: Asking) -> None:
    asking.statements.prepared.clear()
    for value in range(20):
        plan = asking.outcome("SELECT n FROM c WHERE s = ? AND n = ?", [f"v{value}", value])
        assert isinstance(plan, Plan)
        terms = [list(term.values_json) for term in plan.reads[0].fragment.terms]
        assert terms == [[f'"v{value}"'], [str(value)]]
        asking.outcome(f"SELECT n FROM c WHERE s = 'w{value}' AND n = -{value}", [])
    assert asking.statements.prepared.count_entries() == 1


def test_a_value_that_may_change_the_plan_is_planned_with_it(asking: Asking) -> None:
    asking.statements.prepared.clear()
    for value in ("2024-01-01", "2024-02-01"):
        plan = asking.outcome("SELECT n FROM c WHERE t > ?", [value])
        assert isinstance(plan, Plan)
        assert f"'{value}'" in plan.reads[0].fragment.sql


def test_a_statement_that_contains_a_placeholder_value_is_planned_without_a_template(
    asking: Asking,
) -> None:
    with without_templates():
        expected = asking.outcome("SELECT 'alder value 0' FROM c WHERE s = 'x'", [])
    assert asking.outcome("SELECT 'alder value 0' FROM c WHERE s = 'x'", []) == expected


@pytest.mark.parametrize(
    ("sql", "constant"),
    [
        ("SELECT 1", True),
        ("SELECT 1 + 1 AS two, 'a' || 'b' WHERE 1 < 2 AND NOT false LIMIT 1", True),
        ("SELECT random()", False),
        ("SELECT now()", False),
        ("SELECT (SELECT 1)", False),
        ("SELECT CAST('1' AS INTEGER)", False),
        ("SELECT age(TIMESTAMP '2000-01-01')", False),
        ("SELECT * FROM range(9) USING SAMPLE 5", False),
        ("SELECT 1 FROM c", False),
    ],
)
def test_only_literals_and_operators_are_constant(asking: Asking, sql: str, constant: bool) -> None:
    plan = asking.outcome(sql, [])
    assert isinstance(plan, Plan)
    assert plan.constant == constant


@pytest.mark.slow
def test_plans_for_long_lists_are_not_cached(asking: Asking) -> None:
    def plan_for(elements: range) -> Plan | str:
        listed = query_pb2.ParameterList(elements=[_parameter(one) for one in elements])
        return asking.outcome("SELECT n FROM c WHERE s = ? AND n = ANY(?)", ["x", listed])

    asking.statements.prepared.clear()
    for _ in range(2):
        plan = plan_for(range(20_000))
        assert isinstance(plan, Plan)
        assert len(plan.reads[0].fragment.terms[1].values_json) == 20_000
    assert asking.statements.prepared.count_entries() == 0
    plan_for(range(2_000))
    assert asking.statements.prepared.count_entries() == 1
