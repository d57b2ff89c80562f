"""The interfaces of all kinds of index.

An :class:`IndexKind` has no state. It turns the values of a column into blocks to store, and opens
stored blocks as a :class:`ColumnIndex`, which finds the rows for a condition. A
:class:`ColumnIndex` reads its blocks through :class:`ColumnBlocks`.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Final, Protocol, TypeVar

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray

from leaf.format.dictionary import Encoded
from leaf.format.postings import HashedRows
from leaf.format.segment_meta import Block, ColumnMeta, Index, IndexMeta
from leaf.indexes.entries import Checked, Entries, entries_of
from leaf.indexes.row_sets import RowSet

T = TypeVar("T")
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
    """A column to be indexed, with at least one value.

    ``kept`` is the column as it is stored: its values, or a dictionary and codes. ``hashes``: the
    hashes of the values with their rows, if they have been computed already.
    """

    number: int
    tag: str
    kept: pa.Array | Encoded
    hashes: HashedRows | None = None

    @property
    def encoded(self) -> Encoded | None:
        """The dictionary and the codes, if the column is stored in this way."""
        return self.kept if isinstance(self.kept, Encoded) else None

    @property
    def values(self) -> pa.Array:
        """The column's values, decoded if the column is dictionary-encoded."""
        kept = self.kept
        return kept.terms.take(kept.codes) if isinstance(kept, Encoded) else kept

    @property
    def entries(self) -> Entries:
        """The values, or the elements if values are lists, with their rows."""
        return entries_of(self.values)


@dataclass(frozen=True, slots=True)
class Built:
    """A newly built index: its metadata and its blocks."""

    meta: IndexMeta
    blocks: tuple[Block, ...]


@dataclass(frozen=True, slots=True)
class Candidates:
    """The rows that may meet a condition; all other rows certainly don't.

    ``count`` is an upper bound on the number of rows. If ``exact`` is set, there are exactly
    ``count`` rows and all meet the condition, so they need no further check. ``unread`` estimates
    the cost of calling ``rows``: how many row numbers must still be read or sorted. ``rows`` may
    raise AlderError(CORRUPT).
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

    def terms(self) -> pa.Array:
        """The distinct values in the column's dictionary, ascending."""
        ...

    def stored(self, part: int, page: int = 0) -> bytes | None:
        """A block of the index; None if it does not exist."""
        ...

    def decoded(
        self, part: int, page: int, load: Callable[[bytes, str], T], size_bytes: Callable[[T], int]
    ) -> T:
        """The decoded content of a block that must exist, from the cache if possible.

        Otherwise ``load`` decodes it; its arguments are the block and its name for error messages.
        """
        ...

    def what(self) -> str:
        """The name of the index in error messages."""
        ...


class ColumnIndex(Protocol):
    """An opened index of one column of a segment."""

    @property
    def kind(self) -> str:
        """The name that queries use to disable this index, from `index_settings.ACCESS_KINDS`."""
        ...

    @property
    def path(self) -> str:
        """The name of the index in reports for users, such as EXPLAIN."""
        ...

    def find(self, operator: str, values: Sequence[Scalar]) -> Candidates | None:
        """The rows that may meet a condition; None if this index does not support it.

        The values have the stored type of the column: booleans and times are integers.
        """
        ...

    def check(self, column: pa.Array) -> Checked:
        """Verifies every index entry against the column's values. Raises AlderError(CORRUPT)."""
        ...


class IndexKind(Protocol):
    """A kind of index: builds such an index for a column and opens stored ones."""

    @property
    def index(self) -> Index:
        """The name of this kind in segment metadata."""
        ...

    def build(self, column: Column, options: Mapping[str, str]) -> Built | None:
        """Builds the index of a column; None if this kind does not suit its values."""
        ...

    def needed(self, number: int, details: Mapping[str, int]) -> set[bytes]:
        """The key suffixes of all blocks that the index of column ``number`` needs."""
        ...

    def open(self, blocks: ColumnBlocks, details: Mapping[str, int]) -> ColumnIndex:
        """Opens a stored index. Blocks are read later, when they are needed."""
        ...


class PartwiseKind(IndexKind, Protocol):
    """A kind of index that can be built from several ranges of rows, one at a time.

    This is for columns that are too large to be decoded at once.
    """

    @property
    def tags(self) -> frozenset[str]:
        """The type tags of the columns that this kind can index."""
        ...

    def part(self, values: pa.Array, first_row: int) -> Part:
        """Builds the index data for one range of rows. The result can be sent between processes."""
        ...

    def joined(self, number: int, parts: Sequence[Part]) -> Built:
        """Combines the data of all ranges of rows into the index of a column."""
        ...
