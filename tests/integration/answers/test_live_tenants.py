"""A tenant's totals and joins equal DuckDB's while both collections are upserted and deleted."""

import random

import duckdb
import pyarrow as pa
import pytest
import volume
from deployment import cluster, standalone

PRODUCTS = 40
LEAVES = {"seal_rows": 400, "merge_factor": 3, "archive_tombstones": 300, "archive_wait_s": 0.0}
WHERE = "WHERE o.shop = ? AND o.placed >= ?"
STATEMENTS = [
    f"SELECT placed // 100, count(*), sum(cents), min(cents) FROM orders o {WHERE} GROUP BY 1",
    f"SELECT state, count(product), avg(cents) FROM orders o {WHERE} GROUP BY 1",
    f"SELECT product, sum(cents) FROM orders o {WHERE} GROUP BY 1 ORDER BY 2 DESC, 1 LIMIT 3",
    "SELECT shop, max(cents) FROM orders WHERE cents > ? AND placed >= ? GROUP BY 1",
    f"SELECT category, sum(cents) FROM orders o JOIN products USING (product) {WHERE} GROUP BY 1",
    "SELECT category, state, count(*), max(cents) FROM products p RIGHT JOIN orders o "
    f"ON p.product = o.product {WHERE} GROUP BY ALL",
    f"SELECT id, category FROM orders o LEFT JOIN products USING (product) {WHERE}",
    "SELECT a.category, b.category, sum(cents) FROM orders o JOIN products a USING (product) "
    f"JOIN products b ON b.size = o.shop {WHERE} AND a.size > 1 GROUP BY ALL",
]


def maybe(rng, value):
    return None if rng.random() < 0.1 else value


def order(rng, key):
    return {
        "id": key,
        "shop": rng.randrange(12),
        "placed": rng.randrange(-500, 500),
        "product": maybe(rng, rng.randrange(PRODUCTS + 3)),
        "state": maybe(rng, rng.choice(["new", "paid", ""])),
        "cents": maybe(rng, rng.randrange(-50, 1 << rng.choice([10, 40]))),
    }


def product(rng, key):
    return {"product": key, "category": maybe(rng, rng.choice("abc")), "size": rng.randrange(12)}


@pytest.mark.parametrize(("deploy", "shards"), [(standalone, 1), (standalone, 3), (cluster, 3)])
def test_totals_and_joins_follow_both_collections(tmp_path, deploy, shards):
    rng, orders, products, reports = random.Random(shards), {}, {}, set()
    deployment = deploy(tmp_path, LEAVES)
    with deployment.running() as alder, duckdb.connect() as reference:
        alder.create_collection("orders", key_path="id", shards=shards)
        alder.create_collection("products", key_path="product", shards=1)
        for step in range(volume.cases(24)):
            new_orders = [order(rng, rng.randrange(2_500)) for _ in range(rng.choice([90, 900]))]
            keys = range(PRODUCTS) if step == 0 else rng.sample(range(PRODUCTS), rng.randrange(2))
            new_products = [product(rng, key) for key in keys]
            orders |= {row["id"]: row for row in new_orders}
            products |= {row["product"]: row for row in new_products}
            for name, rows in ("orders", new_orders), ("products", new_products):
                token = alder.append(name, rows) if rows else None
                alder.execute(f"SELECT count(*) FROM {name}", min_positions=token).fetchall()
            if step % 3 == 2:
                alder.execute("DELETE FROM orders WHERE id % 17 = ?", [step])
                orders = {key: row for key, row in orders.items() if key % 17 != step}
            for name, rows in ("orders", orders), ("products", products):
                reference.register(name, pa.Table.from_pylist([*rows.values()]))
            for sql in STATEMENTS * 3:
                values = [rng.randrange(13), rng.randrange(-600, 400)]
                expected = reference.execute(sql, values).fetchall()
                found = alder.execute(sql, values).fetchall()
                assert sorted(found, key=repr) == sorted(expected, key=repr), (sql, values)
        for sql in STATEMENTS:
            explained = alder.execute(f"EXPLAIN ANALYZE {sql}", [1, 0]).fetchall()
            reports |= {sql for (line,) in explained if "one pass" in line or "lookup: an" in line}
    # Several leaves find the top groups in rounds.
    assert reports == {sql for sql in STATEMENTS if deploy is standalone or "LIMIT" not in sql}
