"""Documents with lists of objects: shopping carts, and traces in the shape of OpenTelemetry's.

A cart has 0 to 8 items, of which a tenth have a coupon. A trace has 1 to 4 spans, each with 1 to 3
key-value attributes. The fields ``last_viewed`` and ``trace_id`` have values as rare as those of
the members ``sku`` and ``span_id``, so that lookups can be compared.
"""

from collections.abc import Mapping
from pathlib import Path
from typing import Final

import duckdb
import pyarrow.compute as pc

from bench.generators import files, strings, tables
from bench.generators.tables import choices

START_NS: Final = 1_740_787_200 * 10**9
TRACE_STEP_NS: Final = 50_000_000
CATEGORIES: Final = ("kitchen", "books", "toys", "garden", "sports", "music", "tools", "pets")
SERVICES: Final = ("gateway", "catalog", "checkout", "payment", "search", "shipping", "mail")
OPERATIONS: Final = (
    "GET /products", "SELECT", "cache.get", "POST /cart", "render", "INSERT", "publish", "charge",
)  # fmt: skip


def write(folder: Path, documents: int, seed: int) -> dict[str, Path]:
    """Returns the Parquet files of ``carts`` and ``traces``, generating them unless they exist."""
    return tables.write(folder, {"carts": _carts(documents), "traces": _traces(documents)}, seed)


def as_json(parquet: Mapping[str, Path]) -> dict[str, Path]:
    """Returns the tables as JSON lines, in which null members are absent. Reuses existing files."""
    paths = {table: file.with_suffix(".jsonl") for table, file in parquet.items()}
    for table, path in paths.items():
        if path.exists():
            continue
        unfinished = path.with_suffix(".unfinished")
        with duckdb.connect() as engine, unfinished.open("wb") as output:
            rows = engine.read_parquet(str(parquet[table])).set_alias("t").select("to_json(t)")
            for batch in rows.to_arrow_reader(files.CHUNK_ROWS):
                texts = pc.replace_substring_regex(batch[0], r',"\w+":null|"\w+":null,', "")
                output.write(files.lines(strings.joined(texts, "\n")))
        unfinished.rename(path)
    return paths


def _carts(documents: int) -> str:
    products = max(documents // 5, 1)
    return f"""
        SELECT i AS cart_id, skewed(i, 1, {products}, 2) AS customer_id,
          one_of(i, 2, ['US', 'DE', 'IN', 'BR', 'GB', 'FR', 'JP', 'PL']) AS country,
          'sku-' || skewed(i, 3, {max(products // 4, 1)}, 2) AS last_viewed,
          [{{
            sku: 'sku-' || item.product,
            category: one_of(item.product, 4, {choices(CATEGORIES)}),
            qty: 1 + skewed(item.n, 5, 10, 3),
            price: (99 + 50 * skewed(item.product, 6, 400, 3)) / 100,
            coupon: CASE WHEN share(item.n, 7) < 0.1 THEN 'SAVE' || skewed(item.n, 8, 50, 2) END
          }} FOR item IN [
            {{n: n, product: skewed(n, 9, {products}, 2)}}
            FOR n IN range(8 * i, 8 * i + uniform(i, 10, 5) + uniform(i, 11, 5))
          ]] AS items
        FROM range({documents}) t(i)"""


def _traces(documents: int) -> str:
    start = f"{START_NS} + i * {TRACE_STEP_NS} + uniform(n, 20, {TRACE_STEP_NS})"
    status = "CASE WHEN share(n, 21) < 0.97 THEN 200 ELSE one_of(n, 22, [404, 500, 503]) END"
    host, user = "'node-' || uniform(n, 23, 200)", f"'u' || skewed(i, 24, {documents}, 2)"
    return f"""
        SELECT printf('%016x%016x', bits(i, 25), bits(i, 26)) AS trace_id,
          one_of(i, 27, {choices(SERVICES)}) AS service,
          [{{
            span_id: printf('%016x', bits(n, 28)),
            parent_id: CASE WHEN n > 4 * i THEN printf('%016x', bits(4 * i, 28)) END,
            name: one_of(n, 29, {choices(OPERATIONS)}),
            start_ns: {start},
            end_ns: {start} + 20000 + skewed(n, 30, 2000000000, 8),
            attributes: [
              {{key: 'host', value: {{stringValue: {host}, intValue: NULL}}}},
              {{key: 'http.status', value: {{stringValue: NULL, intValue: ({status})::BIGINT}}}},
              {{key: 'user', value: {{stringValue: {user}, intValue: NULL}}}}
            ][:1 + uniform(n, 31, 3)]
          }} FOR n IN range(4 * i, 4 * i + 1 + uniform(i, 32, 4))] AS spans
        FROM range({documents}) t(i)"""
