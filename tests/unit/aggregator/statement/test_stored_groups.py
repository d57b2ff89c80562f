"""The fields of a stored group follow from its view's text, so they must never change."""

import pytest

from aggregator.statement.totals import Groups
from alder_common.syntax import tree
from alder_common.syntax.parsing import parse_statement

STORED = {
    "SELECT day, customer, sum(units) AS units, count(*) FROM t GROUP BY ALL": (
        "day, customer, sum(units) AS units, count(*) AS column_4"
    ),
    "SELECT max(ms) AS top, avg(ms) AS mean, b, a FROM t GROUP BY a, 3 HAVING min(ms) > 0": (
        "a, b, max(ms) AS top, sum(ms) AS column_4, count(ms) AS column_5, min(ms) AS column_6"
    ),
    "SELECT count(DISTINCT who) FILTER (ok), count(DISTINCT plan.name), min(DISTINCT x) FROM t": (
        "CASE WHEN ok THEN who END AS column_1, plan.name, min(x) AS column_3"
    ),
    'SELECT a AS "Key", b AS column_1, c AS last_event_time, d, sum(d) FROM t GROUP BY ALL': (
        "a AS column_1, b AS column_2, c AS column_3, d, sum(d) AS column_5"
    ),
    "SELECT upper(a) AS loud, sum(n) + sum(n) AS twice, count_if(ok) AS n FROM t GROUP BY loud": (
        "upper(a) AS loud, sum(n) AS column_2, count_if(ok) AS n"
    ),
    "SELECT a, b, sum(n) AS a FROM t GROUP BY ROLLUP (t.a, b)": "t.a, b, sum(n) AS column_3",
}


@pytest.mark.parametrize(("view", "fields"), STORED.items())
def test_the_fields_of_a_stored_group(view, fields):
    groups = Groups.of(parse_statement(view).node)
    expected = parse_statement(f"SELECT {fields}").node.items
    assert groups.columns == [item.alias or tree.last_name(item) for item in expected]
    parts = *groups.keys, *groups.states
    assert [*map(tree.identity, parts)] == [*map(tree.identity, expected)]
