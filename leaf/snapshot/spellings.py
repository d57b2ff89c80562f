"""Finds a shard's spellings (:mod:`alder_common.sql.spellings`), and checks assumed ones.

The spellings are those of all stored rows, whatever the cut of a query, so they are cheap to keep.
A segment in object storage keeps *notes* of them on the disk. Otherwise planning any query would
fetch a column of every segment.
"""

from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from functools import partial, reduce
from math import inf
from typing import Final, NamedTuple

import pyarrow as pa
import pyarrow.compute as pc

from alder.catalog import paths
from alder.catalog.field_types import EMPTY_LIST, column_name, single_sql_type, split_column_name
from alder.catalog.sql_types import SqlType
from alder.errors import AlderError, Reason
from alder.v1 import leaf_pb2
from alder_common.catalog import members
from alder_common.catalog.schema import Schema
from alder_common.lru import LruCache
from alder_common.sql import common_types, declared_types, integer_widths, lookalikes
from alder_common.sql.inner_strings import (
    MAPS,
    OVERLAP,
    PRESENT,
    columns_of,
    is_about_values,
    key_for,
    key_path,
    maps_path,
    merged_for,
    overlap_paths,
    presence_path,
    spellings_inside,
    structure_key,
    structure_path,
)
from alder_common.sql.spellings import ANY, NONE, Spellings, has_numbers, merged, spellings_of
from alder_common.syntax.printing import quote_string
from alder_common.telemetry.metrics import Cache
from leaf.indexes.text import evaluated
from leaf.segment.descriptions import DOCUMENTS
from leaf.segment.read_ahead import Step, reading_ahead
from leaf.segment.reader import Segment
from leaf.snapshot.conversion_flags import conversion_flags
from leaf.snapshot.memtable import MemtableChunk
from leaf.snapshot.rare_values import find_common_forms
from leaf.snapshot.view import ShardView

_PARSED: Final = frozenset({"json", EMPTY_LIST})
_WIDTH: Final = "]"
"""An *aspect* says what to examine in a column: "" for its spellings, or this for its integers.

Before an SQL type, it stands for the flags of a conversion to that type. Before a key of
:mod:`alder_common.sql.lookalikes`, it stands for the flags under that key.
"""
_MAPS: Final = "]{"
_BITS: Final = "]^"
_LONG: Final = "]9"
_PRESENCE: Final = "]@"
"""Before a path, it stands for whether documents have that path."""
_LOOKALIKES: Final = lookalikes.numbers_key(""), lookalikes.times_key(""), lookalikes.order_key("")
_TAILS_MAX: Final = 16_384
"""For how many pairs of a replica and a column the spellings of the live tail are cached."""
_ASPECTS_MAX: Final = 65_536
"""For how many pairs of a segment's column and an aspect the flags are cached."""


class _Examined(NamedTuple):
    """The spellings of one column in a chunk of a live tail."""

    first_block: int
    rows: int
    spellings: Spellings


