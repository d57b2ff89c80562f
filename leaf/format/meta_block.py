"""The stored form of a segment's metadata.

The block has one line of JSON for the segment, and then one for each column: its name, a tab and
its fields. A query finds the lines of its columns by a byte search and decodes only those, so the
cost of opening a segment hardly depends on its width.

Releases up to 0.2 wrote a single JSON object, which also has the zone maps.
"""

import re
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import replace
from typing import Any, Final

import orjson

from alder.common_errors import unsupported
from alder.errors import AlderError
from leaf.format.frame import FRAME_FORMAT, framed, unframed
from leaf.format.segment_meta import (
    ColumnMeta,
    Index,
    IndexMeta,
    ListsMeta,
    SegmentMeta,
    column_meta,
)
from leaf.format.zonemap import Bound, Zone, Zones

_JSON_LINE: Final = re.compile(rb'\n"json:[^\n]*')
_KINDS: Final = frozenset(Index)
_UNKNOWN: Final = (orjson.JSONDecodeError, AttributeError, TypeError, LookupError, ValueError)


class ColumnLines(Mapping[str, ColumnMeta]):
    """The metadata of a segment's columns, each decoded when it is first needed. Thread-safe.

    A lookup raises AlderError(UNSUPPORTED) for a line that this version can't interpret.
    """

    def __init__(self, lines: bytes, what: str) -> None:
        """Each of the ``lines`` has a line break before and after it."""
        self._lines, self._what = lines, what
        self._known: dict[str, ColumnMeta | None] = {}

    def get(self, name: str) -> ColumnMeta | None:  # type: ignore[override]
        """The metadata of a column; None if the segment does not have it."""
        if name in self._known:
            return self._known[name]
        key, found = b"\n" + orjson.dumps(name) + b"\t", None
        if (begin := self._lines.find(key)) >= 0:
            begin += len(key)
            try:
                found = _column(orjson.loads(self._lines[begin : self._lines.index(b"\n", begin)]))
            except _UNKNOWN as error:
                raise _unknown(self._what, error) from error
        self._known[name] = found
        return found

    def __getitem__(self, name: str) -> ColumnMeta:
        if (found := self._known.get(name) or self.get(name)) is None:
            raise KeyError(name)
        return found

    def __contains__(self, name: Any) -> bool:
        return (self._known.get(name) or self.get(name)) is not None

    def __iter__(self) -> Iterator[str]:
        names = (line.partition(b"\t")[0] for line in self._lines.split(b"\n")[1:-1])
        with _interpreting(self._what):
            decoded: list[str] = orjson.loads(b"[%b]" % b",".join(names))
        return iter(decoded)

    def __len__(self) -> int:
        return self._lines.count(b"\n") - 1

    def json_and_texts(self) -> ColumnLines:
        """At least the columns of JSON, and those with a text index."""
        if b'["text",' in self._lines:
            return self
        return ColumnLines(b"".join([*_JSON_LINE.findall(self._lines), b"\n"]), self._what)


def encode_meta(meta: SegmentMeta) -> bytes:
    """Serializes a segment's metadata as a block."""
    head = {
        "rows": meta.rows,
        "first_births": meta.first_row_ids,
        "last_births": meta.last_row_ids,
        "cluster_by": meta.cluster_by,
        "lists": meta.lists,
        "sparse": meta.sparse,
        "kinds": sorted({index.kind for one in meta.columns.values() for index in one.indexes}),
    }
    if meta.long_bytes:
        head["long_bytes"] = meta.long_bytes
    if meta.index_settings:
        head["index_settings"] = meta.index_settings
    lines = [orjson.dumps(name) + b"\t" + _line(one) for name, one in meta.columns.items()]
    return framed(b"\n".join([orjson.dumps(head), *lines, b""]), FRAME_FORMAT)


