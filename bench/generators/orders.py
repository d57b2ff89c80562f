"""A shop's year in five tables: customers, products, orders, their items, and their events.

An order has 17 events, which spread over several days, and 10 items. Events are in time order, so
those of one order lie far apart. The numbers of customers and products don't grow with the size.
"""

from datetime import datetime
from pathlib import Path
from typing import Final

from bench.generators import tables
from bench.generators.tables import choices

START: Final = datetime(2025, 1, 1)
DAYS: Final = 365
EVENTS_PER_ORDER: Final = 17
ITEMS_PER_ORDER: Final = 10
CUSTOMERS: Final = 1_100
PRODUCTS: Final = 9_000
HANDLERS: Final = 800
COUNTRIES: Final = ("DE", "FR", "US", "GB", "PL", "ES", "IT", "NL", "SE", "JP", "BR", "CA")
CATEGORIES: Final = (
    "garden", "kitchen", "toys", "books", "audio", "tools", "sports", "office", "pets", "lighting",
)  # fmt: skip
DEPOTS: Final = ("Leipzig", "Lyon", "Gdansk", "Porto", "Malmo", "Turin", "Leeds", "Ghent")
FLAGS: Final = ("late", "express", "fragile", "insured", "damaged")
_FLAG_SHARES: Final = (0.12, 0.2, 0.1, 0.3, 0.01)
_MIDDLE_KINDS: Final = ("scanned", "loaded", "unloaded", "sorted", "held", "rerouted")


def order_count(events: int) -> int:
    """The number of orders. Their ids count from 1, and the last may lack some of its events."""
    return -(-events // EVENTS_PER_ORDER)


def write(folder: Path, events: int, seed: int) -> dict[str, Path]:
    """Returns each table's file by table name, generating them unless the folder exists."""
    orders = order_count(events)
    placed = f"TIMESTAMP '{START}' + to_seconds((o - 1) * {DAYS * 86_400} // {orders})"
    flags = ", ".join(
        f"CASE WHEN share(i, {10 + number}) < {share} THEN '{flag}' END"
        for number, (flag, share) in enumerate(zip(FLAGS, _FLAG_SHARES, strict=True))
    )
    words = ", ".join(f"some_word(p, {salt})" for salt in range(35, 47))
    queries = {
        "customers": f"""
            SELECT c AS customer_id, word(c) || ' ' || some_word(c, 20) AS name,
              word(c) || '@' || some_word(c, 21) || '.example' AS email,
              one_of(c, 22, {choices(COUNTRIES)}) AS country, word(uniform(c, 23, 150)) AS city,
              one_of(c, 24, ['basic', 'plus', 'business']) AS tier,
              DATE '2018-01-01' + uniform(c, 25, 2500)::INTEGER AS joined
            FROM range(1, {CUSTOMERS + 1}) t(c)""",
        "products": f"""
            SELECT p AS product_id, some_word(p, 30) || ' ' || word(p) AS title,
              one_of(p, 31, {choices(CATEGORIES)}) AS category, word(uniform(p, 32, 300)) AS brand,
              199 + skewed(p, 33, 50000, 3) AS price_cents, uniform(p, 34, 500) AS in_stock,
              concat_ws(' ', {words}) AS blurb
            FROM range(1, {PRODUCTS + 1}) t(p)""",
        "orders": f"""
            SELECT o AS order_id, 1 + uniform(o, 50, {CUSTOMERS}) AS customer_id,
              {placed} AS placed, one_of(o, 51, ['web', 'app', 'phone', 'store']) AS channel
            FROM range(1, {orders + 1}) t(o)""",
        "items": f"""
            SELECT 1 + i // {ITEMS_PER_ORDER} AS order_id, 1 + i % {ITEMS_PER_ORDER} AS line,
              1 + skewed(i, 60, {PRODUCTS}, 1.5) AS product_id, 1 + skewed(i, 61, 8, 3) AS quantity
            FROM range({orders * ITEMS_PER_ORDER}) t(i)""",
        "events": f"""
            SELECT o AS order_id, step,
              {placed}
                + to_seconds((step - 1) * (3600 + uniform(o, 1, 28800)) + uniform(i, 2, 3600))
                AS happened,
              CASE step WHEN 1 THEN 'placed' WHEN 2 THEN 'paid' WHEN 3 THEN 'packed'
                WHEN 4 THEN 'shipped'
                WHEN {EVENTS_PER_ORDER} THEN
                  CASE WHEN share(o, 3) < 0.04 THEN 'returned' ELSE 'delivered' END
                ELSE one_of(i, 4, {choices(_MIDDLE_KINDS)}) END AS kind,
              word(skewed(i, 5, {HANDLERS}, 2)) AS handler,
              CASE WHEN share(i, 6) < 0.3 THEN (10 + uniform(i, 7, 41)) / 10 END AS rating,
              {{'depot': one_of(i, 8, {choices(DEPOTS)}),
                'flags': list_filter([{flags}], lambda flag: flag IS NOT NULL),
                'grams': 100 + skewed(o, 9, 30000, 2)}} AS payload
            FROM (SELECT i, 1 + i // {EVENTS_PER_ORDER} AS o, 1 + i % {EVENTS_PER_ORDER} AS step
              FROM range({events}) t(i))
            ORDER BY happened, order_id, step""",
    }
    return tables.write(folder, queries, seed)