class StoredSpellings:
    """The spellings in the shards of a leaf. Thread-safe; calls may block on I/O."""

    def __init__(self) -> None:
        self._tails: LruCache[tuple[int, str, str], list[_Examined]] = LruCache(
            _TAILS_MAX, Cache.SPELLINGS
        )
        self._aspects: LruCache[tuple[int, str, str], Spellings] = LruCache(
            _ASPECTS_MAX, Cache.SPELLINGS
        )

    def of(self, views: Iterable[ShardView], key: str) -> Spellings:
        """The spellings or the structure under a key. Raises AlderError(CORRUPT)."""
        found: set[Spellings] = set()
        for view in views:
            if integer_widths.is_bits_key(key):
                found.update(self._bits(view, *integer_widths.columns_of(key)))
                continue
            if integer_widths.is_key(key):
                found.update(self._widths(view, key))
                continue
            if declared_types.is_key(key):
                found.update(self._conversions(view, key))
                continue
            if common_types.is_key(key):
                found.add(find_common_forms(view, key))
                continue
            if path := maps_path(key):
                found.update(self._of_column(view, column_name("json", path), _MAPS))
                continue
            if path := presence_path(key):
                if self._has_path(view, path):
                    return PRESENT
                continue
            if view.schema.overflow:
                return ANY  # Some strings may be only in the documents.
            if twins := overlap_paths(key):
                found.update(_overlaps(view, key, twins))
                continue
            if lookalikes.is_key(key):
                found.update(self._lookalikes(view, key))
                continue
            if structure_path(key) or members.is_member(key):
                found.update(_of_members(view, key))
                continue
            for column in columns_of(key):
                found.update(self._of_column(view, column, ""))
        return reduce(partial(merged_for, key), found, NONE)

    def check(
        self, views: Collection[ShardView], columns: Iterable[leaf_pb2.ColumnBinding]
    ) -> None:
        """Raises AlderError(SCHEMA_CHANGED) if a column has spellings that its plan excludes."""
        if assuming := [one for one in columns if one.HasField("spellings")]:
            known: dict[str, Spellings] = {}

            def stored(key: str) -> Spellings:
                if key not in known:
                    known[key] = self.of(views, key)
                return known[key]

            check_assumptions(assuming, stored)

    def notes_of(self, segment: Segment) -> dict[str, Spellings]:
        """What :meth:`of` would read blocks for, except inside large JSON. Raises CORRUPT."""
        notes, meta = {}, segment.stored_meta
        sparse = (column_name(tag, path) for tag, paths in meta.sparse.items() for path in paths)
        for column in (*segment.ordinary, *sparse):
            tag, path = split_column_name(column)
            is_small = path not in meta.lists and not segment.blocks.is_legacy
            if tag in ("string", "list<string>") or (tag == "json" and is_small):
                notes[_note_of(column, "")] = segment.spellings(column)
            if tag == "string":
                for kind in _LOOKALIKES:
                    aspect = _WIDTH + kind
                    notes[_note_of(column, aspect)] = self._of_segment(segment, column, aspect)
            if integer_widths.has_width(tag):
                notes[_note_of(column, _WIDTH)] = self._width(segment, column)
            if tag in _PARSED:
                own = segment.members(path)
                notes[structure_key(path)] = own.structure
                for name in own.structure if is_small else own.stored:
                    if name.startswith("string:"):
                        key = name.removeprefix("string:")
                        notes[key] = own.spellings(key)
                        for other in (lookalikes.numbers_key(key), lookalikes.times_key(key)):
                            notes[other] = own.lookalikes(other)
        return notes

    def _widths(self, view: ShardView, key: str) -> Iterator[Spellings]:
        for column in integer_widths.columns_of(key):
            yield from self._widths_of_segments(view, column)
            yield from (one.spellings for one in self._of_tail(view, column, _WIDTH))
        path = integer_widths.numbers_path(key)
        if "json" in view.schema.fields.get(path, ()):
            columns = [column_name("json", path)]
            structures = _of_parts(view, structure_key(path), columns, _structure(path))
            if any(column_name(members.OTHER, path) in one for one in structures):
                yield from self._of_column(view, columns[0], _LONG)

    def _lookalikes(self, view: ShardView, key: str) -> Iterator[Spellings]:
        kind, path = lookalikes.split_key(key)
        if not members.is_member(path):
            return self._of_column(view, column_name("string", path), _WIDTH + kind)
        field = members.field_path(path)
        columns = [column_name(tag, field) for tag in _PARSED]
        return _of_parts(view, key, columns, lambda part: part.members(field).lookalikes(key))

    def _has_path(self, view: ShardView, path: str) -> bool:
        """Reads documents until one has the path, the newest first."""
        aspect = _PRESENCE + path
        tail = (_examined(DOCUMENTS, chunk.column(DOCUMENTS, None), aspect) for chunk in view.tail)
        sealed = (self._of_segment(one, DOCUMENTS, aspect) for one in [*view.segments][::-1])
        return any(tail) or any(sealed)

    def _bits(self, view: ShardView, column: str) -> Iterator[Spellings]:
        def of_segment(segment: Segment) -> Spellings:
            bounds = segment.bounds(column)
            return integer_widths.bit_flags(int(bounds.low or 0), int(bounds.high or 0))

        yield from _of_segments(view, _note_of(column, _BITS), [column], of_segment)
        yield from (one.spellings for one in self._of_tail(view, column, _BITS))

    def _conversions(self, view: ShardView, key: str) -> Iterator[Spellings]:
        path, target = declared_types.split_key(key)
        for tag in sorted(view.schema.fields.get(path, ()) if target else ()):
            if single_sql_type(tag) != target:
                yield from self._of_column(view, column_name(tag, path), _WIDTH + target)

    def _of_column(self, view: ShardView, column: str, aspect: str) -> Iterator[Spellings]:
        of_segment = partial(self._of_segment, column=column, aspect=aspect)
        yield from _of_segments(view, _note_of(column, aspect), [column], of_segment)
        yield from (one.spellings for one in self._of_tail(view, column, aspect))

    def _widths_of_segments(self, view: ShardView, column: str) -> Iterable[Spellings]:
        if column.startswith("int:"):
            bounds = view.segments.bounds(column)
            if (bounds.known | (bounds.nulls == bounds.sizes)).all():
                low, high = bounds.lows.min(initial=0), bounds.highs.max(initial=0)
                return [integer_widths.of_bounds(int(low), int(high))]
        examine = partial(self._width, column=column)
        return _of_segments(view, _note_of(column, _WIDTH), [column], examine)

    def _width(self, segment: Segment, column: str) -> Spellings:
        if column.startswith("int:"):
            bounds = segment.bounds(column)
            return integer_widths.of_bounds(int(bounds.low or 0), int(bounds.high or 0))
        if column.startswith("string:") and not has_numbers(segment.spellings(column)):
            return NONE
        return self._of_segment(segment, column, _WIDTH)

    def _of_segment(self, segment: Segment, column: str, aspect: str) -> Spellings:
        if not aspect:
            return segment.spellings(column)
        found = self._aspects.get((segment.scope, column, aspect))
        if found is None:
            found = NONE
            if aspect == _WIDTH + lookalikes.order_key(""):
                sample = range(min(segment.rows, lookalikes.SAMPLE_ROWS))
                found = _examined(column, segment.column(column, sample), aspect)
            found = found or _examined(column, segment.column(column, None), aspect)
            self._aspects.put((segment.scope, column, aspect), found)
        return found

    def _of_tail(self, view: ShardView, column: str, aspect: str) -> list[_Examined]:
        """Examines only the rows that arrived since the last call.

        Chunks are concatenated but never split, so a chunk begins with the rows of earlier chunks.
        """
        earlier = self._tails.get((view.replica, column, aspect)) or []
        ends = [*(chunk.first_block for chunk in view.tail[1:]), inf]
        examined, combine = [], frozenset.union if aspect.startswith(_WIDTH) else merged
        for chunk, end in zip(view.tail, ends, strict=False):
            parts = [one for one in earlier if chunk.first_block <= one.first_block < end]
            if parts and parts[0].first_block != chunk.first_block:
                parts = []  # Another query has examined a newer snapshot.
            found = reduce(combine, (one.spellings for one in parts), NONE)
            rows = sum(one.rows for one in parts)
            if rows < chunk.rows and chunk.has(column):
                new = chunk.columns.column(column).slice(rows)
                found = combine(found, _examined(column, new, aspect))
            examined.append(_Examined(chunk.first_block, chunk.rows, found))
        self._tails.put((view.replica, column, aspect), examined)
        return examined


