"""The keys of selective tables narrow the reads of large ones, where that pays.

Model leaves count rows instead of estimating them, as leaves of an older release do.
"""

from collections.abc import Iterator
from datetime import date, datetime

import pyarrow as pa
import pytest
from aggregator_model import Cluster

from aggregator.gather import key_filters, stages
from aggregator.planning import join_order
from aggregator.planning.join_order import Costs
from alder.v1 import leaf_pb2

SHOP = {
    "customers": [{"id": n, "name": f"c{n}"} for n in range(20)],
    "orders": [{"id": n, "customer": n % 20} for n in range(100)],
    "items": [{"o": n // 3, "product": n % 150, "count": 1 + (n == 7) * 9} for n in range(300)],
    "products": [{"id": n, "price": n % 7} for n in range(150)],
    "events": [{"o": n % 100, "step": n // 100, "note": {"text": "x"}} for n in range(400)],
}
HERS = "(select * from orders where customer = 3)"
"""Five orders, with 15 items and 20 events."""


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    made = Cluster(SHOP, shards=1)
    yield made
    made.close()


@pytest.fixture(autouse=True)
def cheap_stages(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(join_order, "NETWORK", Costs(30, 0, 0.5))
    monkeypatch.setattr(stages, "SMALL_ROWS", 30)


def gathered(cluster: Cluster, sql: str) -> dict[str, int]:
    """The rows that leaves sent by collection, after checking the result."""
    table, trailer = cluster.ask(sql)
    assert sorted(map(repr, table.to_pylist())) == sorted(
        map(repr, cluster.ask(sql, "e")[0].to_pylist())
    )
    return {one.collection: one.rows for one in trailer.references}


def test_keys_pass_through_several_joins(cluster: Cluster) -> None:
    sql = (
        "select e.step, p.price from products p join items i on i.product = p.id "
        "join events e on e.o = i.o join orders o on o.id = e.o "
        "join customers c on c.id = o.customer where c.name = 'c3'"
    )
    expected = {"customers": 1, "orders": 5, "items": 15, "events": 20, "products": 15}
    assert gathered(cluster, sql) == expected


@pytest.mark.parametrize(
    ("sql", "events"),
    [
        (f"select id from {HERS} o where exists (from events e where e.o = o.id)", 20),
        (f"select id from {HERS} o where not exists (from events e where e.o = o.id)", 20),
        (f"select step from events e where exists (from {HERS} o where e.o = o.id)", 20),
        (f"select step from events where o in (select id from {HERS})", 20),
        (f"select id from {HERS} where id in (select o from events)", 20),
        (f"select id from {HERS} where id not in (select o from events)", 400),
        (f"select (select max(step) from events e where e.o = o.id) from {HERS} o", 20),
        ("select step from events where o = (select id from orders where id = 3)", 4),
        (f"select step from {HERS} o left join events e on e.o = o.id", 20),
        (f"select step from events e left join {HERS} o on e.o = o.id", 400),
        (
            f"select 1 from {HERS} o, events e where e.o = id and step = 1 or e.o = id and id = 3",
            20,
        ),
        (f"select n from {HERS} join (select o, count(*) n from events group by o) on o = id", 5),
        (
            "with g as (select o, max(step) n from events group by o) "
            f"select n from {HERS} left join g on o = id",
            5,
        ),
        (
            f"select n from {HERS} join "
            "(select o, rank() over (partition by o order by step) n from events) on o = id",
            20,
        ),
        (
            f"select n from {HERS} join "
            "(select o, rank() over (order by step) n from events) on o = id",
            400,
        ),
        (f"select o from {HERS} join (from events order by step, o limit 300) on o = id", 300),
        (
            f"select o from {HERS} join (select o from events union all select o from items) "
            "on o = id",
            20,
        ),
        ("select step from events join (from orders order by id desc limit 2) on o = id", 8),
        (
            "select step from events where o in "
            "(select o from items group by o having sum(count) > 9)",
            4,
        ),
        (
            "select step, n from events join (select o, avg(count) + 1 n from items group by o "
            "order by n desc, o limit 2) using (o)",
            8,
        ),
    ],
)
def test_a_subquery_narrows_and_is_narrowed(cluster: Cluster, sql: str, events: int) -> None:
    assert gathered(cluster, sql)["events"] == events


def test_equalities_are_transitive(cluster: Cluster) -> None:
    sql = f"select 1 from {HERS} o join items i on i.o = o.id left join events e on e.o = i.o"
    lines = [line for (line,) in cluster.rows(f"explain analyze {sql}")]
    assert any("5 values of id in orders are sent as a filter on o of events" in s for s in lines)


@pytest.mark.parametrize("condition", ["true", "o.customer < 18", "o.id % 10 <> 0"])
def test_keys_that_filter_little_are_not_sent(cluster: Cluster, condition: str) -> None:
    sql = f"select step from events e join orders o on e.o = o.id where {condition}"
    assert [one.input_bytes for one in cluster.ask(sql)[1].references] == [0, 0]


def test_small_tables_are_read_in_one_stage(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(join_order, "NETWORK", Costs(400, 0, 0.5))
    requests = cluster.leaves["events-leaf-0"].requests
    requests.clear()
    cluster.ask(f"select step from events join {HERS} on o = id")
    assert [bool(one.fragment.key_filters) for one in requests] == [False]


def test_an_estimate_is_used_again(cluster: Cluster) -> None:
    sql = f"select step from events join {HERS} on o = id where step < 3"
    requests = cluster.leaves["events-leaf-0"].requests
    requests.clear()
    cluster.ask(sql), cluster.ask(sql)
    assert [one.fragment.HasField("estimate") for one in requests] == [True, False, False]


def test_exists_reads_only_the_columns_of_its_conditions(cluster: Cluster) -> None:
    cluster.ask("select exists (select * from events e join orders o on o.id = e.o where step = 1)")
    read = cluster.leaves["events-leaf-0"].requests[-1].fragment
    assert {column.path for column in read.columns} == {"o", "step"}


@pytest.mark.parametrize(
    ("sql_type", "keys", "ends"),
    [
        ("BIGINT", pa.array(range(2000, -1, -1)), ["0", "2000"]),
        ("DATE", pa.array([date(2025, 3, 1), date(2024, 1, 2)]), ['"2024-01-02"', '"2025-03-01"']),
        (
            "TIMESTAMP",
            pa.array([datetime(2025, 3, 1, 4, 5, 6, 7), datetime(2025, 3, 1)]),
            ['"2025-03-01 00:00:00"', '"2025-03-01 04:05:06.000007"'],
        ),
        ("TIMESTAMP", pa.array([0, (1 << 63) - 1], pa.timestamp("us")), []),
    ],
)
def test_keys_give_a_range_for_zone_maps(sql_type: str, keys: pa.Array, ends: list[str]) -> None:
    fragment = leaf_pb2.Fragment(columns=[{"name": "c", "path": "p", "sql_type": sql_type}])
    key_filters.add_filter(fragment, "c", key_filters.common([keys]))
    assert [(one.operator, *one.values_json) for one in fragment.terms] == [
        *zip((">=", "<="), ends, strict=False)
    ]
