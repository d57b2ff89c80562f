"""Objects, lists, mixed values and times in strings mean the same in every scope."""

from datetime import datetime, timedelta

import pytest
from aggregator_model import Cluster

from aggregator.functions.engine_functions import engine_functions
from aggregator.values import calls, generic_calls
from aggregator.values.signatures import is_generic
from aggregator.values.types import named_type
from alder.errors import AlderError, Reason
from alder.sql.refused_functions import is_refused

TRIPS = [
    {
        "id": 1, "line": "north", "fare": 0.3, "seats": 7, "Code": "X", "code": "y",
        "driver": {"name": "ida", "years": 8, "home": {"floor": 20}},
        "left": "2026-05-04T10:00:00.25+02:00", "back": "2026-05-04T08:30:00Z",
        "stops": [{"town": "Chur", "wait": 8.5, "due": "2026-05-04T09:00:00Z", "paid": True},
                  {"town": "Aarau", "wait": 70, "due": "2026-05-04T10:30:00+02:00", "paid": None,
                   "at": 5}],
    },
    {
        "id": 2, "line": "north", "fare": 0.3, "seats": "30",
        "driver": {"name": "max", "years": 11, "home": {"floor": 3}},
        "left": "2026-05-04T08:00:00.000000002Z", "back": "Mon, 4 May 2026 09:00:00 GMT",
        "stops": [{"town": "Chur", "wait": 100, "due": "2026-05-05T00:00:00Z", "paid": True,
                   "at": "2026-05-05 10:00"}],
    },
    {
        "id": 3, "line": "North", "fare": "2", "seats": "none",
        "left": "2026-05-04T08:00:00.000000001Z", "stops": [],
    },
]  # fmt: skip
WRAPPERS = {
    "collection": "trips",
    "subquery": "(SELECT * FROM trips)",
    "limit": "(SELECT * FROM (SELECT * FROM trips LIMIT 9))",
    "cte": "(WITH w AS MATERIALIZED (SELECT * FROM trips) SELECT * FROM w)",
    "union": "(SELECT * FROM trips WHERE id < 0 UNION ALL SELECT * FROM trips)",
}
RESULTS = {
    "SELECT max(driver.years), min(driver.home.floor) FROM {} t": [(11, 3)],
    "SELECT id FROM {} t WHERE driver.name LIKE 'i%'": [(1,)],
    "SELECT id FROM {} t ORDER BY driver.home": [(2,), (1,), (3,)],
    "SELECT driver.years FROM {} t WHERE id < 3 GROUP BY driver ORDER BY 1": [(8,), (11,)],
    "SELECT unnest(driver, recursive := true) FROM {} t WHERE id = 1": [("ida", 8, 20)],
    "SELECT struct_update(driver, years := 1).name FROM {} t WHERE id = 2": [("max",)],
    'SELECT code, "Code" FROM {} t WHERE id = 1': [("y", "X")],
    "SELECT greatest(stops[1].paid, stops[2].paid), stops[1].town[:2] FROM {} t WHERE id = 1": [
        (True, "Ch")
    ],
    "SELECT avg(s.at), median(s.at) FROM {} t, unnest(stops) u(s)": [(5, 5)],
    "SELECT stops[1].town || '', length(stops) FROM {} t WHERE id = 1": [("Chur", 2)],
    "SELECT max(s.wait) + 0, count(s.paid), sum(s.paid) FROM {} t, unnest(stops) s": [(100, 2, 2)],
    "SELECT list(s.town::VARCHAR ORDER BY s.due) FROM {} t, unnest(stops) u(s) WHERE id = 1": [
        (["Aarau", "Chur"],)
    ],
    "SELECT len(list_filter(stops, lambda s: s.wait > 9)) FROM {} t WHERE id = 1": [(1,)],
    "SELECT id FROM {} t WHERE id < 3 ORDER BY [s.wait FOR s IN stops]": [(1,), (2,)],
    "SELECT id FROM {} t ORDER BY stops": [(3,), (1,), (2,)],
    "SELECT * FROM (PIVOT (SELECT line, fare FROM {} t) ON line IN ('north') USING sum(fare))": [
        (0.6,)
    ],
    "SELECT sum(v) FROM (UNPIVOT (SELECT id, seats FROM {} t) ON id, seats INTO NAME k VALUE v)": [
        (43,)
    ],
    "SELECT id FROM {} t JOIN (SELECT 30 AS seats) USING (seats)": [(2,)],
    "SELECT DISTINCT ON (line) id FROM {} t WHERE id < 3 ORDER BY line, seats DESC": [(2,)],
    "SELECT seats // 2, repeat('a', seats // 7) FROM {} t WHERE id = 1": [(3, "a")],
    "SELECT printf('%d', seats), list_sort([seats, 9])[1] + 0 FROM {} t WHERE id = 2": [("30", 9)],
    'SELECT id FROM {} t ORDER BY "left"': [(3,), (2,), (1,)],
    'SELECT max("left"), arg_min(id, "left") FROM {} t': [("2026-05-04T10:00:00.25+02:00", 3)],
    'SELECT id FROM {} t WHERE "left" = \'2026-05-04T08:00:00.000000002Z\'': [(2,)],
    'SELECT (back - "left")::VARCHAR FROM {} t WHERE id = 1': [("00:29:59.75",)],
    "SELECT back AT TIME ZONE 'Asia/Tokyo' FROM {} t WHERE id = 2": [(datetime(2026, 5, 4, 18),)],
    'SELECT "left"::TIMESTAMP FROM {} t WHERE id = 1': [
        (datetime(2026, 5, 4, 8) + timedelta(seconds=0.25),)
    ],
    "SELECT count(*) OVER (ORDER BY back RANGE INTERVAL 1 HOUR PRECEDING) FROM {} t WHERE id < 3 "
    "ORDER BY id": [(1,), (2,)],
    "SELECT stops[1].due - stops[2].due > INTERVAL 1 MINUTE FROM {} t WHERE id = 1": [(True,)],
    "SELECT (stops[1].due - stops[2].due)::VARCHAR FROM {} t WHERE id = 1": [("00:30:00",)],
    "SELECT avg(s.due), quantile_disc(s.town, 0.1) FROM {} t, unnest(stops) u(s) WHERE id = 1": [
        (datetime(2026, 5, 4, 8, 45), "Aarau")
    ],
    "SELECT least(stops[1].due, stops[2].due), greatest(stops[2].wait, stops[3].wait) "
    "FROM {} t WHERE id = 1": [("2026-05-04T10:30:00+02:00", 70)],
    "SELECT median(back), median(back) FILTER (id = 2), list_median([min(back), max(line)]) "
    "FROM {} t": [
        ("2026-05-04T08:45:00.000000Z", "Mon, 4 May 2026 09:00:00 GMT", "2026-05-04T08:30:00Z")
    ],
    "SELECT lag(seats, 1, fare) OVER (ORDER BY id) + 0 FROM {} t WHERE id = 1": [(0.3,)],
    "SELECT rank() OVER (ORDER BY median(s.wait)), median(s.wait) + median(s.wait) "
    "FROM {} t, unnest(stops) u(s) GROUP BY id ORDER BY id": [(1, 78.5), (2, 200)],
    "SELECT time_bucket(INTERVAL 1 DAY, stops[1].due, back) FROM {} t WHERE id = 1": [
        (datetime(2026, 5, 4, 8, 30),)
    ],
    "SELECT max(x) FROM (SELECT back AS x FROM {} t WHERE id = 2 "
    "UNION SELECT TIMESTAMP '2026-05-04 10:00:00')": [("2026-05-04 10:00:00",)],
    "SELECT (stops[1].at - stops[1].at)::VARCHAR FROM {} t WHERE id = 2": [("00:00:00",)],
    "SELECT count(DISTINCT line COLLATE NOCASE) FROM {} t": [(1,)],
    "SELECT (driver->'name')::VARCHAR, driver->>'name' FROM {} t WHERE id = 1": [('"ida"', "ida")],
    "WITH RECURSIVE r(n) AS (SELECT seats FROM {} t WHERE id = 1 UNION ALL SELECT n + 0.5 FROM r "
    "WHERE n < 8) SELECT sum(n) FROM r": [(22.5,)],
}  # fmt: skip
REFUSED = {
    "SELECT (stops -> '$[0].at') - (stops -> '$[0].at') FROM trips": "takes numbers or times",
    "SELECT avg(stops -> '$[0].at') FROM trips": "TRY_CAST(value AS TIMESTAMP)",
    "SELECT median(stops -> '$[0].at') FROM trips": "CAST(value AS VARCHAR)",
    "SELECT quantile_disc(coalesce(stops[1].at, 'x'), 0.5) FROM trips": "CAST(value AS VARCHAR)",
    "SELECT greatest(stops[1], stops[2]) FROM trips": "found none",
    "SELECT stops[1].at[1:2] FROM trips": "to slice a string",
    "SELECT equi_width_bins(seats, [seats], 2, true) FROM trips": "does not say which type",
    "SELECT s.* FROM trips, unnest(stops::JSON) u(s)": "name the members",
}
SAME_PLAN = {
    "SELECT max(driver.years) FROM {} t WHERE driver.name = 'ida'": "(SELECT * FROM trips)",
    "SELECT id FROM {} t WHERE seats > 9 ORDER BY seats LIMIT 1": "(FROM (SELECT * FROM trips))",
    "SELECT count(*) FROM {0} a JOIN {0} b USING (id) WHERE b.driver.years = 8": "(FROM trips)",
    "SELECT a.id FROM trips a LEFT JOIN {} b ON b.driver.years = a.id": "(FROM trips)",
}