def _examined(column: str, values: pa.Array | pa.ChunkedArray, aspect: str) -> Spellings:
    if aspect == _WIDTH:
        return integer_widths.of_values(values)
    if aspect.startswith(_PRESENCE):
        pointer = quote_string(paths.json_pointer(paths.split(aspect.removeprefix(_PRESENCE))))
        has_path = evaluated(
            f"bool_or(json_exists(t::VARCHAR, {pointer}))", values.cast(pa.string())
        )
        return PRESENT if has_path[0].as_py() else NONE
    if aspect == _BITS:
        return integer_widths.bit_flags(*pc.min_max(values).as_py().values())
    if aspect == _LONG:
        has_number = pc.any(pc.match_substring_regex(values, r"^-?\d")).as_py()
        return integer_widths.LONG if has_number else NONE
    if aspect == _MAPS:
        return MAPS if pc.any(pc.match_substring_regex(values, r'^\{\s*"')).as_py() else NONE
    if lookalikes.is_key(key := aspect.removeprefix(_WIDTH)):
        return lookalikes.find_flags(key, values)
    if aspect.startswith(_WIDTH):
        target = SqlType(aspect.removeprefix(_WIDTH))
        return conversion_flags(split_column_name(column)[0], values, target)
    is_text = column.startswith("string:")
    return spellings_of(values) if is_text else spellings_inside(column, values)


def _of_members(view: ShardView, key: str) -> Iterator[Spellings]:
    """The structure of a field, or the spellings of a aspect, in each part of a shard."""
    path = members.field_path(structure_path(key) or key)
    columns = [column_name(tag, path) for tag in _PARSED]
    if structure_path(key):
        yield from _of_parts(view, structure_key(path), columns, _structure(path))
        yield other_values(view.schema, path)
    else:
        yield from _of_parts(view, key, columns, lambda part: part.members(path).spellings(key))


