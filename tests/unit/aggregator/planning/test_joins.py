"""All join strategies return the same rows, and leaves send only the rows that are needed."""

import random
from collections.abc import Iterator, Mapping
from decimal import Decimal

import pytest
from aggregator_model import Cluster

from aggregator.planning.join_order import Costs
from aggregator.planning.join_strategy import SMALL_ROWS, JoinLimits, Size, may_broadcast
from aggregator.service import AggregatorSettings
from alder.errors import AlderError, Reason

STRATEGIES = ("gather", "reduce", "broadcast", "colocated", "preaggregate", "")

ROWS = """
select o.n, p.name from o join p on o.who = p.id
select o.n, p.name from o, p where o.who = p.id and p.id < 5
select o.n, p.name from o left join p on o.who = p.id
select o.n, p.name from o right join p on o.who = p.id
select o.n, p.name from o full join p on o.who = p.id
select o.n from o semi join p on o.who = p.id
select o.n from o anti join p on o.who = p.id and p.id > 3
select p.name from p anti join o on o.who = p.id
select p.name from p semi join o on o.who = p.id where p.name <> 'p2'
select o.n, p.name from o join p on o.who = p.id and o.word = p.name
select o.n, p.name from o join p on o.who = p.id or o.n = 3
select o.n, p.name from o join p on o.who = p.id where p.name like 'p1%'
select o.n, p.name, q.t from o join p on o.who = p.id join q on q.word = o.word where q.t > 2
select o.n, q.t from o left join q on o.word = q.word and q.t > 3 join p on p.id = o.who
select o.n, q.t from p left join o on o.who = p.id left join q on q.word = o.word
select o.n, p.name from (select * from o where n < 50) o join p on o.who = p.id
select n from o where who in (select id from p where name > 'p3')
select n from o where who not in (select id from p where name > 'p3' and id is not null)
select n from o where exists (select 1 from p where p.id = o.who and p.name > 'p2')
select n from o where not exists (select 1 from p where p.id = o.who)
select name from p where exists (select 1 from o where o.who = p.id and o.n > 30)
select name, (select max(n) from o where o.who = p.id) from p
select name, (select n from o where o.who = p.id order by n desc limit 1) from p
select name from p where id in (select who from o where o.word = p.name)
select a.n, b.n from o a join o b on a.n = b.who where a.n < 9
select o.n, p.name from o join p on o.f = p.id
select o.n, p.name from o join p on o.who = p.half
select o.n, p.name from o join p on o.mixed = p.mixed
select o.n, p.name from o join p on o.day = p.day
select o.n, p.name from o join p using (word)
select o.n, p.name from o natural join p
with t as (select o.n, p.name from o join p on o.who = p.id) select * from t x join t y on x.n = y.n
select o.n from o join p on o.who = p.id union all select p.id from p join q on q.word = p.word
select o.n, u.* from o join p on o.who = p.id, unnest([p.id, 1]) u
select o.n, l.name from o, lateral (select name from p where p.id = o.who) l
select o.n, p.half from o asof join p on o.who = p.id and o.n >= p.half
select distinct p.name from o join p on o.who = p.id
select o.n, p.name from o join p on o.who = p.id order by o.n desc, 2 limit 5
select p.name, row_number() over (partition by p.name order by o.n) from o join p on o.who = p.id
""".strip().splitlines()

AGGREGATES = """
select count(*) from o join p on o.who = p.id
select p.name, count(*), sum(o.n), avg(o.n), min(o.word) from o join p on o.who = p.id group by all
select p.name, sum(o.n * p.id) s from o, p where o.who = p.id and p.id > 2 group by 1 order by s, 1
select p.name, count(o.n) from p left join o on o.who = p.id group by p.name
select p.name, count(*) from o left join p on o.who = p.id group by p.name
select p.name, count(*) from o right join p on o.who = p.id group by p.name
select p.name, count(*) from o full join p on o.who = p.id group by p.name
select o.word, count(*) from o semi join p on o.who = p.id group by 1
select o.word, count(*) from o anti join p on o.who = p.id group by 1
select p.name, q.t, count(*) from o join p on o.who = p.id join q on q.word = o.word group by 1, 2
select count(*), sum(p.id) from o join p on o.n > p.id * 10
select count(*) from o cross join p
select count(*) from o join p using (word)
select count(distinct p.name), count(distinct o.word) d from o join p on o.who = p.id
select p.name, count(distinct o.word) from o join p on o.who = p.id group by 1 having count(*) > 2
select p.name || o.word as k, max(o.f) from o join p on o.who = p.id group by k order by k limit 4
select a.word, count(*) from o a join o b on a.n = b.who group by a.word
select p.name, sum(o.n) from o join p using (word) group by p.name
select stddev(o.n), median(o.n) from o join p on o.who = p.id where o.word > 'w1' or p.id = 1
select p.name, count(*) from o join p on o.who = p.id where o.n in (select t from q) group by 1
select sum(c) from (select p.name, count(*) c from o join p on o.who = p.id group by 1) t
select p.mixed, count(*) from o join p on o.who = p.id group by 1
""".strip().splitlines()