@pytest.fixture(scope="module")
def cluster():
    made = Cluster({"trips": TRIPS}, shards=2)
    yield made
    made.close()


def fragments(cluster, sql):
    """What the leaves are asked for: the paths of the columns, and the terms for indexes."""
    for leaf in cluster.leaves.values():
        leaf.requests.clear()
    cluster.ask(sql, join_strategy="gather")
    asked = [one.fragment for one in cluster.leaves["trips-leaf-0"].requests]
    return sorted(
        (sorted(one.path for one in fragment.columns), [term.path for term in fragment.terms])
        for fragment in asked
    )


@pytest.mark.slow
@pytest.mark.parametrize(
    "wrapper",
    [one if one == "subquery" else pytest.param(one, marks=pytest.mark.slow) for one in WRAPPERS],
)
def test_results_are_the_same_behind_every_kind_of_subquery(cluster, wrapper):
    found = {sql: cluster.rows(sql.format(WRAPPERS[wrapper])) for sql in RESULTS}
    assert found == RESULTS


@pytest.mark.parametrize("sql", REFUSED)
def test_a_result_that_could_be_wrong_is_refused_with_the_remedy(cluster, sql):
    with pytest.raises(AlderError) as caught:
        cluster.rows(sql)
    assert REFUSED[sql] in caught.value.message
    assert "Could not convert" not in caught.value.message


