"""Counts the work of planning."""

import cProfile
import pstats

import pytest
from asked_shard import calls_of
from planner_model import Planning

from aggregator.planning import shape_plans
from alder_common.sql import text_search

CALLS_MAX = 1_500
TIME = "2026-01-01T10:00:00+02:00"


@pytest.fixture
def planning():
    planning = Planning({"c": [{"s": "a", "m": "timed out", "n": 1, "f": 1.5, "t": TIME}]})
    yield planning
    planning.close()


@pytest.mark.parametrize(
    "sql",
    [
        "SELECT count(*) FROM c WHERE match(m, '{}')",
        "SELECT s, count(*) FROM c WHERE match(m, '{}') GROUP BY 1 ORDER BY 2 DESC LIMIT 10",
        "SELECT * FROM c WHERE match(m, '{}') ORDER BY n DESC LIMIT 10",
    ],
)
def test_a_match_is_planned_in_few_calls(planning, monkeypatch, sql):
    planning.plan(sql.format("warm"))
    profile, jobs = cProfile.Profile(), calls_of(monkeypatch, planning.threads, "run")
    [read] = profile.runcall(planning.plan, sql.format("refused")).reads
    assert [term.operator for term in read.fragment.terms] == [text_search.OPERATOR]
    assert jobs == []
    assert 100 < pstats.Stats(profile).total_calls < CALLS_MAX


@pytest.mark.parametrize(
    ("condition", "written"),
    [
        ("s = 'v{}'", "'v{}'"),
        ("n BETWEEN {}00 AND 999", "{}00"),
        ("f > {}.25", "{}.25"),
        ("_time >= TIMESTAMP '2026-01-0{} 10:00:00'", "2026-01-0{} 10:00:00"),
        ("_time >= '2026-01-0{}T10:00:00+02:00'", "2026-01-0{} 08:00:00"),
        ("_time < '2026-01-0{}'", "2026-01-0{}"),
        ("t > TIMESTAMP '2026-01-0{} 10:00:00'", "2026-01-0{} 10:00:00"),
        ("n IN (SELECT n FROM c WHERE s = 'v{}')", "'v{}'"),
        ("s = 'a' ORDER BY n LIMIT 10 OFFSET {}", "LIMIT 1{}"),
        ("match(m, 'w{} -other')", "%w{}%"),
        ("n = 1.5 AND match(m, 'out') AND s = 'v{}'", "'v{}'"),
    ],
)
def test_new_values_are_not_bound(planning, monkeypatch, condition, written):
    sql = f"SELECT n FROM c WHERE {condition}"
    planning.plan(sql.format(1))
    binds = calls_of(monkeypatch, shape_plans, "bind")
    for number in range(2, 5):
        read = planning.plan(sql.format(number)).reads[-1]
        assert written.format(number) in read.fragment.sql
    assert binds == []


@pytest.mark.parametrize(("column", "count"), [("s", 1), ("t", 2)])
def test_a_statement_is_bound_again_only_if_its_strings_have_times(
    planning, monkeypatch, column, count
):
    sql = f"SELECT n FROM c ORDER BY {column} LIMIT 3"
    binds = calls_of(monkeypatch, shape_plans, "bind")
    first = planning.plan(sql)
    assert len(binds) == count
    planning.statements.prepared.clear()
    assert planning.plan(sql) == first
