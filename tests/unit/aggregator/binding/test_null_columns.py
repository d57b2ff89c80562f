"""A collection without events has every column that a statement names, and no rows."""

from collections.abc import Iterator

import pytest
from aggregator_model import Cluster

from alder.errors import AlderError, Reason

PEOPLE = [{"name": "ann", "age": 30}, {"name": "bob", "age": 40}]
ANSWERS = {
    "select carrier, count(*) from no group by 1": [],
    "select count(*) from no where dest = 'ZRH'": [(0,)],
    "select sum(x), count(y), max(a.b.c), count(*) from no n": [(None, 0, None, 0)],
    "select e.a.b, l[1].x, count(distinct z) from no e group by all": [],
    "select date_trunc('day', t) as d, sum(v) from no group by 1 order by 1": [],
    "select hour(t), extract(year from t), t - interval 1 day, t + interval '2 hours' from no": [],
    "select * from no where t > now() - interval 1 day order by t desc limit 5": [],
    "select n + 1 as m, m * 2 from no": [],
    "select * exclude (secret) replace (x + 1 as x) from no": [],
    "select a, b, other from no t(a, b)": [],
    "select o.*, unnest(o) from no": [],
    "select k from no where match(text, 'hello') order by score() desc": [],
    "select unnest(tags), lower(x), x || 'a', x::int from no": [],
    "select distinct on (k) k, v from no order by k, v": [],
    "select rank() over (partition by a order by b) from no": [],
    "select x from (select x from no)": [],
    "with t as (select x, count(*) as c from no group by x) select max(c) from t": [(None,)],
    "select name from pe join no on no.k = pe.name": [],
    "select name from pe join no using (name)": [],
    "select name, v from pe left join no using (name) order by 1": [("ann", None), ("bob", None)],
    "select name, v from pe natural left join no order by 1": [("ann", None), ("bob", None)],
    "select name, (select max(v) from no where k = name) from pe order by 1": [
        ("ann", None),
        ("bob", None),
    ],
    "select name from pe where not exists (select 1 from no where k = pe.age) order by 1": [
        ("ann",),
        ("bob",),
    ],
    "select count(*) from pe where age in (select age from no)": [(0,)],
    "select x from no union all select age from pe order by 1": [(30,), (40,)],
}


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    made = Cluster({"no": [], "pe": PEOPLE}, shards=2)
    yield made
    made.close()


@pytest.mark.slow
@pytest.mark.parametrize("sql", ANSWERS)
def test_any_name_is_a_column_without_rows(cluster: Cluster, sql: str) -> None:
    for plan_class in ("", "e"):
        assert cluster.rows(sql, plan_class) == ANSWERS[sql]


def test_a_field_that_was_only_null_is_a_column() -> None:
    documents = [{"i": 1, "note": None, "o": {"x": None}}, {"i": 2}]
    cluster = Cluster({"c": documents}, shards=2)
    for plan_class in ("", "e"):
        assert cluster.rows("select * from c order by i", plan_class) == [
            (1, None, '{"x":null}'),
            (2, None, None),
        ]
        sql = "select coalesce(note, 'none'), o.x, note.member, count(*) from c group by all"
        assert cluster.rows(sql, plan_class) == [("none", None, None, 2)]
        assert cluster.rows("select count(*) from c where note is null", plan_class) == [(2,)]
        with pytest.raises(AlderError, match="did you mean note"):
            cluster.rows("select nte from c", plan_class)
    cluster.close()


def test_a_wrong_name_of_another_collection_stays_an_error(cluster: Cluster) -> None:
    with pytest.raises(AlderError, match=r"no column pe\.nme in pe; did you mean name") as caught:
        cluster.rows("select pe.nme from pe join no on no.k = pe.name")
    assert caught.value.reason is Reason.UNKNOWN_COLUMN