def documents() -> dict[str, list[dict[str, object]]]:
    rng = random.Random(3)

    def some(value: object) -> object:
        return None if rng.random() < 0.1 else value

    big = [
        {
            "n": n,
            "who": some(rng.randrange(30)),
            "word": some(f"w{rng.randrange(9)}"),
            "f": some(float(rng.randrange(20))),
            "mixed": some(rng.choice([n % 5, f"s{n % 5}"])),
            "day": some(f"2024-01-{rng.randrange(1, 28):02d}"),
        }
        for n in range(240)
    ]
    people = [
        {
            "id": some(n % 11),
            "name": some(f"p{n % 7}"),
            "word": some(f"w{n}"),
            "half": n / 2,
            "mixed": some(rng.choice([n % 5, f"s{n % 5}"])),
            "day": some(f"2024-01-{rng.randrange(1, 28):02d}"),
        }
        for n in range(14)
    ]
    words = [{"word": some(f"w{n % 6}"), "t": n} for n in range(8)]
    return {"o": big, "p": people, "q": words}


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    made = Cluster(documents(), shards=3)
    yield made
    made.close()


def comparable(rows: list[tuple[object, ...]]) -> list[str]:
    plain = [
        tuple(round(float(v), 9) if isinstance(v, (float, Decimal)) else v for v in row)
        for row in rows
    ]
    return sorted(map(repr, plain))


@pytest.mark.slow
@pytest.mark.parametrize("sql", ROWS + AGGREGATES)
def test_every_strategy_returns_the_same_rows(cluster: Cluster, sql: str) -> None:
    expected = comparable(cluster.rows(sql, "e"))
    for strategy in STRATEGIES:
        assert comparable(cluster.rows(sql, join_strategy=strategy)) == expected, strategy


def sent(cluster: Cluster, sql: str, strategy: str) -> dict[str, tuple[int, int]]:
    """Returns the rows received from leaves and the bytes sent to them, by collection."""
    _, trailer = cluster.ask(sql, join_strategy=strategy)
    return {one.collection: (one.rows, one.input_bytes) for one in trailer.references}


def test_only_rows_with_a_match_are_sent(cluster: Cluster) -> None:
    sql = "select o.n, p.name from o join p on o.who = p.id where p.name = 'p1'"
    whole, reduced = sent(cluster, sql, "gather"), sent(cluster, sql, "reduce")
    assert reduced["o"][0] * 4 < whole["o"][0]
    assert reduced["o"][1] > 0 == whole["o"][1]
    assert reduced["p"] == whole["p"]


@pytest.mark.parametrize(
    "sql",
    [
        "select o.n, p.name from o left join p on o.who = p.id and p.name = 'p1'",
        "select o.n, p.name from o full join p on o.who = p.id",
        "select o.n, p.name from o positional join p where o.who = p.id",
        "select o.n from o anti join p on o.who = p.id and p.name = 'p1'",
        "select n from o where who not in (select id from p where id < 2)",
        "select o.n, p.name from o join p on o.who = p.half",
        "select o.n, p.name from o join p on o.who = p.id or p.name = 'p1'",
    ],
)
def test_a_preserved_side_of_a_join_is_not_reduced(cluster: Cluster, sql: str) -> None:
    assert sent(cluster, sql, "reduce")["o"] == sent(cluster, sql, "gather")["o"]


def test_a_few_join_keys_become_index_terms(cluster: Cluster) -> None:
    sql = "select o.n from o join p on o.who = p.id where p.name = 'p1'"
    leaves = [leaf for leaf in cluster.leaves.values() if leaf.collection == "o"]
    for leaf in leaves:
        leaf.requests.clear()
    cluster.ask(sql, join_strategy="reduce")
    read = leaves[0].requests[-1]
    assert [(term.path, term.operator) for term in read.fragment.terms] == [("who", "in")]
    assert not read.fragment.terms_exact


def test_explain_shows_the_counts_and_the_chosen_strategy(cluster: Cluster) -> None:
    sql = "select o.n from o join p on o.who = p.id where p.name = 'p1'"
    told = "\n".join(str(row[0]) for row in cluster.rows(f"explain {sql}"))
    assert "reduce o to rows whose who is a id of p" in told
    told = "\n".join(
        str(row[0]) for row in cluster.rows(f"explain analyze {sql}", join_strategy="reduce")
    )
    people = sent(cluster, sql, "gather")["p"][0]
    assert f"estimated rows that meet the conditions: 240 of o, {people} of p" in told
    assert f"reduce: {people} values of id in p are sent as a filter on who of o" in told
    assert "sent to the leaves: " in told


