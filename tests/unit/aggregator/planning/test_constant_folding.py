"""A computed value becomes an index term, and the same rows match."""

import json
import operator
import random
from datetime import datetime, timedelta

import duckdb
import pytest
import volume
from aggregator_model import NOW_US, Cluster

from aggregator.planning.constant_folding import FOLDED_MAX, Folding
from aggregator.predicates.model import Columns, in_order
from aggregator.predicates.where import analyze
from aggregator.statement.evaluator import Evaluator
from aggregator.statement.names import Field
from alder_common.syntax.parsing import parse_statement
from alder_common.syntax.printing import to_sql

FIELDS = {
    "n": Field("n", "BIGINT", ("int",)),
    "f": Field("f", "DOUBLE", ("float",)),
    "t": Field("t", "TIMESTAMP", ("timestamp",)),
    "d": Field("d", "DATE", ("date",)),
}
NOON = "TIMESTAMP '2026-03-01 12:00:00'"
VALUES = {
    "n": [
        "1 + 1",
        "5 / 2",
        "-5 / 2",
        "2.5",
        "-0.5 * 3",
        "1e300 * 2",
        "NULL + 1",
        "0 / 0",
        "2::FLOAT",
    ],
    "f": ["1 + 1", "5 / 2", "9007199254740992 + 1"],
    "t": [f"{NOON} - INTERVAL 1 DAY", f"{NOON}::DATE + 1", f"to_timestamp(epoch({NOON}) + 0.5)"],
    "d": [NOON, f"{NOON} - INTERVAL 12 HOUR", f"{NOON}::DATE - 1", "'infinity'::DATE + 1"],
}
SIGNS = {"<": operator.lt, "<=": operator.le, ">": operator.gt, ">=": operator.ge, "=": operator.eq}
NOW = datetime(1970, 1, 1) + timedelta(microseconds=NOW_US)


@pytest.fixture(scope="module")
def evaluator():
    made = Evaluator()
    yield made
    made.close()


def folded(evaluator, condition):
    node = parse_statement(f"SELECT {condition}").node
    return Folding(FIELDS.get, evaluator).fold_constants(node).items[0]


def terms_of(node):
    return in_order(analyze(node, Columns(FIELDS.get)).implied())


@pytest.mark.parametrize(
    ("condition", "expected"),
    [
        (f"t > {NOON} - INTERVAL 1 HOUR", [(">", "2026-03-01 11:00:00")]),
        (f"date_trunc('day', {NOON}) <= t", [(">=", "2026-03-01 00:00:00")]),
        ("t < TIMESTAMPTZ '2026-03-01 12:00:00+02'", [("<", "2026-03-01 10:00:00")]),
        (
            f"d BETWEEN {NOON} AND {NOON} + INTERVAL 2 DAY",
            [(">=", "2026-03-02"), ("<=", "2026-03-03")],
        ),
        (f"n > epoch({NOON}) * 1000 - 0.5", [(">", 1772366399999)]),
        ("f < 60 * 60", [("<", 3600)]),
        ("n = 5 / 2", []),
        ("n > random() * 2", []),
        ("n > length(repeat('x', 9))", []),
        ("n > 'x'::INT + 1", []),
        (f"t > {NOON} + INTERVAL 9000 YEAR", []),
        (f"t > ({NOON} + INTERVAL 1 DAY)::TIMESTAMP_NS", []),
    ],
)
def test_terms_of_computed_values(evaluator, condition, expected):
    found = terms_of(folded(evaluator, condition))
    assert [(one.operator, json.loads(one.values_json[0])) for one in found] == expected


@pytest.mark.slow
@pytest.mark.parametrize("column", VALUES)
def test_the_same_rows_match(evaluator, column):
    forms = [form.replace("?", sign) for sign in SIGNS for form in ("{0} ? {1}", "{1} ? {0}")]
    forms.append("{0} BETWEEN {1} AND {1}")
    tests = [form.format(column, value) for value in VALUES[column] for form in forms]
    pairs = (f"({one}) IS DISTINCT FROM ({to_sql(folded(evaluator, one))})" for one in tests)
    rows = f"""SELECT i AS n, i / 2 AS f, {NOON} + to_hours(12 * i) AS t, {NOON}::DATE + i::INT AS d
        FROM range(-6, 7) r(i)"""
    with duckdb.connect() as engine:
        engine.execute("SET TimeZone = 'UTC'")
        sql = f"SELECT {', '.join(f'bool_or({one})' for one in pairs)} FROM ({rows})"
        [differ] = engine.sql(sql).fetchall()
    assert not [one for one, differs in zip(tests, differ, strict=True) if differs]


def test_only_a_few_values_of_a_statement_are_evaluated(evaluator):
    node = folded(evaluator, " AND ".join(f"n > {one} + 1" for one in range(FOLDED_MAX + 5)))
    assert len(terms_of(node)) == FOLDED_MAX


def test_equal_values_are_folded_alike_beyond_the_limit(evaluator):
    key = " AND ".join(f"n > {one} + 1" for one in range(FOLDED_MAX + 5))
    node = folded(evaluator, f"row({key}, {key})")
    first, second = map(to_sql, node.arguments)
    assert first == second


@pytest.mark.slow
@pytest.mark.parametrize(
    ("formats", "bound"),
    [
        (["{0:%Y-%m-%dT%H:%M:%S}Z"], "2020-09-13T11:26:40"),
        (["{0:%Y-%m-%d %H:%M:%S.%f}"], "2020-09-13 11:26:40"),
        (["{0:%Y-%m-%dT%H:%M}+00:00"], "2020-09-13T11:26"),
        (["{1:%Y-%m-%dT%H:%M:%S}-09:00"], "2020-09-12"),
        (["{0:%Y-%m-%d %H:%M:%S}", "{1:%Y-%m-%dT%H:%M:%S}-09:00"], "2020-09-12"),
        (["{0:%Y-%m-%dT%H:%M:%S}Z", "{0:%a, %d %b %Y %H:%M:%S} GMT"], None),
    ],
)
def test_times_in_strings_get_a_range_that_holds_every_match(formats, bound):
    rng = random.Random(len(formats[0]))
    hours = range(-30, 3)
    times = [NOW.replace(second=0) + timedelta(hours=one) for one in hours]
    texts = [rng.choice(formats).format(one, one - timedelta(hours=9)) for one in times]
    cluster = Cluster({"c": [{"ts": one} for one in texts]}, shards=1)
    [leaf] = cluster.leaves.values()
    try:
        cluster.rows("SELECT ts FROM c WHERE ts > now() - INTERVAL 1 HOUR")
        found = [json.loads(one.values_json[0]) for one in leaf.requests[-1].fragment.terms]
        assert found == ([bound] if bound else [])
        for _ in range(volume.cases(24)):
            sign, seconds = (
                rng.choice(list(SIGNS)),
                3600 * -rng.choice(hours) + rng.choice([39, 40, 41]),
            )
            rows = cluster.rows(f"SELECT ts FROM c WHERE ts {sign} now() - to_seconds({seconds})")
            moment = NOW - timedelta(seconds=seconds)
            expected = [
                one for one, at in zip(texts, times, strict=True) if SIGNS[sign](at, moment)
            ]
            assert sorted(one for (one,) in rows) == sorted(expected)
            for term in leaf.requests[-1].fragment.terms:
                limit = json.loads(term.values_json[0])
                assert all(SIGNS[term.operator](one, limit) for one in expected)
    finally:
        cluster.close()