@pytest.mark.parametrize("sql", SAME_PLAN)
def test_a_query_through_a_simple_subquery_has_the_plan_of_the_query_written_out(cluster, sql):
    def plan(table):
        return cluster.rows(f"EXPLAIN {sql.format(table)}")

    assert plan(SAME_PLAN[sql]) == plan("trips")


@pytest.mark.parametrize("wrapper", WRAPPERS)
def test_a_member_is_read_from_its_column_and_unused_columns_are_not_read(cluster, wrapper):
    sql = f"SELECT sum(driver.home.floor) FROM {WRAPPERS[wrapper]} t"
    assert {path for paths, _ in fragments(cluster, sql) for path in paths} - {"id"} == {
        "driver.home.floor"
    }


@pytest.mark.parametrize(
    "table",
    [
        WRAPPERS["union"],
        "(SELECT a.* FROM trips a JOIN range(3) r ON r = a.id)",
        "(SELECT * FROM trips ORDER BY id)",
    ],
)
def test_a_condition_on_a_member_reaches_its_index(cluster, table):
    found = fragments(cluster, f"SELECT id FROM {table} t WHERE driver.years = 8")
    assert all("driver.years" in terms for _, terms in found)


def test_an_object_that_is_a_point_is_read_from_the_columns_of_its_members():
    cluster = Cluster({"trips": [{"spot": {"lat": 46.8, "lon": 9.5}}]})
    sql = "SELECT 1 FROM (FROM trips) WHERE geo_within_box(spot, 46, 9, 47, 10)"
    [(paths, terms)] = fragments(cluster, sql)
    assert paths == sorted({*terms}) == ["spot.lat", "spot.lon"]
    assert cluster.rows(sql) == [(1,)]
    cluster.close()


