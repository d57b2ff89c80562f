"""Flat rows and terms on members give the results of the plan class gather, with less work."""

import random

import pytest
from asked_shard import calls_of
from listening_server import listening
from reference import same_rows
from scanned_tables import counting, lowered_limits
from waiting import eventually

from aggregator.execution.run_plan import PlanRunner
from aggregator.planning.planner import Planner
from alder.v1 import leaf_pb2
from alder_common.catalog.members import shown
from alder_server.serve.standalone import StandaloneSettings
from leaf.settings import LeafSettings

SEALED, TAIL = 3000, 100
ITEMS = "carts, unnest(items) t(i)"
PARTS = f"{ITEMS}, unnest(i.parts) u(p)"
ANY = "FROM unnest(items) t(i) WHERE"


def cart(number):
    chance = random.Random(number)

    def item():
        made = {
            "sku": f"s{chance.randrange(500)}",
            "qty": chance.randrange(5),
            "price": chance.choice([chance.randrange(300), 0.5, 9.5]),
            "odd": chance.choice([1, "1", "x", True, {"a": 1}]),
            "size": {"w": chance.randrange(3)},
            "parts": [{"k": f"k{chance.randrange(600)}"} for _ in range(chance.randrange(3))],
        }
        made = {key: value for key, value in made.items() if chance.random() < 0.9}
        return made if chance.random() < 0.95 else None

    items = [item() for _ in range(chance.randrange(5))]
    shop = chance.choice(["a", "b", None])
    return {
        "id": number,
        "shop": shop,
        "note": f"n{number}",
        "items": items if number % 9 else None,
    }


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    settings = StandaloneSettings(LeafSettings(seal_rows=SEALED, seal_age_s=3600.0))
    root = tmp_path_factory.mktemp("lists")
    with (
        lowered_limits(),
        listening(root, postgres=False, http=False, settings=settings) as running,
        running.connect() as connection,
    ):
        for name in ("carts", "products"):
            connection.create_collection(name, shards=1, log_partitions=1)
        connection.append("products", [{"sku": f"s{n}", "kind": n % 50} for n in range(400)])
        connection.append("carts", [cart(number) for number in range(SEALED)])
        eventually(lambda: connection.status().shards("carts")[0].segments, "sealing")
        connection.append("carts", [cart(SEALED + number) for number in range(TAIL)])
        count = "SELECT count(*) FROM carts, products"
        eventually(lambda: connection.execute(count).fetchone() == (400 * (SEALED + TAIL),), "rows")
        yield connection


@pytest.fixture
def checked(server, monkeypatch):
    """Compares a statement, also as a remote leaf runs it, with gather without indexes."""

    def run(sql, settings=""):
        with monkeypatch.context() as patch:
            patch.setattr("leaf.query.prepared.conditions", lambda *_: ())
            expected = server.execute(f"RESET ALL; SET plan_class = gather; {sql}").fetchall()
        assert expected
        sql = f"RESET ALL; {settings} {sql}"
        with counting() as work:
            assert same_rows(server.execute(sql).fetchall(), expected, ordered=False)
        attempt = PlanRunner._attempt
        monkeypatch.setattr(PlanRunner, "_attempt", lambda *given, **_: attempt(*given[:3], False))
        assert same_rows(server.execute(sql).fetchall(), expected, ordered=False)
        return work

    return run


def explained(server, sql):
    return "\n".join(row[0] for row in server.execute(f"RESET ALL; EXPLAIN {sql}").fetchall())


