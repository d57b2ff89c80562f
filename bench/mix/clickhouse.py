"""ClickHouse's engine for `live-mix`: chDB in a server process, with a thread for each client.

The table is laid out for the queries. A client sends a statement over a Unix socket and gets its
rows, which costs less than ClickHouse's own protocols.
"""

import importlib.util
import multiprocessing
import threading
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from multiprocessing.connection import Client, Connection, Listener
from multiprocessing.synchronize import Event
from pathlib import Path
from typing import Final

import orjson

from bench.mix.systems import System
from bench.mix.workload import DAY_US, PRODUCTS, Kind, Query, Rows
from bench.peers.base import MissingError

_NOTE: Final = (
    "ReplacingMergeTree sorted by shop and time, typed columns, a Bloom filter on the key, a "
    "min-max index on the time, FINAL with PREWHERE, one thread for each query, and a Join table "
    "for the products; inserts are not synced"
)
_SETTINGS: Final = "max_threads=1&max_final_threads=1&async_insert=0"
_TABLES: Final = (
    """
    CREATE TABLE orders (
        id String, version UInt32, shop UInt32, placed_us Int64 CODEC(Delta, LZ4), product UInt16,
        state LowCardinality(String), cents Int32, origin LowCardinality(String),
        buyer Tuple(email String, town LowCardinality(String), member Bool),
        lines Array(Tuple(article String, units UInt8)),
        INDEX keys id TYPE bloom_filter(0.001) GRANULARITY 1,
        INDEX times placed_us TYPE minmax GRANULARITY 1
    ) ENGINE = ReplacingMergeTree(version) PRIMARY KEY (shop, placed_us)
    ORDER BY (shop, placed_us, id) SETTINGS index_granularity = 2048
    """,
    "CREATE TABLE products (product UInt16, category String) ENGINE = Join(ANY, LEFT, product)",
)
# PREWHERE runs before FINAL. That is exact here, because no update changes a field that it reads.
_ORDERS: Final = "FROM orders FINAL PREWHERE"
_SUMMARY: Final = f"SELECT id, placed_us, state, cents {_ORDERS}"
_SQL: Final[Mapping[Kind, str]] = {
    Kind.ORDER: "SELECT id, shop, placed_us, state, cents, buyer.town, lines FROM orders "
    "PREWHERE id = '{}' ORDER BY version DESC LIMIT 1",
    Kind.NEWEST: _SUMMARY + " shop = {} ORDER BY placed_us DESC LIMIT 20",
    Kind.DAILY: f"SELECT intDiv(placed_us, {DAY_US}) AS day, count(), sum(cents) {_ORDERS} "
    "shop = {} AND placed_us >= {} GROUP BY day ORDER BY day",
    Kind.CATEGORIES: f"SELECT joinGet(products, 'category', product) AS name, sum(cents) {_ORDERS} "
    "shop = {} AND placed_us >= {} GROUP BY name ORDER BY name",
    Kind.SEARCH: _SUMMARY + " buyer.town = '{}' AND product = {} ORDER BY placed_us DESC LIMIT 20",
    Kind.TOP: f"SELECT shop, sum(cents) AS total {_ORDERS} "
    "placed_us >= {} GROUP BY shop ORDER BY total DESC, shop LIMIT 10",
    Kind.COUNT: "SELECT count() FROM orders FINAL",
    Kind.TOTALS: "SELECT count(), sum(cents), sum(version) FROM orders FINAL",
}
_PARTS: Final = b"SELECT count() FROM system.parts WHERE active AND table = 'orders'"
_FAILED: Final = b"!"
_READY_S_MAX: Final = 120


class ClickHouseLink:
    """Implements Link."""

    def __init__(self, address: str) -> None:
        self._connection = Client(address)

    def upsert(self, lines: Sequence[bytes]) -> None:
        """Inserts the lines as one part."""
        self.run(b"".join([b"INSERT INTO orders FORMAT JSONEachRow ", *lines]))

    def query(self, query: Query) -> Rows:
        """Runs a query with its values as literals."""
        return self.run(_SQL[query.kind].format(*query.values).encode())

    def run(self, statement: bytes) -> Rows:
        """Runs any statement. Raises RuntimeError with the engine's message."""
        self._connection.send_bytes(statement)
        if (response := self._connection.recv_bytes()).startswith(_FAILED):
            raise RuntimeError(response[1:].decode())
        return [*map(orjson.loads, response.splitlines())]


@contextmanager
def run_clickhouse(folder: Path) -> Iterator[System]:
    """Implements Starter."""
    if importlib.util.find_spec("chdb") is None:
        raise MissingError("the package chdb is not installed")
    context, address = multiprocessing.get_context("spawn"), str(folder / "socket")
    ready = context.Event()
    server = context.Process(target=_serve, args=(folder, address, ready))
    server.start()
    try:
        if not ready.wait(_READY_S_MAX) or server.pid is None:
            raise RuntimeError("chdb did not start")
        link = ClickHouseLink(address)
        for table in _TABLES:
            link.run(table.encode())
        link.run(b"INSERT INTO products FORMAT JSONEachRow " + orjson.dumps(PRODUCTS))
        connect = partial(ClickHouseLink, address)
        yield System(connect, [server.pid], _NOTE, segments=lambda: link.run(_PARTS)[0][0])
    finally:
        server.kill()
        server.join()


def _serve(folder: Path, address: str, ready: Event) -> None:
    import chdb

    location = f"{folder / 'data'}?{_SETTINGS}"

    def serve_client(client: Connection) -> None:
        session = chdb.connect(location)
        with suppress(EOFError, ConnectionError):
            while statement := client.recv_bytes().decode():
                try:
                    response = session.query(statement, "JSONCompactEachRow").bytes()
                except RuntimeError as error:
                    response = _FAILED + str(error).encode()
                client.send_bytes(response)

    # The engine runs, and merges in the background, as long as any session is open.
    with chdb.connect(location), Listener(address, backlog=64) as listener:
        ready.set()
        while True:
            threading.Thread(target=serve_client, args=[listener.accept()], daemon=True).start()
