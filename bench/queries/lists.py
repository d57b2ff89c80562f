"""What an analyst asks of carts and an engineer of traces, with literals drawn from a seed."""

import random
import re
from typing import Final

from bench.generators import lists

_ITEMS: Final = "FROM carts, unnest(items) t(i)"
_SPANS: Final = "FROM traces, unnest(spans) t(s)"
_ATTRIBUTES: Final = f"{_SPANS}, unnest(s.attributes) u(a)"
# Alder returns a member that is selected without a cast as JSON.
_STATEMENTS: Final = {
    "revenue": f"SELECT sum(i.qty * i.price) {_ITEMS}",
    "top_products": f"SELECT i.sku::VARCHAR AS sku, sum(i.qty) AS units {_ITEMS} "
    "GROUP BY ALL ORDER BY units DESC, sku LIMIT 10",
    "category_by_country": f"SELECT country, count(*), avg(i.price) {_ITEMS} "
    "WHERE i.category = '{category}' GROUP BY country ORDER BY country",
    "coupons": f"SELECT i.coupon::VARCHAR, count(DISTINCT customer_id) {_ITEMS} "
    "WHERE i.coupon IS NOT NULL GROUP BY 1 ORDER BY 1",
    "bulk_buyers": "SELECT count(*) FROM carts WHERE EXISTS "
    "(SELECT 1 FROM unnest(items) t(i) WHERE i.qty >= 8 AND i.price > {price})",
    "large_carts": "SELECT count(*) FROM carts "
    "WHERE list_sum(list_transform(items, lambda i: i.qty * i.price)) > 10 * {price} + 0.005",
    "cart_sizes": "SELECT len(items) AS size, count(*) FROM carts GROUP BY size ORDER BY size",
    "first_items": "SELECT avg(items[1].price) FROM carts WHERE items[1].category = '{category}'",
    "operations": f"SELECT s.name::VARCHAR, count(*), avg(s.end_ns - s.start_ns) {_SPANS} "
    "GROUP BY 1 ORDER BY 1",
    "slowest_spans": "SELECT trace_id, s.span_id::VARCHAR, (s.end_ns - s.start_ns)::BIGINT AS ns "
    f"{_SPANS} ORDER BY ns DESC, 2 LIMIT 10",
    "root_latency": f"SELECT service, quantile_cont(s.end_ns - s.start_ns, 0.99) {_SPANS} "
    "WHERE s.parent_id IS NULL GROUP BY service ORDER BY service",
    "recent_spans": f"SELECT count(*) {_SPANS} WHERE s.start_ns >= {{since_ns}}",
    "errors": f"SELECT service, count(*) {_ATTRIBUTES} "
    "WHERE a.key = 'http.status' AND a.value.intValue >= 500 GROUP BY service ORDER BY service",
    "busy_hosts": f"SELECT a.value.stringValue::VARCHAR, count(*) AS n {_ATTRIBUTES} "
    "WHERE a.key = 'host' GROUP BY 1 ORDER BY n DESC, 1 LIMIT 10",
    "slow_traces": "SELECT count(*) FROM traces WHERE len(list_filter(spans, "
    "lambda s: s.name = '{operation}' AND s.end_ns - s.start_ns > 1000000000)) > 0",
    "traces_on_host": "SELECT count(*) FROM traces WHERE len(list_filter(spans, lambda s: "
    "len(list_filter(s.attributes, lambda a: a.value.stringValue = '{host}')) > 0)) > 0",
}
_CARTS: Final = "SELECT cart_id, country FROM carts"
LOOKUPS: Final = {
    "last_viewed": f"{_CARTS} WHERE last_viewed = '{{last_viewed}}' ORDER BY 1",
    "sku by unnest": f"{_CARTS}, unnest(items) t(i) WHERE i.sku = '{{sku}}' ORDER BY 1",
    "sku by EXISTS": f"{_CARTS} WHERE EXISTS "
    "(SELECT 1 FROM unnest(items) t(i) WHERE i.sku = '{sku}') ORDER BY 1",
    "sku by list_filter": f"{_CARTS} "
    "WHERE len(list_filter(items, lambda i: i.sku = '{sku}')) > 0 ORDER BY 1",
    "trace_id": "SELECT trace_id, service FROM traces WHERE trace_id = '{trace_id}'",
    "span_id by unnest": f"SELECT trace_id, service {_SPANS} WHERE s.span_id = '{{span_id}}'",
}
TOP_LEVEL: Final = {
    "sku by unnest": "last_viewed",
    "sku by EXISTS": "last_viewed",
    "sku by list_filter": "last_viewed",
    "span_id by unnest": "trace_id",
}
"""For each lookup of a member, that of a top-level field which finds about as many documents."""


def statements(documents: int, seed: int) -> dict[str, str]:
    """The aggregates and filters, by name."""
    chance = random.Random(seed)
    literals = {
        "category": chance.choice(lists.CATEGORIES),
        "price": chance.randrange(80, 120),
        "operation": chance.choice(lists.OPERATIONS),
        "host": f"node-{chance.randrange(200)}",
        "since_ns": lists.START_NS
        + int(documents * chance.uniform(0.85, 0.95)) * lists.TRACE_STEP_NS,
    }
    return {name: sql.format(**literals) for name, sql in _STATEMENTS.items()}


def without_lateral_joins(sql: str) -> str:
    """The same statement for DuckDB, which takes seconds for a lateral unnest with a condition."""
    sql = sql.replace(_ATTRIBUTES, f"FROM (SELECT *, unnest(s.attributes) AS a {_SPANS})")
    sql = re.sub(
        r"FROM (\w+), (unnest\(\w+\)) t\((\w)\)", r"FROM (SELECT *, \2 AS \3 FROM \1)", sql
    )
    exists = r"EXISTS \(SELECT 1 FROM unnest\(items\) t\(i\) WHERE ([^()]*)\)"
    return re.sub(exists, r"len(list_filter(items, lambda i: \1)) > 0", sql)


def rare_values(count: int, seed: int) -> str:
    """A statement for DuckDB that returns ``count`` structs with literals for :data:`LOOKUPS`."""
    sample = f"ORDER BY hash(#1, {seed}) LIMIT {count}"
    return f"""
        SELECT {{last_viewed: last_viewed, sku: sku, trace_id: trace_id, span_id: span_id}}
        FROM (FROM (SELECT DISTINCT last_viewed FROM carts) {sample})
        POSITIONAL JOIN (FROM (SELECT DISTINCT i.sku {_ITEMS}) {sample})
        POSITIONAL JOIN (FROM (SELECT s.span_id, trace_id {_SPANS}) {sample})"""
