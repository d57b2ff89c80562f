"""The orders, the stream of upserts and the queries of `live-mix`. A seed decides all of them.

Shops are the tenants, and a few of them have most orders. The history spans some weeks, with a
tenth of it in the last hour. An update changes the state and the price of an order, mostly of a
recent one.
"""

import random
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from enum import StrEnum
from hashlib import md5
from pathlib import Path
from typing import Final, NamedTuple

import duckdb

HOUR_US: Final = 3_600_000_000
DAY_US: Final = 24 * HOUR_US
BEGIN_US: Final = 20_400 * DAY_US + 13 * HOUR_US
"""The event time at which the history ends and the stream begins."""
RATE: Final = 5_000
"""Upserts per second."""
KEY: Final = slice(7, 23)
"""Where a JSON line has its key."""
PRODUCTS: Final = [{"product": number, "category": f"c{number % 24:02}"} for number in range(1_200)]
_TOWNS: Final = 450
_ORDERS_PER_SHOP: Final = 1_000
_RECENT_SHARE: Final = 20


class Kind(StrEnum):
    """The kinds of query. The last two only check a system."""

    ORDER = "one order"
    NEWEST = "a shop's newest 20"
    DAILY = "a shop's daily totals"
    CATEGORIES = "a shop's join"
    SEARCH = "search by two fields"
    TOP = "top 10 of the last hour"
    COUNT = "count"
    TOTALS = "totals"


_SUMMARY: Final = "SELECT id, placed_us, state, cents FROM orders"
_NEWEST_FIRST: Final = "ORDER BY placed_us DESC LIMIT 20"
SQL: Final[Mapping[Kind, str]] = {
    Kind.ORDER: "SELECT id, shop, placed_us, state, cents, buyer.town, lines FROM orders "
    "WHERE id = ?",
    Kind.NEWEST: f"{_SUMMARY} WHERE shop = ? {_NEWEST_FIRST}",
    Kind.DAILY: f"SELECT placed_us // {DAY_US} AS day, count(*), sum(cents) FROM orders "
    "WHERE shop = ? AND placed_us >= ? GROUP BY day ORDER BY day",
    Kind.CATEGORIES: "SELECT category, sum(cents) FROM orders JOIN products USING (product) "
    "WHERE shop = ? AND placed_us >= ? GROUP BY category ORDER BY category",
    Kind.SEARCH: f"{_SUMMARY} WHERE buyer.town = ? AND product = ? {_NEWEST_FIRST}",
    Kind.TOP: "SELECT shop, sum(cents) AS total FROM orders WHERE placed_us >= ? "
    "GROUP BY shop ORDER BY total DESC, shop LIMIT 10",
    Kind.COUNT: "SELECT count(*) FROM orders",
    Kind.TOTALS: "SELECT count(*), sum(cents), sum(version) FROM orders",
}
"""The statements for Alder and DuckDB."""
_USUAL_WEIGHTS: Final = {
    Kind.ORDER: 35,
    Kind.NEWEST: 25,
    Kind.DAILY: 10,
    Kind.CATEGORIES: 10,
    Kind.SEARCH: 15,
    Kind.TOP: 5,
}
MEASURED: Final = tuple(_USUAL_WEIGHTS)
Rows = list[list[object]]


class Query(NamedTuple):
    """A kind of query, and the values of its parameters."""

    kind: Kind
    values: Sequence[int | str] = ()


class Files(NamedTuple):
    """JSON lines. ``final`` has the newest version of each order of the history and the stream."""

    history: Path
    stream: Path
    burst: Path
    final: Path