def _overlaps(view: ShardView, key: str, twins: Sequence[str]) -> Iterator[Spellings]:
    """For each part of a shard, whether one of its rows has values at two of these paths."""
    fields = view.schema.fields
    columns = [column_name(tag, path) for path in twins for tag in sorted(fields.get(path, ()))]

    def examine(part: Segment | MemtableChunk) -> Spellings:
        if isinstance(part, MemtableChunk):
            stored = list(filter(part.has, columns))
        else:
            stored = [column for column in columns if not part.summary(column).empty]
        if len({split_column_name(column)[1] for column in stored}) < 2:
            return NONE
        counts = (part.column(column, None).is_valid().cast(pa.int32()) for column in stored)
        return OVERLAP if pc.max(reduce(pc.add, counts)).as_py() > 1 else NONE

    return _of_parts(view, key, columns, examine)


def _structure(path: str) -> Callable[[Segment | MemtableChunk], Spellings]:
    return lambda part: part.members(path).structure


def _of_parts(
    view: ShardView,
    key: str,
    columns: Sequence[str],
    examine: Callable[[Segment | MemtableChunk], Spellings],
) -> Iterator[Spellings]:
    yield from _of_segments(view, key, columns, examine)
    yield from (examine(chunk) for chunk in view.tail if any(map(chunk.has, columns)))


def _of_segments(
    view: ShardView, key: str, columns: Sequence[str], examine: Callable[[Segment], Spellings]
) -> frozenset[Spellings]:
    """The distinct results for the segments that have one of the columns. Each is examined once."""
    segments, name, distinct = (
        view.segments,
        ("spellings", key, *columns),
        dict[Spellings, Spellings](),
    )

    def of(segment: Segment) -> Spellings | None:
        if all(segment.summary(column).empty for column in columns):
            return None
        found = segment.blocks.notes().get(key) if segment.blocks.location else None
        return distinct.setdefault(found := examine(segment) if found is None else found, found)

    def of_all() -> frozenset[Spellings]:
        with reading_ahead((Step(one, None) for one in segments), columns):
            return frozenset(segments.each(name, of, object)) - {None}

    return segments.derived(name, of_all)


def _note_of(column: str, aspect: str) -> str:
    return f"\0{column}\0{aspect}"


def other_values(schema: Schema, path: str) -> members.Structure:
    """Flags for the values of a field that are not stored as JSON, and so have no members."""
    tags, prefix = schema.fields.get(path, frozenset()) - _PARSED, path + "."
    found = {members.elements(path) if tag.startswith("list") else path for tag in tags}
    if any(one.startswith(prefix) for one in schema.fields):
        found.add(path)
    return frozenset(column_name(members.OTHER, one) for one in found)


def check_assumptions(
    columns: Iterable[leaf_pb2.ColumnBinding], stored: Callable[[str], Spellings]
) -> None:
    """Raises AlderError(SCHEMA_CHANGED) if what is ``stored`` under a key contradicts a plan."""
    for binding in columns:
        for key, assumed in _assumed(binding).items():
            if assumed == ANY:
                continue
            if path := structure_path(key):
                found = stored(structure_key(members.field_path(path)))
                found = found if found == ANY else members.narrowed(found, path)
                what = f"the lists in {members.field_path(path)!r} have members or types"
            elif integer_widths.is_key(key):
                found, what = stored(key), "a field has integers of a size"
            elif is_about_values(key):
                found, what = stored(key), "a field has values of a form"
            else:
                found, name = stored(key), members.shown(key_path(key))
                what = f"the strings in {name!r} include times or numbers in a format"
            if merged_for(key, assumed, found) != assumed:
                raise AlderError(
                    Reason.SCHEMA_CHANGED,
                    f"{what} that the plan does not know; run the query again",
                    spellings="structure" if path else ",".join(sorted(found)),
                )


def _assumed(binding: leaf_pb2.ColumnBinding) -> dict[str, Spellings]:
    """The spellings that a fragment assumes for a column, by key."""
    if not binding.HasField("spellings"):
        return {}
    sent = {key_for(binding.path, binding.types): binding.spellings, **binding.spellings.keys}
    return {key: frozenset(one.flags) for key, one in sent.items()}
