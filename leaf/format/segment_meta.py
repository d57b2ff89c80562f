"""Segment metadata: the columns, how each is stored and indexed, and the bounds of their values.

This module also defines the keys of a segment's blocks: the segment number and a suffix.
"""

import struct
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from enum import StrEnum
from typing import Any, Final

from alder.common_errors import unsupported
from leaf.format import keyspace
from leaf.format.pages import PAGE_ROWS
from leaf.format.zonemap import Bound, Zone, encode_zones, joined_zone

_SUFFIX: Final = struct.Struct(">IBI")
META_SUFFIX: Final = b"\xff" * 4
DIRECTORY_SUFFIX: Final = b"\xff" * 3 + b"\xfe"
LOCATION_SUFFIX: Final = b"\xff" * 3 + b"\xfd"
NOTES_SUFFIX: Final = b"\xff" * 3 + b"\xfc"
"""Only a segment in object storage has these two blocks (:mod:`leaf.format.segment_object`)."""
PAGE: Final = 0
TERMS: Final = 1
TERM_POSTINGS: Final = 2
HASH_PAGE: Final = 3
SORTED_TOP: Final = 4
SORTED_PAGE: Final = 5
TEXT_TOP: Final = 6
TEXT_PAGE: Final = 7
TERM_PAGE: Final = 8
TERM_BITS: Final = 9
NGRAM_PAGE: Final = 10
WORD_ENDS: Final = 11
WORD_PAGE: Final = 12
ZONES: Final = 13
_PARTS: Final = range(ZONES + 1)
_OF_SEGMENT: Final = META_SUFFIX, DIRECTORY_SUFFIX, LOCATION_SUFFIX, NOTES_SUFFIX
COLUMN_PARTS: Final = frozenset({PAGE, TERMS, ZONES})
"""The block kinds that hold a column's values. All other kinds belong to indexes."""

TEMPLATES: Final = "_template"
"""The name of the column that holds each row's template (see ``document_templates``)."""
_SPARSE: Final = "\\sparse"
"""The start of the paths of the columns that hold entries. No field can have such a path."""


class Index(StrEnum):
    """The kinds of column index. Each kind is implemented by a module in `leaf/indexes/`."""

    TERMS = "terms"
    HASHES = "hashes"
    SORTED = "sorted"
    TEXT = "text"
    GEO = "geo"
    NGRAM = "ngram"
    WORDS = "words"


@dataclass(frozen=True, slots=True)
class Block:
    """One RocksDB entry of a segment. Its key is the segment's number followed by ``suffix``."""

    family: str
    suffix: bytes
    value: bytes


