"""What the staff of a shop ask about its orders, with literals that are drawn from a seed."""

import random
from datetime import timedelta
from typing import Final

from bench.generators import orders, tables

_WEEK: Final = "BETWEEN {day} AND {week_end}"
_MONTH: Final = "BETWEEN {day} AND {month_end}"
_SOLD: Final = (
    "orders o JOIN items i ON i.order_id = o.order_id "
    "JOIN products p ON p.product_id = i.product_id"
)
_STATEMENTS: Final = {
    "timeline": "SELECT step, happened, kind, handler FROM events WHERE order_id = {order} "
    "ORDER BY step",
    "three_timelines": "SELECT * FROM events WHERE order_id IN ({three_orders}) "
    "ORDER BY order_id, step",
    "newest_of_handler": "SELECT order_id, step, happened, kind FROM events "
    "WHERE handler = '{handler}' ORDER BY happened DESC, order_id, step LIMIT 20",
    "heaviest_of_month": "SELECT max(payload.grams), max(rating) FROM events "
    f"WHERE happened {_MONTH}",
    "two_flags_in_week": "SELECT payload.depot AS depot, count(*) FROM events "
    f"WHERE happened {_WEEK} AND list_has_all(payload.flags, ['late', '{{flag}}']) "
    "GROUP BY depot ORDER BY depot",
    "flag_counts": "SELECT flag, count(*) FROM (SELECT unnest(payload.flags) AS flag FROM events "
    f"WHERE happened {_MONTH} AND kind = 'held') AS flagged GROUP BY flag ORDER BY flag",
    "depot_by_hour": "SELECT hour(happened) AS h, count(*), sum(payload.grams) FROM events "
    f"WHERE payload.depot = '{{depot}}' AND happened {_MONTH} GROUP BY h ORDER BY h",
    "return_rate": "SELECT month(happened) AS m, "
    "avg(CASE WHEN kind = 'returned' THEN 1 ELSE 0 END) "
    "FROM events WHERE kind IN ('delivered', 'returned') GROUP BY m ORDER BY m",
    "handler_ratings": "SELECT handler, count(rating) AS n, avg(rating) FROM events "
    "WHERE kind <> 'held' GROUP BY handler ORDER BY n DESC, handler LIMIT 15",
    "orders_per_depot": "SELECT payload.depot AS depot, count(DISTINCT order_id) FROM events "
    "WHERE happened >= {day} GROUP BY depot ORDER BY depot",
    "often_rerouted": "SELECT order_id, count(*) AS n FROM events WHERE kind = 'rerouted' "
    "GROUP BY order_id HAVING count(*) >= 4 ORDER BY n DESC, order_id LIMIT 25",
    "latest_states": "SELECT state, count(*) FROM (SELECT arg_max(kind, step) AS state "
    f"FROM events WHERE happened {_WEEK} GROUP BY order_id) AS latest "
    "GROUP BY state ORDER BY state",
    "heaviest_per_depot": "SELECT depot, order_id, step, grams FROM (SELECT order_id, step, "
    "payload.depot AS depot, payload.grams AS grams, row_number() OVER (PARTITION BY "
    "payload.depot ORDER BY payload.grams DESC, order_id, step) AS place FROM events "
    f"WHERE kind = 'shipped' AND happened {_MONTH}) AS ranked WHERE place <= 3 "
    "ORDER BY depot, place",
    "invoice": "SELECT i.line, p.title, i.quantity, i.quantity * p.price_cents FROM items i "
    "JOIN products p ON p.product_id = i.product_id WHERE i.order_id = {order} ORDER BY i.line",
    "customer_has_damage": "SELECT EXISTS (SELECT * FROM events e JOIN orders o "
    "ON o.order_id = e.order_id WHERE o.customer_id = {customer} "
    "AND list_contains(e.payload.flags, 'damaged'))",
    "customer_has_return": "SELECT EXISTS (SELECT * FROM customers c "
    "JOIN orders o ON o.customer_id = c.customer_id JOIN events e ON e.order_id = o.order_id "
    "WHERE c.email LIKE '{mailbox}@%' AND e.kind = 'returned')",
    "customer_activity": "SELECT e.happened, e.order_id, e.step, e.kind FROM events e "
    "JOIN orders o ON o.order_id = e.order_id WHERE o.customer_id = {customer} "
    "ORDER BY e.happened DESC, e.order_id, e.step LIMIT 30",
    "customer_basket": f"SELECT p.category, sum(i.quantity * p.price_cents) FROM {_SOLD} "
    "WHERE o.customer_id = {customer} GROUP BY p.category ORDER BY p.category",
    "brands_of_week": f"SELECT p.brand, sum(i.quantity * p.price_cents) AS cents FROM {_SOLD} "
    f"WHERE o.placed {_WEEK} GROUP BY p.brand ORDER BY cents DESC, p.brand LIMIT 10",
    "ratings_of_week": "SELECT o.channel, count(*), avg(e.rating) FROM orders o "
    f"JOIN events e ON e.order_id = o.order_id WHERE o.placed {_WEEK} "
    "GROUP BY o.channel ORDER BY o.channel",
    "returns_of_week": f"SELECT c.country, p.category, sum(i.quantity) FROM {_SOLD} "
    "JOIN customers c ON c.customer_id = o.customer_id JOIN events e ON e.order_id = o.order_id "
    f"WHERE o.placed {_WEEK} AND e.kind = 'returned' "
    "GROUP BY c.country, p.category ORDER BY c.country, p.category",
    "never_held": f"SELECT count(*) FROM orders o WHERE o.placed {_WEEK} AND NOT EXISTS "
    "(SELECT * FROM events e WHERE e.order_id = o.order_id AND e.kind = 'held')",
    "damaged_products": "SELECT product_id, sum(quantity) AS n FROM items WHERE order_id IN "
    f"(SELECT order_id FROM events WHERE happened {_WEEK} "
    "AND list_contains(payload.flags, 'damaged')) "
    "GROUP BY product_id ORDER BY n DESC, product_id LIMIT 10",
    "recall": "SELECT name, email FROM customers WHERE customer_id IN (SELECT customer_id "
    "FROM orders WHERE placed >= {day} AND order_id IN "
    "(SELECT order_id FROM items WHERE product_id = {product})) ORDER BY email",
    "bought_together": "SELECT b.product_id, count(*) AS n FROM items a "
    "JOIN items b ON b.order_id = a.order_id WHERE a.product_id = {product} "
    "AND b.product_id <> {product} GROUP BY b.product_id ORDER BY n DESC, b.product_id LIMIT 10",
    "described_as": f"SELECT month(o.placed) AS m, sum(i.quantity) FROM {_SOLD} "
    "WHERE p.blurb LIKE '%{word}%' GROUP BY m ORDER BY m",
    "days_to_deliver": "SELECT c.tier, avg(date_diff('day', o.placed, e.happened)) FROM events e "
    "JOIN orders o ON o.order_id = e.order_id JOIN customers c ON c.customer_id = o.customer_id "
    "WHERE e.kind = 'delivered' AND c.country = '{country}' GROUP BY c.tier ORDER BY c.tier",
    "slow_movers": "SELECT p.product_id, p.in_stock, coalesce(s.n, 0) AS sold FROM products p "
    "LEFT JOIN (SELECT product_id, sum(quantity) AS n FROM items GROUP BY product_id) AS s "
    "ON s.product_id = p.product_id WHERE p.category = '{category}' "
    "ORDER BY sold, p.product_id LIMIT 20",
    "sales_by_city": f"SELECT c.city, sum(i.quantity * p.price_cents) AS cents FROM {_SOLD} "
    "JOIN customers c ON c.customer_id = o.customer_id "
    "GROUP BY c.city ORDER BY cents DESC, c.city LIMIT 20",
    "largest_orders": "SELECT i.order_id, sum(i.quantity * p.price_cents) AS cents FROM items i "
    "JOIN products p ON p.product_id = i.product_id "
    "GROUP BY i.order_id ORDER BY cents DESC, i.order_id LIMIT 10",
    "events_by_channel": "SELECT o.channel, e.kind, count(*) FROM events e JOIN orders o "
    "ON o.order_id = e.order_id GROUP BY o.channel, e.kind ORDER BY o.channel, e.kind",
}