@pytest.mark.slow
@pytest.mark.parametrize(
    "step",
    [
        "coalesce({0}, {0})",
        "CASE WHEN {0} > seats THEN {0} END",
        "greatest({0}, {0})",
    ],
)
def test_aliases_that_double_a_statement_at_each_step_are_refused(cluster, step, monkeypatch):
    monkeypatch.setattr("alder_common.syntax.budget.WRITTEN_NODES_MAX", 20_000)
    items = [f"{step.format(f'a{number}')} AS a{number + 1}" for number in range(40)]
    with pytest.raises(AlderError) as caught:
        cluster.rows(f"SELECT seats AS a0, {', '.join(items)} FROM trips")
    assert caught.value.reason is Reason.LIMIT


@pytest.mark.slow
@pytest.mark.parametrize(
    ("level", "first"),
    [
        ("SELECT x[1] AS x FROM ({})", "stops"),
        ("SELECT x + x + x + x + x + x AS x FROM ({}) ORDER BY 1", "id"),
    ],
)
def test_merging_subqueries_does_not_multiply_a_statement(cluster, level, first):
    sql = f"SELECT {first} AS x FROM trips"
    for _ in range(12):
        sql = level.format(sql)
    for leaf in cluster.leaves.values():
        leaf.requests.clear()
    assert cluster.rows(f"SELECT count(*) FROM ({sql}) WHERE x < 0") == [(0,)]
    assert len(cluster.leaves["trips-leaf-0"].requests[0].fragment.sql) < 100_000


def test_a_type_that_grows_at_each_level_is_refused(cluster):
    sql = "SELECT id AS x FROM trips"
    for _ in range(12):
        sql = f"SELECT (x, x, x, x, x, x) AS x FROM ({sql})"
    with pytest.raises(AlderError, match="nested members"):
        cluster.rows(sql)


def test_result_columns_over_a_simple_subquery_are_spelled_as_the_query_spells_them(cluster):
    table, _ = cluster.ask("WITH w AS (SELECT id AS total FROM trips) SELECT Total FROM w")
    assert table.column_names == ["Total"]


def test_each_function_that_takes_any_type_has_a_rule_or_is_known_to_be_refused():
    """A new version of DuckDB may add such functions, and somebody must decide about each."""
    generic = {
        one.alias_of or one.name
        for one in engine_functions()
        if one.kind in {"scalar", "aggregate", "window"} and not is_refused(one.name)
        if any(is_generic(named_type(sql or "")) for sql in [*one.parameters, one.rest])
    }
    known = {*generic_calls._RULES, "list_transform", "list_filter", "list_reduce"}
    refused = {one for one in generic - known if not calls._CARRIERS.fullmatch(one)}
    assert {one for one in refused if not one.startswith("__")} == {
        "=", "!=", "<", "<=", ">", ">=", "is distinct from", "is not distinct from",
        "equi_width_bins", "histogram_exact", "make_date", "make_type", "switch", "unpivot_list",
    }  # fmt: skip
