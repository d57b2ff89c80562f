"""One plan serves all values of a shape, and equals the plan that is built for these values."""

import random
from datetime import UTC, datetime

import pytest
from asked_shard import calls_of
from planner_model import Planning

from aggregator.commands import saved_queries
from aggregator.planning import shape_plans
from aggregator.statement import dialect
from aggregator.statement.evaluator import Evaluator
from alder.errors import AlderError
from alder_common.sql.postgres_dialect import PREFIX

ROWS = [
    {"s": "a", "n": 1, "m": "timed out", "ts": "2026-01-01T10:00:00Z", "mixed": 1, "l": ["x"]},
    {"s": "b", "n": 2, "m": "fine", "zoned": "2026-01-01T10:00:00+02:00", "mixed": "x"},
]
MOMENTS = ["2024-03-31 23:59:59.999999", "2024-02-29", "2025-01-01 00:00:00.5", "1970-01-02 03:04"]
TIMES = [
    "now()",
    "now() - INTERVAL 1 DAY",
    "current_timestamp + INTERVAL '1 hour 30 minutes' - INTERVAL 5 SECOND",
    "now() - INTERVAL 1 MONTH",
    "now() + INTERVAL '1 year 1 month -3 days 2 hours'",
    "now() - INTERVAL '-11 months 40 hours'",
    "now() - 2 * INTERVAL 1 WEEK",
    "ago(INTERVAL 5 MINUTE)",
    "date_trunc('hour', now() - INTERVAL 90 MINUTE)",
    "date_trunc('day', now()) - INTERVAL 7 DAY",
    "current_date - 7",
    "today() + INTERVAL 6 HOUR",
    "now()::DATE",
]
PAGES = [
    "SELECT n FROM c WHERE s = 'a' ORDER BY n DESC LIMIT {} OFFSET {}",
    "SELECT n + 1 FROM c ORDER BY lower(s) LIMIT {} OFFSET {}",
    "SELECT DISTINCT ON (s) * FROM c ORDER BY s, n LIMIT {} OFFSET {}",
    "SELECT s, count(*) FROM c GROUP BY 1 ORDER BY 2 DESC LIMIT {} OFFSET {}",
    "SELECT s, sum(n) / count(*) FROM c GROUP BY 1 ORDER BY 2 LIMIT {}",
    "SELECT a.n, b.s FROM c a JOIN c b USING (n) WHERE a.s = 'a' ORDER BY 1 LIMIT {} OFFSET {}",
    "SELECT b.s, count(*) FROM c a JOIN c b USING (n) GROUP BY 1 ORDER BY 2 DESC LIMIT {}",
    "SELECT *, rank() OVER (ORDER BY n) FROM (SELECT n FROM c LIMIT 7) LIMIT {} OFFSET {}",
    "SELECT unnest(l) FROM c LIMIT {}",
    f"{PREFIX} SELECT n FROM c ORDER BY n LIMIT {{}} OFFSET {{}}",
]


class Clock:
    def __init__(self):
        self.now_us = 0

    def __call__(self):
        return self.now_us

    def set(self, moment):
        since = datetime.fromisoformat(moment).replace(tzinfo=UTC) - datetime.fromtimestamp(0, UTC)
        self.now_us = since // datetime.resolution


@pytest.fixture(scope="module")
def clock():
    return Clock()


@pytest.fixture(scope="module")
def planning(clock):
    planning = Planning({"c": ROWS}, clock)
    yield planning
    planning.close()


def outcome(planning, sql, zone):
    try:
        return planning.plan(sql, time_zone=zone)
    except AlderError as error:
        return error.message


def count_work(planning, clock, statements, moments=MOMENTS, zone=""):
    """Checks the plans, and counts the parses, binds and DuckDB statements after the first."""
    found = []
    with pytest.MonkeyPatch.context() as patch:
        work = [
            calls_of(patch, dialect, "parse_dialect"),
            calls_of(patch, shape_plans, "bind"),
            calls_of(patch, Evaluator, "_value"),
        ]
        for sql, moment in zip(statements, moments, strict=False):
            clock.set(moment)
            found.append(outcome(planning, sql, zone))
            if len(found) == 1:
                for calls in work:
                    calls.clear()
        counted = sum(map(len, work))
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(shape_plans, "_describe_values", lambda *_: {})
        patch.setattr(shape_plans, "NOW_US_MAX", 0)
        for sql, moment, plan in zip(statements, moments, found, strict=False):
            clock.set(moment)
            assert plan == outcome(planning, sql, zone), (sql, moment)
    return counted


@pytest.mark.parametrize("column", ["_time", "ts", "zoned"])
@pytest.mark.parametrize("time", TIMES)
def test_a_time_that_follows_the_clock_is_a_parameter(planning, clock, column, time):
    sql = f"SELECT n FROM c WHERE s = 'v{{0}}' AND {column} > {time} ORDER BY n LIMIT 2{{0}}"
    assert count_work(planning, clock, [*map(sql.format, range(4))]) == 0


