"""The interfaces that every kind of column index implements.

An :class:`IndexKind` is a stateless factory with two jobs. It builds the blocks of an index from a
column's values, and it opens a stored index as a :class:`ColumnIndex`. A :class:`ColumnIndex` finds
the rows for a condition, and reads its blocks through :class:`ColumnBlocks`.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Final, Protocol

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray

from alder.arrow_take import take_rows
from leaf.format.dictionary import Encoded, StoredDictionary
from leaf.format.postings import HashedRows
from leaf.format.segment_meta import Block, ColumnMeta, Index, IndexMeta
from leaf.indexes.entries import Checked, Entries, entries_of
from leaf.indexes.row_sets import RowSet

Scalar = str | int | float
Part = tuple[NDArray[np.generic], ...]
"""Intermediate index data for one range of a column's rows. The arrays depend on the kind."""
ROW_ID: Final = "row id"
"""The type tag of the row id column, in a segment that is not sorted by row id."""
NO_OPTIONS: Final[Mapping[str, str]] = {}
ALWAYS: Final = "always"
"""The build option for an index that the user requested: build it even if it helps little."""


@dataclass(frozen=True, slots=True)
class Column:
    """A column to be indexed. It has at least one non-null value.

    The attribute ``kept`` is the column in its stored form: either plain values, or a dictionary
    and codes. ``hashes`` holds the column's (hash, row) pairs if the caller has already computed
    them.
    """

    number: int
    tag: str
    kept: pa.Array | Encoded
    hashes: HashedRows | None = None

    @property
    def encoded(self) -> Encoded | None:
        """The column's dictionary and codes; None if the column is not dictionary-encoded."""
        return self.kept if isinstance(self.kept, Encoded) else None

    @property
    def values(self) -> pa.Array:
        """The column's values, decoded if the column is dictionary-encoded."""
        kept = self.kept
        return take_rows(kept.terms, kept.codes) if isinstance(kept, Encoded) else kept

    @property
    def entries(self) -> Entries:
        """The (value, row) pairs to index. In a column of lists, each element counts as a value."""
        return entries_of(self.values)


@dataclass(frozen=True, slots=True)
class Built:
    """A newly built index: its metadata and its blocks."""

    meta: IndexMeta
    blocks: tuple[Block, ...]


@dataclass(frozen=True, slots=True)
class Candidates:
    """The result of an index lookup: a superset of the rows that meet a condition.

    - ``count`` is an upper bound on the number of candidate rows.
    - ``exact`` means that there are exactly ``count`` candidates and all of them meet the
      condition, so they need no further check.
    - ``rows`` is a function that loads the candidates. It may raise AlderError(CORRUPT).
    - ``unread`` estimates the cost of loading the candidates. It counts the row numbers that must
      still be read or sorted.
    """

    path: str
    count: int
    exact: bool
    unread: int
    rows: Callable[[], RowSet]


class ColumnBlocks(Protocol):
    """The stored blocks of one column of a segment. Every method may raise AlderError(CORRUPT)."""

    @property
    def name(self) -> str:
        """The stored column's name."""
        ...

    @property
    def meta(self) -> ColumnMeta:
        """The column's metadata."""
        ...

    @property
    def rows(self) -> int:
        """The number of rows in the segment."""
        ...

    def dictionary(self) -> StoredDictionary:
        """The column's distinct values, ascending."""
        ...

    def stored(self, part: int, page: int = 0) -> bytes | None:
        """Reads a block of the column's index, undecoded; None if the block does not exist."""
        ...

    def decoded[T](
        self, part: int, page: int, load: Callable[[bytes, str], T], size_bytes: Callable[[T], int]
    ) -> T:
        """Returns a decoded index block, from the cache if possible. The block must exist.

        On a cache miss, ``load`` is called with the stored bytes and a name for error messages, and
        must return the decoded block.
        """
        ...

    def what(self) -> str:
        """The name of the index in error messages."""
        ...


class ColumnIndex(Protocol):
    """An opened index of one column of a segment."""

    @property
    def kind(self) -> str:
        """The name by which a query can disable this kind of index.

        It is one of `index_settings.ACCESS_KINDS`.
        """
        ...

    @property
    def path(self) -> str:
        """The name of the index in reports for users, such as EXPLAIN."""
        ...

    def find(self, operator: str, values: Sequence[Scalar]) -> Candidates | None:
        """Looks up the rows that may meet a condition; None if the condition is not supported.

        ``values`` must be in the column's stored representation, in which booleans and times are
        integers.
        """
        ...

    def check(self, column: pa.Array) -> Checked:
        """Verifies every index entry against the column's values. Raises AlderError(CORRUPT)."""
        ...


class IndexKind(Protocol):
    """A factory for one kind of index, which builds new indexes and opens stored ones."""

    @property
    def index(self) -> Index:
        """The name under which this kind of index is recorded in segment metadata."""
        ...

    def build(self, column: Column, options: Mapping[str, str]) -> Built | None:
        """Builds the index of a column; None if this kind of index does not suit the column."""
        ...

    def needed(self, number: int, details: Mapping[str, int]) -> set[bytes]:
        """The key suffixes of the blocks that the index needs, in a segment with no directory."""
        ...

    def open(self, blocks: ColumnBlocks, details: Mapping[str, int]) -> ColumnIndex:
        """Opens a stored index. The index reads its blocks lazily, when a lookup needs them."""
        ...


class PartwiseKind(IndexKind, Protocol):
    """A kind of index that can be built incrementally, one range of rows at a time.

    Segment merges use it for columns that are too large to be decoded at once.
    """

    @property
    def tags(self) -> frozenset[str]:
        """The column types (such as ``string``) that this kind of index supports."""
        ...

    def part(self, values: pa.Array, first_row: int) -> Part:
        """Builds intermediate index data for one range of rows.

        The method :meth:`joined` later combines the data of all ranges. The data can be sent
        between processes.
        """
        ...

    def joined(self, number: int, parts: Sequence[Part]) -> Built:
        """Builds a column's index from the intermediate data of each of its row ranges."""
        ...