def statements(events: int, seed: int) -> dict[str, str]:
    """The statements by name, for tables with that many events."""
    draw = random.Random(seed)
    day = orders.START + timedelta(days=draw.randrange(120, 240))
    order, *others = (draw.randint(1, orders.order_count(events)) for _ in range(4))
    literals = {
        "day": f"TIMESTAMP '{day}'",
        "week_end": f"TIMESTAMP '{day + timedelta(days=7, seconds=-1)}'",
        "month_end": f"TIMESTAMP '{day + timedelta(days=30, seconds=-1)}'",
        "order": order,
        "three_orders": ", ".join(map(str, others)),
        "customer": draw.randint(1, orders.CUSTOMERS),
        "mailbox": tables.word(draw.randint(1, orders.CUSTOMERS)),
        "product": draw.randint(1_000, orders.PRODUCTS),
        "handler": tables.word(draw.randrange(100, orders.HANDLERS)),
        "word": tables.word(draw.randrange(100, 200)),
        "flag": draw.choice(orders.FLAGS[1:4]),
        "depot": draw.choice(orders.DEPOTS[2:]),
        "country": draw.choice(orders.COUNTRIES[2:]),
        "category": draw.choice(orders.CATEGORIES[2:]),
    }
    return {name: sql.format(**literals) for name, sql in _STATEMENTS.items()}


def equalities(events: int, seed: int, count: int) -> dict[str, str]:
    """Statements that each ask for the events of another order."""
    draw = random.Random(seed)
    return {
        f"equality {number}": _STATEMENTS["timeline"].format(
            order=draw.randint(1, orders.order_count(events))
        )
        for number in range(1, count + 1)
    }