BROADCAST = [
    "select p.name, count(*), avg(o.n) from o join p on o.who = p.id group by p.name",
    "select p.name, count(o.n) from o left join p on o.who = p.id where o.n > 3 group by p.name",
    "select p.name k, sum(o.n) s from o, p where o.n > p.id * 10 group by k order by s, k limit 3",
    "select count(*) from o cross join p",
    "select count(*) from o join p using (word)",
    "select o.word, count(*) from o anti join p on o.who = p.id group by 1",
]


@pytest.mark.slow
@pytest.mark.parametrize("sql", BROADCAST)
def test_leaves_send_groups_when_the_small_side_is_broadcast(cluster: Cluster, sql: str) -> None:
    whole, joined = sent(cluster, sql, "gather"), sent(cluster, sql, "broadcast")
    assert joined["o"][0] < whole["o"][0] / 2
    assert joined["o"][1] > 0
    assert joined["p"] == whole["p"]
    _, trailer = cluster.ask(sql, join_strategy="broadcast")
    assert trailer.plan_class == "a"


@pytest.mark.parametrize(
    "sql",
    [
        "select p.name, count(*) from o full join p on o.who = p.id group by 1",
        "select p.name, count(*) from o positional join p group by 1",
        "select count(*) from o join p on o.who = p.id where o.n in (select t from q)",
        "select p.name, count(*), random() from o join p on o.who = p.id group by 1",
    ],
)
def test_a_join_that_cannot_be_split_by_one_side_is_gathered(cluster: Cluster, sql: str) -> None:
    _, trailer = cluster.ask(sql, join_strategy="broadcast")
    assert trailer.plan_class == "e"


def test_a_small_preserved_side_is_not_broadcast(cluster: Cluster) -> None:
    sql = "select p.name, count(o.n) from p left join o on o.who = p.id group by p.name"
    told = "\n".join(str(row[0]) for row in cluster.rows(f"explain {sql}"))
    assert "broadcast the others to the leaves of p" in told
    assert "broadcast the others to the leaves of o" not in told


def test_a_table_that_turns_out_too_large_is_not_broadcast() -> None:
    wide = [{"id": n, "name": str(n) * 1000} for n in range(10)]
    rows = [{"who": n % 10, "n": n} for n in range(100)]
    limits = JoinLimits(broadcast_bytes_max=4000)
    made = Cluster(
        {"o": rows, "p": wide}, settings=AggregatorSettings(catalog_wait_s=0.0, joins=limits)
    )
    sql = "select p.name, sum(o.n) from o join p on o.who = p.id group by p.name"
    _, trailer = made.ask(sql, join_strategy="broadcast")
    assert trailer.plan_class == "e"
    told = "\n".join(
        str(row[0]) for row in made.rows(f"explain analyze {sql}", join_strategy="broadcast")
    )
    assert "no broadcast: " in told
    assert comparable(made.rows(sql, join_strategy="broadcast")) == comparable(made.rows(sql, "e"))
    made.close()


def test_an_unknown_strategy_is_refused(cluster: Cluster) -> None:
    with pytest.raises(AlderError) as caught:
        cluster.rows("select 1 from o", join_strategy="guess")
    assert caught.value.reason is Reason.INVALID_ARGUMENT


def sizes(**rows: int) -> Mapping[str, Size]:
    return {table: Size(count, 8) for table, count in rows.items()}


def test_row_counts_choose_the_strategy() -> None:
    limits = JoinLimits(keys_max=10_000, broadcast_rows_max=1000, broadcast_bytes_max=8000)
    many = SMALL_ROWS * 100

    def broadcast(small: int, big: int, forced: str = "") -> bool:
        return may_broadcast("big", ["small"], sizes(small=small, big=big), limits, forced)

    assert broadcast(1000, many)
    assert not broadcast(1001, many)
    assert not broadcast(1001, many, "broadcast")
    assert not broadcast(10, SMALL_ROWS)
    assert broadcast(10, 1, "broadcast")
    assert not broadcast(10, many, "reduce")


def test_keys_replace_a_broadcast_unless_they_have_more_rows_than_expected(monkeypatch):
    monkeypatch.setattr("aggregator.gather.stages.SMALL_ROWS", 40)
    monkeypatch.setattr("aggregator.planning.join_strategy.SMALL_ROWS", 40)
    monkeypatch.setattr("aggregator.planning.join_order.NETWORK", Costs(30, 0, 0.5))
    orders = [{"who": n if n < 100 else 0} for n in range(1000)]
    made = Cluster({"o": orders, "p": [{"id": n, "name": f"p{n}"} for n in range(100)]}, shards=4)
    try:
        for name, rows in [("p7", 1), ("p0", 901)]:
            sql = f"select count(*) from o join p on who = id where name = '{name}'"
            assert made.rows(sql) == [(rows,)]
            assert ("broadcast: " in str(made.rows(f"explain analyze {sql}"))) == (rows > 120)
    finally:
        made.close()