def decode_meta(data: bytes, what: str, with_lists: bool = True) -> SegmentMeta:
    """Decodes a segment's stored metadata. Leaving out the ``lists`` halves the time.

    Raises AlderError(CORRUPT) if the checksum is wrong. Raises AlderError(UNSUPPORTED) if the block
    is intact but has content that this version of Alder does not know, such as a new kind of index.
    """
    head, newline, lines = unframed(data, what).partition(b"\n")
    with _interpreting(what):
        fields = orjson.loads(head)
        if unknown := {*fields.get("kinds", ())} - _KINDS:
            raise ValueError(f"unknown kinds of index: {unknown}")
        lists = fields.get("lists", {}) if with_lists or not newline else {}
        meta = SegmentMeta(
            _count(fields["rows"]),
            tuple(map(_count, fields["last_births"])),
            ColumnLines(newline + lines, what),
            tuple(fields["cluster_by"]),
            {path: _lists(entry) for path, entry in lists.items()},
            {tag: _counts(entry) for tag, entry in fields.get("sparse", {}).items()},
            tuple(map(_count, fields.get("first_births", ()))),
            _count(fields.get("long_bytes", 0)),
            _count(fields.get("index_settings", 0)),
        )
        if newline:
            return meta
        columns = {name: _legacy_column(entry) for name, entry in fields["columns"].items()}
        return replace(meta, columns=columns)


def decode_column(data: bytes, name: str, what: str) -> ColumnMeta | None:
    """Decodes only one column of a block from :func:`encode_meta`; None if it is not listed."""
    return ColumnLines(unframed(data, what), what).get(name)


def legacy_zones(data: bytes, what: str) -> dict[int, Zones]:
    """The zone maps in the metadata of a release up to 0.2, by column number."""
    with _interpreting(what):
        columns = orjson.loads(unframed(data, what))["columns"].values()
        return {entry["number"]: Zones.of(_legacy_zones(entry)) for entry in columns}


def _line(meta: ColumnMeta) -> bytes:
    bounds, indexes = meta.bounds, [(one.kind, one.details) for one in meta.indexes]
    layout = meta.number, meta.page_rows, meta.zone_rows, meta.coded, indexes
    summary = bounds.rows, bounds.nulls, bounds.low, bounds.high, f"{meta.gaps:x}", meta.common
    return orjson.dumps([*layout, *summary, meta.spellings])


def _column(entry: list[Any]) -> ColumnMeta:
    number, page_rows, zone_rows, coded, indexes, rows, nulls, low, high, gaps, *rest = entry
    common, spellings = rest
    return ColumnMeta(
        _count(number),
        _count(page_rows, 1),
        _count(zone_rows, 1),
        bool(coded),
        tuple(IndexMeta(Index(kind), _counts(details)) for kind, details in indexes),
        _zone(rows, nulls, low, high),
        int(gaps, 16),
        None if common is None else (common[0], common[1]),
        _spellings(spellings),
    )


def _legacy_column(entry: Mapping[str, Any]) -> ColumnMeta:
    return column_meta(
        _count(entry["number"]),
        _count(entry["page_rows"], 1),
        _legacy_zones(entry),
        tuple(IndexMeta(Index(one["kind"]), _counts(one["details"])) for one in entry["indexes"]),
        bool(entry["coded"]),
        _spellings(entry.get("spellings")),
        _count(entry["zone_rows"], 1),
    )


def _legacy_zones(entry: Mapping[str, Any]) -> list[Zone]:
    return [_zone(**zone) for zone in entry["zones"]]


def _zone(rows: int, nulls: int, low: Bound | None = None, high: Bound | None = None) -> Zone:
    return Zone(_count(rows), _count(nulls), low, high)


def _spellings(entry: list[str] | None) -> tuple[str, ...] | None:
    return None if entry is None else tuple(map(str, entry))


def _lists(entry: Mapping[str, Any]) -> ListsMeta:
    return ListsMeta(
        tuple(map(str, entry["structure"])),
        _counts(entry["values"]),
        _counts(entry["rows"]),
        {path: tuple(map(_count, starts)) for path, starts in entry["starts"].items()},
    )


def _counts(entry: Mapping[str, Any]) -> dict[str, int]:
    return {name: _count(count) for name, count in entry.items()}


def _count(value: object, least: int = 0) -> int:
    """Raises ValueError if a value is not an integer, or is below the minimum ``least``."""
    if type(value) is not int or value < least:
        raise ValueError(f"expected an integer of at least {least}, got {value!r}")
    return value


@contextmanager
def _interpreting(what: str) -> Iterator[None]:
    try:
        yield
    except _UNKNOWN as error:
        raise _unknown(what, error) from error


def _unknown(what: str, error: Exception) -> AlderError:
    return unsupported(
        f"{what} is intact, but this version of Alder can't interpret it ({error}); run the "
        "version that wrote it"
    )
