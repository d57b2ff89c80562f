"""What `live-mix` needs from a system, and Alder's implementation of it."""

from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from functools import partial
from pathlib import Path
from typing import NamedTuple, Protocol

import alder
from bench.harness.alder import Alder
from bench.mix.workload import PRODUCTS, SQL, Query, Rows


class Link(Protocol):
    """A connection of one thread."""

    def upsert(self, lines: Sequence[bytes]) -> None:
        """Sends orders as JSON lines, and returns once the system has acknowledged them."""
        ...

    def query(self, query: Query) -> Rows:
        """Runs a query. A nested value may be returned as JSON text."""
        ...


class System(NamedTuple):
    """A running system that has the products, and no orders yet.

    ``connect`` is passed to other processes. ``pids`` are the roots of all its process trees.
    ``note`` says how it is set up. ``after_load`` runs once the history is sent, as part of its
    load. ``segments`` counts the segments or parts of the orders.
    """

    connect: Callable[[], Link]
    pids: Sequence[int]
    note: str
    after_load: Callable[[], object] = lambda: None
    segments: Callable[[], int] = lambda: 0


Starter = Callable[[Path], AbstractContextManager[System]]
"""Runs a system in an empty folder. Raises MissingError if it is not installed."""


class AlderLink:
    """Implements Link."""

    def __init__(self, target: str) -> None:
        self._connection = alder.connect(target, timeout_s=120)

    def upsert(self, lines: Sequence[bytes]) -> None:
        """Returns once the log has synced the lines."""
        self._connection.append("orders", lines)

    def query(self, query: Query) -> Rows:
        """Runs a query with parameters."""
        return [*map(list, self._connection.execute(SQL[query.kind], query.values).fetchall())]


@contextmanager
def run_alder(start: Callable[[Path], Alder], folder: Path) -> Iterator[System]:
    """Runs a server whose collections have a key, and no other setting."""
    server = start(folder)
    try:
        server.plain.create_collection("orders", key_path="id")
        server.plain.create_collection("products", key_path="product")
        server.plain.append("products", PRODUCTS)
        yield System(
            partial(AlderLink, server.target),
            [server.pid],
            "a key for each collection, and otherwise default settings; every append is synced",
            segments=lambda: sum(one.segments for one in server.plain.status().shards("orders")),
        )
    finally:
        server.stop()