@pytest.mark.parametrize(
    "sql",
    [
        "SELECT count(*) FROM c WHERE ts BETWEEN now() - INTERVAL 1 DAY AND now()",
        "SELECT count(*) FILTER (now() - INTERVAL 1 HOUR < _time), max(n) FROM c",
        "SELECT ts >= today(), count(*) FROM c GROUP BY ts >= today()",
        "FROM (SELECT n, ts FROM c WHERE ts = now()) a JOIN c b ON a.n = b.n AND b._time < now()",
        f"{PREFIX} SELECT n FROM c WHERE ts > now() - INTERVAL '1 day' AND _time < current_date",
        f"{PREFIX} SELECT n FROM c WHERE _time > date_trunc('day', current_timestamp)",
    ],
)
def test_the_clock_is_a_parameter_in_all_comparisons_with_columns(planning, clock, sql):
    assert count_work(planning, clock, [sql] * 4) == 0


@pytest.mark.parametrize(
    "sql",
    [
        "SELECT now() - _time FROM c WHERE _time > now() - INTERVAL 1 DAY",
        "SELECT n FROM c WHERE _time > date_trunc('month', now())",
        "SELECT n FROM c WHERE _time > now() - INTERVAL 2023 YEAR",
        "SELECT n FROM c WHERE _time > now() - INTERVAL 2000000000 DAY",
        "SELECT n FROM c WHERE _time > now() - INTERVAL (n) DAY",
        "SELECT n FROM c WHERE _time > now() - NULL::INTERVAL",
        "SELECT n FROM c WHERE _time > now()::TIMESTAMP(0)",
        "SELECT n FROM c WHERE n > epoch(now())",
    ],
)
def test_other_uses_of_the_clock_are_planned_each_time(planning, clock, sql):
    assert count_work(planning, clock, [sql] * 4) > 0


@pytest.mark.parametrize("column", ["_time", "ts", "zoned"])
@pytest.mark.parametrize(
    ("time", "is_shared"),
    [
        ("now()", True),
        ("now() - INTERVAL 24 HOUR", True),
        ("current_timestamp + INTERVAL '1 hour 30 minutes' - INTERVAL 5 SECOND", True),
        ("ago(INTERVAL 45 MINUTE)", True),
        ("now() - INTERVAL 1 DAY", False),
        ("now() - INTERVAL '1 day -24 hours'", False),
        ("now() - INTERVAL 1 MONTH", False),
        ("date_trunc('hour', now())", False),
        ("current_date", False),
        ("localtimestamp", False),
        ("now()::TIMESTAMP + INTERVAL 1 HOUR", False),
        ("now()::DATE", False),
        ("now() AT TIME ZONE 'UTC'", False),
    ],
)
def test_under_a_zone_only_fixed_lengths_are_parameters(planning, clock, column, time, is_shared):
    # Both zones change their offset at or near these times.
    moments = [
        "2024-03-31 01:10",
        "2024-10-27 00:40",
        "2024-10-27 01:10:00.000001",
        "2024-04-06 15:10",
    ]
    sql = f"SELECT n FROM c WHERE s = 'v{{0}}' AND {column} > ({time}) ORDER BY n LIMIT 2{{0}}"
    for zone in "Europe/Berlin", "Australia/Lord_Howe":
        work = count_work(planning, clock, [*map(sql.format, range(4))], moments, zone)
        assert (work == 0) == is_shared


@pytest.mark.parametrize("column", ["ts", "zoned"])
@pytest.mark.parametrize("operator", ["=", "<", ">=", "<>"])
def test_a_timestamp_beside_strings_is_a_parameter(planning, clock, column, operator):
    sql = f"SELECT n FROM c WHERE {column} {operator} TIMESTAMP '{{}}'"
    assert count_work(planning, clock, [*map(sql.format, MOMENTS[:3])]) == 0
    count_work(planning, clock, [*map(sql.format, ["0001-01-01", "9999-12-31", "2024-02-30"])])
    count_work(planning, clock, [*map(sql.format, ["2024-01-01 24:00:00", "2024-01-01 23:59:60"])])


@pytest.mark.parametrize("dialect", ["", PREFIX])
@pytest.mark.parametrize("test", ["{} = '{}'", "'{1}' <> {0}", "{} IN ('{}', '5')"])
def test_a_string_that_spells_an_integer_is_a_parameter(planning, clock, dialect, test):
    def statements(column, *texts):
        return [f"{dialect} SELECT s FROM c WHERE {test.format(column, text)}" for text in texts]

    for column in "n", "s":
        assert count_work(planning, clock, statements(column, "17", "0", "-3", "9" * 15)) == 0
    for column in "n", "s", "mixed", "ts", "_time", "l[1]", "absent":
        count_work(planning, clock, statements(column, "17", "017", "1.0", "9" * 19))