@pytest.mark.parametrize(
    "sql",
    [
        f"SELECT count(*) FROM {ITEMS}",
        f"SELECT count(*) FROM {ITEMS} WHERE _id IN ('log/0/0', 'log/0/9', 'log/0/3001')",
        f"SELECT count(*) FROM {ITEMS} WHERE i.sku IS NULL",
        f"SELECT count(i), count(i.odd) FROM {ITEMS} WHERE i.size IS NOT NULL",
        f"SELECT shop, sum(i.qty * i.price), count(DISTINCT _id) FROM {ITEMS} GROUP BY shop",
        f"SELECT i.size.w, max(note), sum(len(i.parts)) FROM {ITEMS} WHERE i.qty > 1 GROUP BY 1",
        f"SELECT i.sku, count(p.k), min(id) FROM {PARTS} WHERE shop = 'a' GROUP BY ALL",
        "SELECT n, sum(i.qty) FROM carts, unnest(items) WITH ORDINALITY t(i, n) GROUP BY n",
        "SELECT count(*) FROM carts JOIN LATERAL unnest(items) t(i) ON i.qty > id % 5",
        "SELECT sum(i.qty), max(id) FROM (SELECT id, unnest(items) i FROM carts) WHERE i.price > 9",
        "SELECT max(p.k) FROM (SELECT unnest(i.parts) p FROM (SELECT unnest(items) i FROM carts))",
        "SELECT sum(qty) FROM (SELECT unnest(items, recursive := true) FROM carts)",
        "SELECT sum(i.qty) FROM (FROM carts WHERE id > 9) c CROSS JOIN unnest(c.items) t(i)",
        f"SELECT count(*) FROM carts WHERE NOT EXISTS ({ANY} i.sku = 's7' OR i.qty = id)",
        f"SELECT count(*) FILTER (EXISTS ({ANY} i.qty = 1)) FROM carts",
    ],
)
def test_aggregates_run_on_the_leaves(server, checked, sql):
    checked(sql)
    assert "class partials" in explained(server, sql)


@pytest.mark.parametrize(
    "sql",
    [
        f"SELECT id, i.price FROM {ITEMS} ORDER BY i.price DESC, id LIMIT 5",
        f"SELECT id FROM {ITEMS} ORDER BY id LIMIT 1",
        f"SELECT count(*) FROM (SELECT id FROM {ITEMS} LIMIT 1)",
        f"SELECT count(*) FROM (SELECT id FROM {ITEMS} WHERE i.sku = 's7' LIMIT 3)",
        f"SELECT _id, note, i, i.* FROM {ITEMS} WHERE id IN (4, 5, 3050)",
        f"SELECT id FROM {ITEMS} WHERE i.odd = 1 AND id < 50",
        f"SELECT kind, sum(i.qty) FROM {ITEMS} LEFT JOIN products p ON p.sku = i.sku GROUP BY 1",
        "SELECT DISTINCT unnest(items).qty FROM carts",
    ],
)
def test_flat_rows(server, checked, sql):
    checked(sql)
    assert "one for each element of items" in explained(server, sql)


@pytest.mark.parametrize(
    "sql",
    [
        f"SELECT sum(len(items) * i.qty) FROM {ITEMS}",
        f"SELECT count(*) FROM {ITEMS}, unnest(items) u(j) WHERE i.sku = 's7' AND j.qty = 2",
        "SELECT count(*) FROM carts LEFT JOIN unnest(items) t(i) ON true WHERE i.sku IS NULL",
        "SELECT count(*) FROM products LEFT JOIN carts ON id = kind, unnest(items) t(i)",
        "SELECT unnest(items).qty, unnest([1, 2]) FROM carts WHERE id < 9",
        "SELECT unnest(items).qty, count(*) OVER () FROM carts WHERE id < 9",
        "SELECT count(*) FROM carts WHERE 's7' NOT IN (SELECT i.sku FROM unnest(items) t(i))",
        "SELECT count(*) FROM carts WHERE items[1].sku IS NULL",
        "SELECT count(*) FROM carts WHERE len(list_filter(items, lambda i: i.sku = 's7')) = 0",
        f"SELECT count(*) FROM carts WHERE EXISTS (SELECT count(*) {ANY} i.sku = 's7')",
    ],
)
def test_lists_that_stay_lists(server, checked, sql):
    checked(sql)
    assert "for each element" not in explained(server, sql)


RARE = [
    f"{ITEMS} WHERE i.sku = 's7'",
    f"{ITEMS} WHERE i.sku = 's7' AND i.qty > 1",
    f"{PARTS} WHERE p.k IN ('k7', 'k8')",
    f"carts WHERE EXISTS ({ANY} i.sku = 's7')",
    "carts WHERE EXISTS (FROM unnest(items) t(i), unnest(i.parts) u(p) WHERE p.k = 'k7')",
    "carts WHERE len(list_filter(items, lambda i: i.sku = 's7')) > 0",
    "carts WHERE list_contains(list_transform(items, lambda i: i.sku), 's7')",
    "carts WHERE 's7' IN (SELECT i.sku FROM unnest(items) t(i))",
    "carts WHERE len([i FOR i IN items IF i.sku = 's7']) >= 1",
    "carts WHERE list_filter(items, lambda i: i.sku = 's7') <> []",
]
CHECKED_BY_SQL = [
    f"carts WHERE EXISTS ({ANY} i.sku = 's7' AND i.qty > 1)",
    f"carts WHERE EXISTS ({ANY} i.price = 17)",
    f"{ITEMS} WHERE i.price = 17",
    f"{PARTS} WHERE p.k = 'k7' AND len(items) > 1",
    f"{ITEMS} WHERE EXISTS (FROM unnest(i.parts) u(p) WHERE p.k = 'k7')",
    "carts WHERE items[1].sku = 's7'",
    "carts WHERE len(list_filter(items[2:], lambda i: i.sku = 's7')) > 0",
    "carts WHERE list_filter(items, lambda i: i.sku = 's7')[1].qty > 0",
]


