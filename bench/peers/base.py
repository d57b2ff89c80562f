"""The interfaces of peers, with one protocol per capability.

Each row uses the peers that have the capability it needs. Constructing a peer with an empty folder
starts it. The constructor raises :class:`MissingError` if the peer's package or program is not
available.
"""

from collections.abc import Sequence
from pathlib import Path
from typing import ClassVar, Protocol, runtime_checkable

Rows = list[tuple[object, ...]]
Terms = Sequence[tuple[str, str]]
"""ANDed equality conditions, each a dotted document path and the string that it must equal."""
NO_LIMIT_S = 1e9


class MissingError(Exception):
    """A peer can't run on this machine. The message gives the reason."""


class Peer(Protocol):
    """A system that Alder is compared with, on the JSONBench events."""

    name: ClassVar[str]
    indexes_every_field: ClassVar[bool]
    note: ClassVar[str]
    """The configuration choices for this peer, shown with the results."""

    def load(self, path: Path, seconds_max: float = NO_LIMIT_S) -> int:
        """Loads a file of JSON lines, and returns the number of durable, queryable events.

        A peer may stop reading the file after ``seconds_max``.
        """
        ...

    def size_bytes(self) -> int:
        """The disk usage of the loaded events."""
        ...

    def close(self) -> None:
        """Stops the peer and keeps its files."""
        ...


@runtime_checkable
class Aggregations(Peer, Protocol):
    """A peer that can run the JSONBench queries with exact results."""

    def run_query(self, query: str) -> Rows:
        """Runs one of Q1 to Q5, and returns its rows normalized for comparison."""
        ...


@runtime_checkable
class Search(Peer, Protocol):
    """A peer that can filter documents by ANDed terms."""

    def count(self, terms: Terms) -> int:
        """Counts the documents that match the terms."""
        ...

    def newest(self, terms: Terms, limit: int) -> list[int]:
        """``time_us`` of the newest matching documents, which are fetched whole."""
        ...


@runtime_checkable
class TimedSearch(Search, Protocol):
    """A peer that reports its server-side time, excluding the round trip."""

    def server_ms(self, terms: Terms) -> float:
        """The milliseconds spent planning and executing one count."""
        ...


@runtime_checkable
class Lookup(Peer, Protocol):
    """A peer that can fetch documents by their zero-based line number in the file."""

    def one(self, row: int) -> str:
        """Fetches one document as JSON text."""
        ...

    def many(self, rows: Sequence[int]) -> list[str]:
        """Fetches several documents as JSON text, in any order."""
        ...


@runtime_checkable
class Stream(Peer, Protocol):
    """A peer that accepts small, durable batches of arbitrary documents while it is queried."""

    def append(self, documents: Sequence[bytes]) -> None:
        """Returns when the documents are durable and visible to queries. Thread-safe."""
        ...

    def appended(self) -> int:
        """Counts the visible documents that :meth:`append` has written."""
        ...


def tree_bytes(folder: Path) -> int:
    """Bytes that the files below a folder occupy on the disk. Hard links count once."""
    files = (path.stat() for path in folder.rglob("*") if path.is_file())
    return sum({one.st_ino: one.st_blocks * 512 for one in files}.values())