@pytest.mark.parametrize("sql", PAGES, ids=range(len(PAGES)))
def test_limit_and_offset_are_parameters(planning, clock, sql):
    draw = random.Random(sql)
    pages = [(1, 0), *((draw.randrange(1, 10**n), draw.randrange(10**n)) for n in (2, 5, 9))]
    assert count_work(planning, clock, [sql.format(*page) for page in pages]) == 0
    count_work(planning, clock, [sql.format(*one) for one in [(0, 5), (5, 1 << 40), (1 << 40, 5)]])
    count_work(planning, clock, [sql.format(*one) for one in [(-1, 5), (1.5, 5), (5, "NULL")]])


def test_any_groups_are_planned_for_their_number(planning, clock):
    for sql in "SELECT s, count(*) FROM c GROUP BY s LIMIT {}", "SELECT DISTINCT s FROM c LIMIT {}":
        count_work(planning, clock, [sql.format(1_000_000), sql.format(3)])
        assert planning.plan(sql.format(3)).reads[0].any_groups.count == 3


@pytest.mark.parametrize(
    "sql",
    [
        "SELECT n + {mark} FROM c",
        "SELECT n FROM c WHERE n = {mark} OR s = 'a{mark}'",
        "SELECT n FROM c WHERE n = {mark_less_one} + 1",
        "SELECT n FROM c WHERE s LIKE '%{mark}%' OR match(m, '{mark}')",
        'SELECT n AS "{mark}" FROM c',
        "FROM (SELECT n FROM c ORDER BY n LIMIT {mark})",
    ],
)
def test_a_number_that_equals_the_mark_of_a_limit_stays(planning, clock, sql):
    limit, offset = (int(one.text) for one in shape_plans.plan_templates.ROW_COUNT_MARKS.values())
    for mark in limit, offset, limit + offset:
        head = sql.format(mark=mark, mark_less_one=mark - 1)
        count_work(planning, clock, [f"{head} LIMIT {count} OFFSET 3" for count in (5, 6)])


@pytest.mark.parametrize(
    "text", ["{0[0]}", "{", "}}", "$v0", "\\1", "TRY_CAST(''~0'' AS VARCHAR)", '"~0"', "a0", "0x0"]
)
def test_a_text_that_looks_like_a_mark_stays(planning, clock, text):
    name = text.replace('"', '""')
    sql = (
        f"SELECT s || '{text}' AS \"{name}\" FROM c WHERE s IN ('{text}', '{{}}') "
        f"AND (match(m, 'a {text}') OR lower(m) = '{text}') ORDER BY 1 LIMIT 5"
    )
    count_work(planning, clock, [sql.replace("'{}'", f"'{one}'") for one in ("a", text)])


@pytest.mark.parametrize(
    "sql",
    [
        "SELECT n FROM c WHERE match(m, '{}') ORDER BY n LIMIT 5",
        "SELECT s, count(*) FROM c WHERE s = 'a' AND NOT match(m, '{}') GROUP BY 1",
        "SELECT count(*) FROM c WHERE match(m, '{}') OR n = 3 OR match(l, 'other')",
        "SELECT a.n FROM c a JOIN c b USING (n) WHERE match(a.m, '{}') OR b.s = 'a'",
        f"{PREFIX} SELECT n FROM c WHERE match(m, '{{}}')",
    ],
    ids=range(5),
)
def test_search_words_are_parameters(planning, clock, sql):
    for queries in (
        ["timeout", '"connection reset"', "straße*", "東京"],
        ["a -b", "7 -0", "e-mail NOT l''école"],
        ["(a OR b) a", "(1 OR 0) AND 1"],
    ):
        assert count_work(planning, clock, [*map(sql.format, queries)]) == 0
    count_work(planning, clock, [*map(sql.format, ["(a", "", "x" * 300, "a OR a"])])


def test_words_in_a_computed_text_stay_in_the_key(planning, clock):
    sql = "SELECT n FROM (SELECT n, m || s AS text FROM c) WHERE match(text, '{}') AND n = {}"
    count_work(planning, clock, [sql.format("a", 1), sql.format("b", 1)])
    assert count_work(planning, clock, [sql.format("a", n) for n in range(3)]) == 0


@pytest.mark.parametrize(
    "text",
    [
        *["", "1", "0, -17", "'a', 'it''s, 5'", "a := '', b_1:=2", " 'é' ,3 ", "'\\'", "'a' 'b'"],
        *["1,", ",1", "1, ", "1 2", "007", "-0", "1.5", "1e3", "'a", "a := 1, 2", "1 -- 2", "x'a'"],
    ],
)
def test_plain_arguments_of_execute_are_read_as_the_parser_reads_them(text):
    if (plain := saved_queries._read_plain_arguments(text)) is not None:
        parsed = saved_queries._arguments(text)
        assert plain == [saved_queries._value(None, value, name) for name, value in parsed]