@pytest.mark.parametrize("source", RARE + CHECKED_BY_SQL)
def test_indexes_find_a_rare_member_with_a_cached_plan(server, checked, source, monkeypatch):
    sql = f"SELECT id, note FROM {source}"
    [scan] = checked(sql).scans
    assert scan.rows_candidate < SEALED / 50
    assert any("(items[]." in path for path in scan.access_paths)
    assert (scan.engine == leaf_pb2.FRAGMENT_ENGINE_DIRECT) == (source in RARE)
    other = sql.replace("7", "9")
    expected = server.execute(f"SET plan_class = gather; {other}").fetchall()
    plans = calls_of(monkeypatch, Planner, "plan")
    assert same_rows(server.execute(f"RESET ALL; {other}").fetchall(), expected, ordered=False)
    assert not plans


@pytest.mark.parametrize("strategy", ["broadcast", "colocated"])
def test_join_keys_narrow_flat_rows(checked, strategy):
    sql = f"SELECT sum(i.qty) FROM {ITEMS} JOIN products p ON p.sku = i.sku WHERE kind = 7"
    work = checked(sql, f"SET join_strategy = {strategy};")
    assert strategy == "colocated" or max(one.rows_candidate for one in work.scans) < SEALED / 5


def test_only_the_first_documents_with_a_match_are_read(checked):
    work = checked(f"FROM carts WHERE EXISTS ({ANY} i.qty * 2 = 4) ORDER BY id DESC LIMIT 3")
    assert [scan.rows_scanned for scan in work.scans] == [3]


def test_in_and_comprehensions_give_what_python_gives(server):
    items = [one or {} for number in range(30) for one in cart(number)["items"] or ()]
    expected = sorted(one.get("qty", 9) for one in items if one.get("price") == 0.5)
    source = "FROM carts WHERE id < 30"
    chosen = "[coalesce(i.qty::INT, 9) FOR i IN items IF i.price = 0.5]"
    found = server.execute(f"RESET ALL; SELECT list_sort(flatten(list({chosen}))) {source}")
    assert found.fetchall() == [(expected,)]
    among = f"SELECT i.qty AS q FROM {ITEMS} WHERE id < 30 AND i.price = 0.5 AND q > 1"
    found = server.execute(f"FROM range(5) WHERE range IN ({among}) ORDER BY 1")
    assert found.fetchall() == [(one,) for one in range(2, 5) if one in expected]


def test_only_the_members_in_use_are_read(checked):
    work = checked(f"SELECT sum(i.size.w) FROM {ITEMS}")
    assert set(map(shown, work.values)) == {"items[].size.w"}


@pytest.mark.parametrize(
    "sql",
    [
        f"SELECT id, i.sku::VARCHAR FROM {ITEMS}",
        "SELECT id, unnest(items).sku::VARCHAR FROM carts",
        "SELECT id, items[1].sku::VARCHAR FROM carts WHERE len(items) > 1",
    ],
)
def test_diff(server, sql):
    between = f"BETWEEN POSITION 'log/0:{SEALED - 9}' AND 'log/0:{SEALED + 9}'"
    found = server.execute(f"RESET ALL; DIFF ({sql}) {between}").fetchall()
    added = server.execute(f"FROM ({sql}) WHERE id BETWEEN {SEALED - 9} AND {SEALED + 8}")
    assert found
    assert same_rows([row[:2] for row in found], added.fetchall(), ordered=False)


def test_an_accelerated_view_over_elements_stores_partials(server, checked):
    server.execute(f"CREATE VIEW sold AS SELECT i.qty, count(*) AS n FROM {ITEMS} GROUP BY 1")
    server.execute("ALTER VIEW sold SET (accelerate = true)")
    stored = leaf_pb2.FRAGMENT_ENGINE_STORED
    eventually(lambda: checked("FROM sold").scans[0].engine == stored, "stored partials")