@dataclass(frozen=True, slots=True)
class IndexMeta:
    """The metadata of one index of a column; ``details`` are parameters for reading its blocks."""

    kind: Index
    details: Mapping[str, int] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class ColumnMeta:
    """The metadata of one column of a segment.

    The column is stored in pages of ``page_rows`` rows. A zone, the unit of the zone map, consists
    of one or more whole pages and has ``zone_rows`` rows. The last page and the last zone may be
    shorter. The zone map is a block of its own, unless there is only one zone.

    - ``coded``: the column is dictionary-encoded.
    - ``bounds``: the row count, null count, minimum and maximum of the whole column.
    - ``gaps``: a bit for each zone that is all null. The pages of such a zone are not stored.
    - ``common``: a range of values that lies within the bounds of every zone, if there is one. For
      a value in it, the zone map would exclude nothing and need not be read.
    - ``spellings``: those of its strings (:mod:`alder_common.sql.spellings`), ascending, or None
      if they were not noted.
    """

    number: int
    page_rows: int
    zone_rows: int
    coded: bool
    indexes: tuple[IndexMeta, ...]
    bounds: Zone
    gaps: int = 0
    common: tuple[Bound, Bound] | None = None
    spellings: tuple[str, ...] | None = None

    @property
    def rows(self) -> int:
        """The number of rows of the segment or, for a member column, of elements."""
        return self.bounds.rows

    @property
    def values(self) -> int:
        """The number of non-null values in the column."""
        return self.bounds.rows - self.bounds.nulls

    @property
    def pages(self) -> int:
        """The number of pages in the column, including all-null pages that are not stored."""
        return -(-self.bounds.rows // self.page_rows)

    def is_stored(self, page: int) -> bool:
        """False for a page of an all-null zone."""
        return not self.gaps >> (page * self.page_rows // self.zone_rows) & 1

    def rows_of_zone(self, zone: int) -> range:
        """The rows of the given zone."""
        return range(zone * self.zone_rows, min((zone + 1) * self.zone_rows, self.rows))

    def rows_of_page(self, page: int) -> int:
        """The number of rows in the given page."""
        return min(self.page_rows, self.rows - page * self.page_rows)

    def has(self, kind: Index) -> bool:
        """True if the column has an index of this kind."""
        return any(index.kind is kind for index in self.indexes)


@dataclass(frozen=True, slots=True)
class ListsMeta:
    """The metadata of a field whose JSON is stored as skeletons and member columns.

    ``values`` has the number of values of each member column, stored or not. ``rows`` has the
    number of elements for each path of lists, and the segment's rows for "". For what is not
    stored, both may count rows that a merge has dropped. ``starts`` has, for each stored column of
    lengths by its path, the number of elements before each zone.
    """

    structure: tuple[str, ...]
    values: Mapping[str, int]
    rows: Mapping[str, int]
    starts: Mapping[str, tuple[int, ...]]


@dataclass(frozen=True, slots=True)
class SegmentMeta:
    """The metadata of a segment.

    The segment's rows are sorted by the fields listed in ``cluster_by``, then by row id.
    ``first_row_ids`` and ``last_row_ids`` have its smallest and largest row id from each source
    partition. ``columns`` includes the member columns of the fields in ``lists``, and those of
    :func:`sparse_names`.
    ``sparse`` has the number of entries by type and path, in the order in which they are stored.
    ``long_bytes`` is a hint for merges and scans: see :mod:`leaf.segment.long_values`.
    ``index_settings`` is the digest of the index settings with which it was built.
    """

    rows: int
    last_row_ids: tuple[int, ...]
    columns: Mapping[str, ColumnMeta]
    cluster_by: tuple[str, ...] = ()
    lists: Mapping[str, ListsMeta] = field(default_factory=dict)
    sparse: Mapping[str, Mapping[str, int]] = field(default_factory=dict)
    first_row_ids: tuple[int, ...] = ()
    long_bytes: int = 0
    index_settings: int = 0

    @property
    def is_legacy(self) -> bool:
        """True for a segment of a release up to 0.2.

        It has no first row ids and no directory, and its stored metadata includes the zone maps.
        """
        return not self.first_row_ids

    def member_columns(self, path: str) -> list[str]:
        """The stored member columns of a field."""
        names = self.lists[path].values if path in self.lists else ()
        return [name for name in names if name in self.columns]

    def row_columns(self) -> list[str]:
        """The columns whose rows are those of the segment, and not elements or entries."""
        others = {name for one in self.lists.values() for name in one.values}
        others.update(*map(sparse_names, self.sparse))
        return [name for name in self.columns if name not in others]


def column_meta(
    number: int,
    page_rows: int,
    zones: Sequence[Zone],
    indexes: tuple[IndexMeta, ...] = (),
    coded: bool = False,
    spellings: tuple[str, ...] | None = None,
    zone_rows: int = PAGE_ROWS,
) -> ColumnMeta:
    """Builds a column's metadata, with a summary of its zone map."""
    bounds, common = joined_zone(zones), None
    if bounds.low is not None:
        filled: list[Any] = [zone for zone in zones if not zone.empty]
        low, high = max(zone.low for zone in filled), min(zone.high for zone in filled)
        common = (low, high) if low < high else None
    gaps = sum(1 << at for at, zone in enumerate(zones) if zone.empty)
    return ColumnMeta(number, page_rows, zone_rows, coded, indexes, bounds, gaps, common, spellings)


def zone_blocks(number: int, zones: Sequence[Zone]) -> tuple[Block, ...]:
    """The block with a column's zone map. A single zone needs none: it equals the bounds."""
    if len(zones) < 2:
        return ()
    return (Block(keyspace.COLUMNS, suffix(number, ZONES), encode_zones(zones)),)


def dictionary_blocks(number: int, blocks: Sequence[bytes]) -> tuple[Block, ...]:
    """Gives keys to the blocks of a column's dictionary."""
    numbered = enumerate(blocks)
    return tuple(Block(keyspace.COLUMNS, suffix(number, TERMS, at), data) for at, data in numbered)


def sparse_names(tag: str) -> tuple[str, str]:
    """The stored columns for the sparse columns of one type: their values, and the row of each."""
    return f"{tag}:{_SPARSE}", f"int:{_SPARSE} rows of {tag}"


def suffix(column: int, part: int, page: int = 0) -> bytes:
    """Builds the suffix of a column block's store key: the part after the segment number.

    ``part`` is the kind of block, such as PAGE or TERMS.
    """
    return _SUFFIX.pack(column, part, page)


def parts_of(suffix: bytes) -> tuple[int, int, int]:
    """Splits a block's key suffix into the column number, the kind of block and the page number.

    Raises AlderError(UNSUPPORTED) for an unknown kind of block, which another version of Alder must
    have written.
    """
    if len(suffix) == _SUFFIX.size:
        column, part, page = _SUFFIX.unpack(suffix)
        if part in _PARTS:
            return column, part, page
    raise unsupported(
        f"a segment block ({suffix.hex()}) has a type that this version of Alder does not "
        "support; run the version that wrote it"
    )


def family_of(suffix: bytes) -> str:
    """The column family of a block. Raises the same errors as :func:`parts_of`."""
    is_column = suffix in _OF_SEGMENT or parts_of(suffix)[1] in COLUMN_PARTS
    return keyspace.COLUMNS if is_column else keyspace.POSTINGS