@dataclass(frozen=True, slots=True)
class Workload:
    """A higher ``skew`` gives more orders to the largest shops."""

    seed: int
    orders: int
    skew: float
    update_share: float
    history_days: int
    weights: Sequence[float]

    @classmethod
    def of(cls, seed: int, orders: int) -> Workload:
        """Draws a workload whose history has so many orders."""
        rng = random.Random(seed)
        skew, update_share = rng.uniform(0.85, 1.15), rng.uniform(0.2, 0.4)
        weights = [weight * rng.uniform(0.8, 1.25) for weight in _USUAL_WEIGHTS.values()]
        return cls(seed, orders, skew, update_share, rng.randint(45, 75), weights)

    @property
    def shops(self) -> int:
        """The number of tenants."""
        return max(self.orders // _ORDERS_PER_SHOP, 10)

    def draw_query(self, rng: random.Random, elapsed_s: float) -> Query:
        """A query at some time after the beginning of the stream."""
        (kind,) = rng.choices(MEASURED, self.weights)
        now_us = BEGIN_US + round(elapsed_s * 1e6)
        # Large shops have more users, so half of the queries follow the sizes of the shops.
        shop = rng.randint(1, self.shops)
        if rng.random() < 0.5:
            shop = int((self.shops + 1) ** (rng.random() ** self.skew))
        match kind:
            case Kind.ORDER:
                among = rng.choice([self.orders, self.orders // _RECENT_SHARE])
                return Query(kind, [self.key_of(self.orders - 1 - rng.randrange(among))])
            case Kind.NEWEST:
                return Query(kind, [shop])
            case Kind.DAILY:
                return Query(kind, [shop, now_us - 30 * DAY_US])
            case Kind.CATEGORIES:
                return Query(kind, [shop, now_us - 7 * DAY_US])
            case Kind.SEARCH:
                return Query(kind, [f"town {rng.randrange(_TOWNS)}", rng.randrange(len(PRODUCTS))])
        return Query(kind, [now_us - HOUR_US])

    def key_of(self, number: int) -> str:
        """The key of an order. Keys are in no order."""
        return md5(f"{self.seed}/{number}".encode(), usedforsecurity=False).hexdigest()[:16]

    def write_files(self, folder: Path, stream_events: int, burst_events: int) -> Files:
        """Writes the events, unless an earlier run has."""
        folder /= f"mix-{self.seed}-{self.orders}-{stream_events}-{burst_events}"
        files = Files(*(folder / f"{name}.jsonl" for name in Files._fields))
        if folder.exists():
            return files
        (unfinished := folder.with_suffix(".unfinished")).mkdir(exist_ok=True)
        burst_begin = self.orders + stream_events
        sources = Files._make(
            [
                f"events WHERE event < {self.orders}",
                f"events WHERE event >= {self.orders} AND event < {burst_begin}",
                f"events WHERE event >= {burst_begin}",
                f"(SELECT number, max(version) AS version, number AS event FROM events "
                f"WHERE event < {burst_begin} GROUP BY number)",
            ]
        )
        with duckdb.connect() as database:
            database.execute(
                "CREATE MACRO draw(what, number) AS "
                f"(hash(xor(hash('{self.seed}' || what), hash(number))) % 1000000007)::BIGINT"
            )
            database.execute(self._events_sql(burst_begin + burst_events))
            for path, source in zip(files, sources, strict=True):
                documents = self._documents_sql(f"(FROM {source} ORDER BY event)")
                database.execute(f"COPY ({documents}) TO '{unfinished / path.name}' (FORMAT json)")
        unfinished.rename(folder)
        return files

    def _events_sql(self, events: int) -> str:
        """Makes a table of the order and the version that each event has."""
        return f"""
            CREATE TABLE events AS
            WITH kinds AS (
                SELECT range AS event, range >= {self.orders}
                    AND draw('kind', range) % 1000 < {1000 * self.update_share} AS is_update
                FROM range({events})
            ), counted AS (
                SELECT *, sum((NOT is_update)::INTEGER) OVER (ORDER BY event)::BIGINT AS known,
                    draw('age', event) % 5 > 0 AS is_recent
                FROM kinds
            )
            SELECT event, if(is_update, event - {self.orders} + 1, 0) AS version,
                known - 1 - if(is_update, draw('order', event)
                    % if(is_recent, {self.orders // _RECENT_SHARE}, known), 0) AS number
            FROM counted
        """

    def _documents_sql(self, events: str) -> str:
        age, last_hour = f"({self.orders} - number)", self.orders // 10
        old_step_us = self.history_days * DAY_US // (self.orders - last_hour)
        return f"""
            SELECT md5('{self.seed}/' || number)[:16] AS id, version,
                floor({self.shops + 1} ** ((draw('shop', number) / 1000000007) ** {self.skew}))
                    ::BIGINT AS shop,
                {BEGIN_US} - CASE
                    WHEN {age} <= 0 THEN {age} * {round(1e6 / RATE / (1 - self.update_share))}
                    WHEN {age} <= {last_hour} THEN {age} * {HOUR_US // last_hour}
                    ELSE {HOUR_US} + ({age} - {last_hour}) * {old_step_us}
                END AS placed_us,
                first % {len(PRODUCTS)} AS product,
                if(version = 0, 'placed', ['paid', 'sent', 'arrived'][version % 3 + 1]) AS state,
                (second + version) % 60000 AS cents,
                ['site', 'phone', 'counter'][second % 7 % 3 + 1] AS origin,
                {{'email': 'b' || first % 350003 || '@example.com',
                    'town': 'town ' || second // 60000 % {_TOWNS}, 'member': first % 13 = 0}}
                    AS buyer,
                [{{'article': 'a' || (first >> line) % 25013, 'units': (second >> line) % 6 + 1}}
                    FOR line IN range(first % 11 % 4 + 1)] AS lines
            FROM (SELECT *, draw('a', number) AS first, draw('b', number) AS second FROM {events})
        """

    def expected(self, files: Files, elapsed_s: float) -> Iterator[tuple[Query, Rows]]:
        """Yields some queries, with DuckDB's results for the end of the stream."""
        rng = random.Random(-self.seed)
        queries = [self.draw_query(rng, elapsed_s) for _ in range(150)]
        queries += [Query(Kind.ORDER, [self.key_of(self.orders + 53 * at)]) for at in range(20)]
        with duckdb.connect() as database:
            database.execute("CREATE TABLE orders AS FROM read_json(?)", [str(files.final)])
            database.execute(
                "CREATE TABLE products AS SELECT unnest(?, max_depth := 2)", [PRODUCTS]
            )
            for query in (*queries, Query(Kind.COUNT), Query(Kind.TOTALS)):
                rows = database.execute(SQL[query.kind], query.values).fetchall()
                yield query, [*map(list, rows)]
