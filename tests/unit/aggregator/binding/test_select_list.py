"""`*` with EXCLUDE, REPLACE and RENAME over joins with USING gives DuckDB's columns."""

import pytest
from aggregator_model import Cluster
from aggregator_truth import PEOPLE, expected, same

OTHER = "(select id + 3 as id, name, n as m from pe)"
SOURCES = [
    *(f"pe a {kind} join {OTHER} b using (id)" for kind in ("", "left", "right", "full", "asof")),
    f"pe a natural full join {OTHER} b",
    f"pe a full join {OTHER} b using (id) full join (select boss as id from pe) c using (id)",
    f"(select boss as id from pe) c left join (pe a right join {OTHER} b using (id)) using (id)",
]
STARS = [
    "* exclude (id)",
    "* exclude (a.id)",
    "* exclude (b.id)",
    "* exclude (a.id, b.id)",
    "* exclude (b.id, a.name)",
    "* exclude (a.id) rename (b.id as other)",
    "* rename (b.id as other)",
    "* replace (a.n + 1 as name)",
    "b.* exclude (b.id)",
    "columns(* exclude (a.id))",
]


@pytest.fixture(scope="module")
def cluster():
    made = Cluster({"pe": PEOPLE})
    yield made
    made.close()


@pytest.mark.slow
@pytest.mark.parametrize("source", SOURCES)
@pytest.mark.parametrize("star", STARS)
def test_the_columns_match_duckdb(cluster, direct, star, source):
    sql = f"select {star} from {source}"
    names, wanted = expected(direct, sql)
    for plan_class in ("", "e"):
        table, _ = cluster.ask(sql, plan_class)
        got = list(zip(*[column.to_pylist() for column in table.columns], strict=True))
        assert table.column_names == names
        assert same(got, wanted, False), (got, wanted)


def test_a_view_keeps_a_column_of_using_that_is_excluded_for_a_later_table(cluster):
    sql = f"select * exclude (b.id, a.name) from pe a join {OTHER} b using (id)"
    cluster.rows(f"create view v as {sql}")
    assert cluster.rows("select id from v order by id") == [(4,), (5,), (6,), (7,)]
