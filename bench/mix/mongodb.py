"""MongoDB for `live-mix`: one mongod, with an index for each kind of query."""

import importlib.util
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from functools import partial
from pathlib import Path
from typing import Any, Final

import orjson

from bench.harness.server import free_port
from bench.mix.servers import LOOPBACK, accepts_connections, find_home, run_server
from bench.mix.systems import System
from bench.mix.workload import DAY_US, PRODUCTS, Kind, Query, Rows
from bench.peers.base import MissingError

Document = dict[str, Any]

_NOTE: Final = (
    "one mongod with the key as _id, three compound indexes that are built after the load and "
    "cover the lists by shop and the aggregations, $unionWith for the join, and bulk writes over "
    "four connections, which insert new orders and replace changed ones; writes are not synced"
)
_INDEXES: Final = (
    # These two have every field that their queries read, so those queries fetch no document.
    ("shop", "placed_us", "product", "cents", "state", "_id"),
    ("placed_us", "shop", "cents"),
    # A search matches only a few orders. Without the state and the price, updates skip this index.
    ("buyer.town", "product", "placed_us"),
)
_WRITE_CONNECTIONS: Final = 4
"""mongod uses one thread for a connection, which gets too little CPU beside the busy readers."""
_DUPLICATE_KEY: Final = 11000
_TIMEOUT_MS: Final = 900_000
_SUMMARY_FIELDS: Final = ("_id", "placed_us", "state", "cents")
_COUNT: Final = {"$sum": 1}
_CENTS: Final = {"$sum": "$cents"}


class MongoLink:
    """Implements Link."""

    def __init__(self, port: int) -> None:
        import pymongo

        self._client = pymongo.MongoClient[Document](LOOPBACK, port, socketTimeoutMS=_TIMEOUT_MS)
        self._orders = self._client.mix.orders
        self._writers = ThreadPoolExecutor(_WRITE_CONNECTIONS)

    def __del__(self) -> None:
        # Link has no close(), and an open client would keep polling the stopped server.
        self.close()

    def close(self) -> None:
        """Closes the connections."""
        self._client.close()

    def insert_products(self) -> None:
        """Stores the products, with their number as the key."""
        self._client.mix.products.insert_many(
            {"_id": product["product"], "category": product["category"]} for product in PRODUCTS
        )

    def build_indexes(self) -> None:
        """Builds all indexes in one scan, which is faster than maintaining them during the load."""
        from pymongo import IndexModel

        self._orders.create_indexes([IndexModel(list(fields)) for fields in _INDEXES])

    def upsert(self, lines: Sequence[bytes]) -> None:
        """Writes the last version of each order, in parallel."""
        latest: dict[str, Document] = {}
        for order in map(orjson.loads, lines):
            order["_id"] = order.pop("id")
            latest[order["_id"]] = order
        orders = list(latest.values())
        shares = [orders[first::_WRITE_CONNECTIONS] for first in range(_WRITE_CONNECTIONS)]
        list(self._writers.map(self._write, filter(None, shares)))

    def query(self, query: Query) -> Rows:
        """Runs a query as a find or as an aggregation pipeline."""
        match query:
            case (Kind.ORDER, [key]):
                return self._find_order(key)
            case (Kind.NEWEST, [shop]):
                return self._find_newest({"shop": shop})
            case (Kind.SEARCH, [town, product]):
                return self._find_newest({"buyer.town": town, "product": product})
            case (Kind.COUNT, _):
                # The estimate is exact unless the server has crashed, and needs no scan.
                return [[self._orders.estimated_document_count()]]
        return [list(group.values()) for group in self._orders.aggregate(_build_pipeline(query))]

    def _write(self, orders: Sequence[Document]) -> None:
        from pymongo import InsertOne, ReplaceOne
        from pymongo.errors import BulkWriteError

        # MongoDB inserts much faster than it upserts, and an application knows its new orders.
        writes = [
            InsertOne(order)
            if order["version"] == 0
            else ReplaceOne({"_id": order["_id"]}, order, upsert=True)
            for order in orders
        ]
        try:
            self._orders.bulk_write(writes, ordered=False)
        except BulkWriteError as error:
            # In a burst, another writer's update can overtake the insert. The update must stay.
            if {failure["code"] for failure in error.details["writeErrors"]} != {_DUPLICATE_KEY}:
                raise

    def _find_order(self, key: int | str) -> Rows:
        if (order := self._orders.find_one({"_id": key})) is None:
            return []
        scalars = [order[field] for field in ("_id", "shop", "placed_us", "state", "cents")]
        return [[*scalars, order["buyer"]["town"], order["lines"]]]

    def _find_newest(self, condition: Document) -> Rows:
        orders = self._orders.find(condition, _SUMMARY_FIELDS).sort("placed_us", -1).limit(20)
        return [[order[field] for field in _SUMMARY_FIELDS] for order in orders]


def _build_pipeline(query: Query) -> list[Document]:
    """The stages of an aggregation. Its documents have their fields in the order of the columns."""
    match query:
        case (Kind.DAILY, [shop, since_us]):
            day = {"$floor": {"$divide": ["$placed_us", DAY_US]}}
            return [
                {"$match": {"shop": shop, "placed_us": {"$gte": since_us}}},
                {"$group": {"_id": day, "orders": _COUNT, "cents": _CENTS}},
                {"$sort": {"_id": 1}},
            ]
        case (Kind.CATEGORIES, [shop, since_us]):
            # A union and a grouping by product make the join. $lookup runs a query for each
            # product, and was 2 to 14 times slower.
            merged = {"category": {"$max": "$category"}, "cents": {"$max": "$cents"}}
            return [
                {"$match": {"shop": shop, "placed_us": {"$gte": since_us}}},
                {"$group": {"_id": "$product", "cents": _CENTS}},
                {"$unionWith": "products"},
                {"$group": {"_id": "$_id", **merged}},
                {"$match": {"cents": {"$ne": None}}},
                {"$group": {"_id": "$category", "cents": _CENTS}},
                {"$sort": {"_id": 1}},
            ]
        case (Kind.TOP, [since_us]):
            return [
                {"$match": {"placed_us": {"$gte": since_us}}},
                {"$group": {"_id": "$shop", "cents": _CENTS}},
                {"$sort": {"cents": -1, "_id": 1}},
                {"$limit": 10},
            ]
        case (Kind.TOTALS, _):
            totals = {"orders": _COUNT, "cents": _CENTS, "versions": {"$sum": "$version"}}
            return [{"$group": {"_id": None, **totals}}, {"$unset": "_id"}]
    raise ValueError(f"no MongoDB pipeline for {query}")


@contextmanager
def run_mongodb(folder: Path) -> Iterator[System]:
    """Implements Starter."""
    home = find_home("MONGODB_HOME", "bin/mongod")
    if importlib.util.find_spec("pymongo") is None:
        raise MissingError("the package pymongo is not installed; install Alder's extra `bench`")
    port = free_port()
    command = [str(home / "bin" / "mongod"), "--dbpath", "."]
    command += ["--bind_ip", LOOPBACK, "--port", str(port), "--nounixsocket"]
    # The slow query log and the diagnostics would take CPU time from the queries.
    command += ["--quiet", "--slowms", str(_TIMEOUT_MS)]
    command += ["--setParameter", "diagnosticDataCollectionEnabled=false"]
    with (
        run_server("mongod", command, folder, partial(accepts_connections, port)) as pid,
        closing(MongoLink(port)) as link,
    ):
        link.insert_products()
        yield System(partial(MongoLink, port), [pid], _NOTE, after_load=link.build_indexes)
