"""Segment metadata: the columns, how each is stored and indexed, and their zone maps.

This module also defines the keys of a segment's blocks: the segment number and a suffix.
"""

import struct
from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import StrEnum
from typing import Any, Final

import orjson

from alder.common_errors import unsupported
from leaf.format.frame import BASE_VERSION, FRAME_FORMAT, LISTS_VERSION, framed, unframed
from leaf.format.zonemap import Zone

_SUFFIX: Final = struct.Struct(">IBI")
META_SUFFIX: Final = b"\xff" * 4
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
_PARTS: Final = range(WORD_PAGE + 1)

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
    shorter. The pages of an all-null zone are not stored. ``coded`` is True if the column is
    dictionary-encoded. ``spellings`` are those of a string column
    (:mod:`alder_common.sql.spellings`), ascending, or None if they were not noted. Older releases
    ignore them.
    """

    number: int
    page_rows: int
    zone_rows: int
    coded: bool
    indexes: tuple[IndexMeta, ...]
    zones: tuple[Zone, ...]
    spellings: tuple[str, ...] | None = None

    @property
    def rows(self) -> int:
        """The number of rows of the segment or, for a member column, of elements."""
        return (len(self.zones) - 1) * self.zone_rows + self.zones[-1].rows

    @property
    def values(self) -> int:
        """The number of non-null values in the column."""
        return sum(zone.rows - zone.nulls for zone in self.zones)

    @property
    def pages(self) -> int:
        """The number of pages in the column, including all-null pages that are not stored."""
        return -(-self.rows // self.page_rows)

    def zone_of_page(self, page: int) -> Zone:
        """The zone map entry that covers the given page."""
        return self.zones[page * self.page_rows // self.zone_rows]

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
    ``last_row_ids`` has the segment's largest row id from each source partition. ``columns``
    includes the member columns of the fields in ``lists``, and those of :func:`sparse_names`.
    ``sparse`` has the number of entries by type and path, in the order in which they are stored.
    """

    rows: int
    last_row_ids: tuple[int, ...]
    columns: Mapping[str, ColumnMeta]
    cluster_by: tuple[str, ...] = ()
    lists: Mapping[str, ListsMeta] = field(default_factory=dict)
    sparse: Mapping[str, Mapping[str, int]] = field(default_factory=dict)

    def member_columns(self, path: str) -> list[str]:
        """The stored member columns of a field."""
        names = self.lists[path].values if path in self.lists else ()
        return [name for name in names if name in self.columns]

    def row_columns(self) -> list[str]:
        """The columns whose rows are those of the segment, and not elements or entries."""
        others = {name for one in self.lists.values() for name in one.values}
        others.update(*map(sparse_names, self.sparse))
        return [name for name in self.columns if name not in others]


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


def encode_meta(meta: SegmentMeta) -> bytes:
    """Serializes a segment's metadata as a block."""
    return framed(
        orjson.dumps(
            {
                "rows": meta.rows,
                "last_births": meta.last_row_ids,
                "columns": meta.columns,
                "cluster_by": meta.cluster_by,
                **({"lists": meta.lists} if meta.lists else {}),
                **({"sparse": meta.sparse} if meta.sparse else {}),
            }
        ),
        FRAME_FORMAT if meta.sparse else LISTS_VERSION if meta.lists else BASE_VERSION,
    )


def decode_meta(data: bytes, what: str) -> SegmentMeta:
    """Decodes a segment's stored metadata.

    Raises AlderError(CORRUPT) if the checksum is wrong. Raises AlderError(UNSUPPORTED) if the block
    is intact but has content that this version of Alder does not know, such as a new kind of index.
    """
    try:
        fields = orjson.loads(unframed(data, what))
        columns = {name: _column(entry) for name, entry in fields["columns"].items()}
        return SegmentMeta(
            _count(fields["rows"]),
            tuple(map(_count, fields["last_births"])),
            columns,
            tuple(fields["cluster_by"]),
            {path: _lists(entry) for path, entry in fields.get("lists", {}).items()},
            {tag: _counts(entry) for tag, entry in fields.get("sparse", {}).items()},
        )
    except (orjson.JSONDecodeError, AttributeError, TypeError, KeyError, ValueError) as error:
        raise unsupported(
            f"{what} is intact, but this version of Alder can't interpret it ({error}); run the "
            "version that wrote it"
        ) from error


def _column(entry: Mapping[str, Any]) -> ColumnMeta:
    return ColumnMeta(
        number=_count(entry["number"]),
        page_rows=_count(entry["page_rows"], 1),
        zone_rows=_count(entry["zone_rows"], 1),
        coded=bool(entry["coded"]),
        indexes=tuple(_index(index) for index in entry["indexes"]),
        zones=tuple(_zone(zone) for zone in entry["zones"]),
        spellings=None if entry.get("spellings") is None else tuple(map(str, entry["spellings"])),
    )


def _lists(entry: Mapping[str, Any]) -> ListsMeta:
    return ListsMeta(
        tuple(map(str, entry["structure"])),
        _counts(entry["values"]),
        _counts(entry["rows"]),
        {path: tuple(map(_count, starts)) for path, starts in entry["starts"].items()},
    )


def _index(entry: Mapping[str, Any]) -> IndexMeta:
    details = {name: _count(value) for name, value in entry["details"].items()}
    return IndexMeta(Index(entry["kind"]), details)


def _zone(entry: Mapping[str, Any]) -> Zone:
    zone = Zone(**entry)
    _count(zone.rows)
    _count(zone.nulls)
    return zone


def _counts(entry: Mapping[str, Any]) -> dict[str, int]:
    return {name: _count(count) for name, count in entry.items()}


def _count(value: object, least: int = 0) -> int:
    """Raises ValueError if a value is not an integer, or is below the minimum ``least``."""
    if type(value) is not int or value < least:
        raise ValueError(f"expected an integer of at least {least}, got {value!r}")
    return value
