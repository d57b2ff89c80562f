"""Batches: the rows that one thread reads at a time, from a segment or a chunk of the live tail.

A batch reads each column only when it is needed, and only for the rows that are still left. So a
scan reads the columns of its conditions first, narrows the batch, and then reads the others.
"""

import threading
from collections.abc import Callable, Hashable, Iterator, Sequence
from functools import partial
from itertools import chain
from typing import Final, cast

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray

from alder.arrow_take import take_rows
from alder.catalog.field_types import split_column_name
from alder_common.arrays.buffers import (
    converted,
    numbers_of,
    short_decimal,
    single_array,
    taken,
    validity,
)
from alder_common.catalog import members
from alder_common.fragments.derived_columns import derived_column
from alder_common.records.row_layout import LAYOUTS
from leaf.format.pages import PAGE_BYTES_TARGET, PAGE_ROWS, decoding
from leaf.format.shredding import member_type
from leaf.format.string_runs import Strings
from leaf.indexes.row_sets import RowSet
from leaf.rows.pushed_rows import column_type
from leaf.rows.row_ids import Streams
from leaf.segment.builder import PAGE_ROWS_MIN
from leaf.segment.columns import SPAN_ROWS_MAX
from leaf.segment.descriptions import DOCUMENTS
from leaf.segment.members import Members
from leaf.segment.page_cache import ENTRY_BYTES, PageCache
from leaf.segment.reader import Segment
from leaf.snapshot.derived_values import ordinary_columns
from leaf.snapshot.memtable import MemtableChunk
from leaf.snapshot.selection import (
    ColumnNeeds,
    MemberColumn,
    Rows,
    SelectedRows,
    row_id_columns,
    stored_column,
)

BATCH_BYTES_MAX: Final = 16 << 20
"""A batch of wide rows has fewer rows, so that it stays below this size."""
_ESTIMATE_BYTES_MAX: Final = PAGE_BYTES_TARGET // PAGE_ROWS_MIN
"""The size of a page reveals that of its values only up to this."""
CODED: Final = pa.dictionary(pa.int32(), pa.string())
_CODED_TERMS_MAX: Final = 2048
"""DuckDB converts a dictionary again for every batch, so it gets larger ones as string views."""
_TAKEN_SHARE: Final = 8
"""If a batch has fewer than 1/N as many rows as a dictionary has terms, its strings are copied."""
_VIEW: Final = np.dtype("V16")
_KNOWN_JSON: Final = {"ARROW:extension:name": "arrow.json"}
"""Spares DuckDB a cast to JSON, which would parse 2,048 documents in many times their size."""


class Part:
    """A segment or a chunk of the live tail, with what one scan has computed for all its batches.

    Dictionaries are held here as well as in the cache, which may have no room for them. An operator
    that reads all rows in every query passes ``cache``. Columns are then cached whole, and so is
    what is derived from their dictionaries.
    """

    def __init__(
        self, data: Segment | MemtableChunk, streams: Streams, cache: PageCache | None = None
    ) -> None:
        self.cache: Final = cache
        self.data: Final = data
        self.streams: Final = streams
        self._lock = threading.RLock()
        self._shared: dict[Hashable, object] = {}

    def once[T](self, key: Hashable, compute: Callable[[], T]) -> T:
        """The result of ``compute``, which only the first batch that needs it calls."""
        if key not in self._shared:
            with self._lock:
                if key not in self._shared:
                    self._shared[key] = compute()
        return cast(T, self._shared[key])

    def derived[T](self, key: Hashable, compute: Callable[[], T], size_bytes: int) -> T:
        """Like :meth:`once`, but the result outlives the scan if the part has a cache."""
        data = self.data
        if self.cache is None or not isinstance(data, Segment):
            return self.once(key, compute)
        return self.cache.get_or_load(
            (data.scope, key), compute, lambda _: size_bytes + ENTRY_BYTES + len(repr(key)), data
        )

    def dictionary(self, name: str) -> pa.Array | None:
        """The terms of a column, or None if it is not stored as codes."""
        data = self.data
        if own := self.members(name):
            return self.once(name, lambda: own.dictionary(name))
        if not isinstance(data, Segment) or not data.is_coded(name):
            return None
        return self.once(name, lambda: data.dictionary(name))

    def members(self, name: str) -> Members | None:
        """The reader of a member column; None for any other column."""
        tag, path = split_column_name(name)
        return self._lists(path) if tag == members.LIST or members.is_member(path) else None

    def member_bytes(self, name: str) -> int:
        """Estimates the memory of one value of a member column."""
        return self._lists(split_column_name(name)[1]).row_bytes(name)

    def offsets(self, path: str) -> Rows:
        """Where each list at a path begins among all their elements, and where the last ends."""
        return self.once(("offsets", path), lambda: self._lists(path).offsets(path))

    def _lists(self, path: str) -> Members:
        field = members.field_path(path)
        return self.once(("members", field), lambda: self.data.members(field))

    def batches(
        self, rows: Rows | None, row_bytes: int, columns: Sequence[str] = ()
    ) -> Iterator[Batch]:
        """Divides ascending rows (None: all) into batches within one span each, unless few."""
        size = SPAN_ROWS_MAX
        if isinstance(self.data, Segment):
            size = min(size, self.data.batch_rows(columns))
        while size > PAGE_ROWS and size * row_bytes > BATCH_BYTES_MAX:
            size //= 2
        total = self.data.rows
        long_bytes = _long_row_bytes(self.data, row_bytes)
        while size > PAGE_ROWS_MIN and size * long_bytes > BATCH_BYTES_MAX:
            size //= 2
        if rows is None:
            yield from (
                Batch(self, range(at, min(at + size, total))) for at in range(0, total, size)
            )
            return
        few = len(rows) <= size // 2
        for own in [rows] if few else np.split(rows, rows.searchsorted(range(size, total, size))):
            if len(own):
                first, end = int(own[0]), int(own[-1]) + 1
                yield Batch(self, range(first, end) if end - first == len(own) else own)


class Batch:
    """At least one row of a part, and the columns that were read for them. For one thread."""

    def __init__(self, part: Part, rows: Rows | range) -> None:
        self.part: Final = part
        self.rows: Final = rows
        self._columns: dict[str, pa.Array] = {}
        self._strings: dict[str, Strings] = {}
        self._wider: tuple[Batch, Rows] | None = None

    def __len__(self) -> int:
        return len(self.rows)

    def numbers(self) -> Rows:
        """The numbers of the rows in their part."""
        rows = self.rows
        return np.arange(rows.start, rows.stop) if isinstance(rows, range) else rows

    def narrowed(self, mask: NDArray[np.bool_]) -> Batch:
        """The batch of the rows that the mask marks, of which there must be at least one."""
        places, rows = np.flatnonzero(mask), self.rows
        batch = Batch(self.part, places + rows.start if isinstance(rows, range) else rows[places])
        batch._wider = self, places
        return batch

    def split(self, columns: Sequence[str]) -> list[Rows | range]:
        """Divides the rows into those of batches whose stored columns take little memory."""
        rows = None if len(self) == self.part.data.rows else self.numbers()
        batches = self.part.batches(rows, row_bytes(columns, self.part.data), columns)
        return [one.rows for one in batches]

    def elements(self, path: str) -> tuple[Batch, Rows]:
        """The elements of the rows' lists at a path, perhaps none, and how many each row has."""
        offsets, rows = self.part.offsets(path), self.rows
        if isinstance(rows, range):
            own = offsets[rows.start : rows.stop + 1]
            return Batch(self.part, range(int(own[0]), int(own[-1]))), np.diff(own)
        begins, ends = offsets[rows], offsets[rows + 1]
        return Batch(self.part, RowSet(None, begins, ends).rows()), ends - begins

    def compact(self, name: str) -> pa.Array:
        """A column as it is cached: codes if the part has a dictionary, and narrow integers."""
        found = self._known(name)
        if found is None:
            data = self.part.data
            if own := self.part.members(name):
                found = own.compact(name, self.rows)
            elif isinstance(data, Segment) and (strings := self._known_strings(name)):
                with decoding(data.blocks.what(f"column {name!r}")):
                    found = strings.array()
            elif isinstance(data, Segment) and name != DOCUMENTS and data.has(name):
                is_whole = self.part.cache is not None and len(self) == data.rows
                found = data.whole(name) if is_whole else data.compact(name, self.rows)
            else:
                found = single_array(stored_column(self.selected(), name))
            self._columns[name] = found
        return found

    def strings(self, name: str) -> Strings:
        """A column of strings for the compiled loops, in its pages unless it is decoded already."""
        data, found = self.part.data, self._known_strings(name)
        if found is None and isinstance(data, Segment) and self._known(name) is None:
            found = data.strings(name, self.rows)
        if found is None:
            return Strings.of_array(self.column(name, pa.string()))
        self._strings[name] = found
        return found

    def column(self, name: str, kind: pa.DataType) -> pa.Array:
        """A column in its own type or, for strings, in a type from :func:`engine_schema`."""
        values, terms = self.compact(name), self.part.dictionary(name)
        if terms is not None:
            if kind == CODED and len(terms) <= max(len(values), _CODED_TERMS_MAX):
                return pa.DictionaryArray.from_arrays(
                    converted(values, pa.int32()), terms, safe=False
                )
            if kind == pa.string_view() and len(values) * _TAKEN_SHARE >= len(terms):
                return self._views(name, values, terms)
            values = take_rows(terms, values)
        if kind == CODED:
            # DuckDB needs no distinct terms, so the strings are not hashed.
            nulls = ~validity(values) if values.null_count else None
            codes = pa.array(np.arange(len(values), dtype=np.int32), mask=nulls)
            return pa.DictionaryArray.from_arrays(codes, values.fill_null(""), safe=False)
        return converted(values, kind)

    def columns(
        self,
        needs: ColumnNeeds,
        types: Sequence[pa.DataType],
        causes: Callable[[Rows], pa.Array] | None = None,
    ) -> list[pa.Array]:
        """The needed columns other than members, in the given types."""
        columns = list(map(self.column, needs.stored, types, strict=False))
        if needs.row_ids:
            row_ids = numbers_of(self.column("_birth", pa.int64()))
            columns += row_id_columns(row_ids, self.part.streams, needs, causes)
        return columns

    def _known(self, name: str) -> pa.Array | None:
        found = self._columns.get(name)
        if found is None and self._wider is not None:
            wider, places = self._wider
            known = wider._known(name)
            if known is not None:
                found = self._columns[name] = taken(known, places)
        return found

    def _known_strings(self, name: str) -> Strings | None:
        if name in self._strings or self._wider is None:
            return self._strings.get(name)
        wider, places = self._wider
        known = wider._known_strings(name)
        return known and known.taken(places)

    def selected(self) -> SelectedRows:
        """The rows as a selection from their part."""
        whole = len(self) == self.part.data.rows
        return SelectedRows(self.part.data, None if whole else self.numbers())

    def _views(self, name: str, codes: pa.Array, terms: pa.Array) -> pa.Array:
        """Strings as references into the dictionary, so that none of them is copied."""
        blocks = cast(Segment, self.part.data).blocks

        def of_terms() -> pa.Array:
            key = b"views:" + name.encode()
            return blocks.cached(
                key, lambda: terms.cast(pa.string_view()), pa.Array.get_total_buffer_size
            )

        _, views, *data = self.part.once(("views", name), of_terms).buffers()
        picked = np.frombuffer(views, _VIEW, len(terms)).take(numbers_of(codes), mode="clip")
        valid = codes.is_valid().buffers()[1] if codes.null_count else None
        buffers = [valid, pa.py_buffer(picked.view(np.uint8)), *data]
        return pa.Array.from_buffers(pa.string_view(), len(codes), buffers)


def engine_schema(
    needs: ColumnNeeds, names: Sequence[str], parts: Sequence[Segment | MemtableChunk]
) -> pa.Schema:
    """The types in which DuckDB reads the needed columns of these parts fastest."""
    types = needs.schema().types
    segments = [part for part in parts if isinstance(part, Segment)]
    for place, name in enumerate(needs.stored):
        having = [one for one in segments if one.has(name)]
        coded = [one for one in having if one.is_coded(name)]
        if column_type(name) == pa.string() and 2 * _rows(coded) > _rows(having):
            largest = max(coded, key=lambda one: one.rows)
            few = len(largest.dictionary(name)) <= _CODED_TERMS_MAX
            types[place] = CODED if few else pa.string_view()
        elif having:
            types[place] = short_decimal(types[place])
        if needs.unnested and column_type(name) == pa.string():
            types[place] = CODED  # Flat rows repeat only the code of a string.
    for place, member in enumerate(needs.members, len(types) - len(needs.members)):
        is_repeated = members.list_path(member.path) != needs.unnested
        types[place] = member.arrow_type(partial(_member_type, segments, member, is_repeated))
    fields = list(map(pa.field, names, types, strict=True))
    for place, name in enumerate(needs.stored):
        if name == DOCUMENTS and types[place] == pa.string():
            fields[place] = fields[place].with_metadata(_KNOWN_JSON)
    return pa.schema(fields)


def _member_type(
    segments: Sequence[Segment], column: MemberColumn, is_repeated: bool, name: str
) -> pa.DataType:
    """The fastest type for a scalar member column, which is ``column`` or lies in its structs."""
    kind, is_flat = member_type(name), name == column.name
    if kind != pa.string() or not (segments or is_repeated):
        return kind
    if is_repeated:
        return CODED if is_flat else kind
    largest = max(segments, key=lambda one: one.rows)
    terms = largest.members(members.field_path(column.path)).dictionary(name)
    if terms is None:
        return kind
    return CODED if is_flat and len(terms) <= _CODED_TERMS_MAX else pa.string_view()


def row_bytes(columns: Sequence[str], part: Segment | MemtableChunk) -> int:
    """Estimates the memory of one row with these stored columns."""
    if isinstance(part, Segment):
        lists = (derived_column(split_column_name(name)[1]) for name in columns)
        listed = [ordinary_columns(part, one) for one in lists if one and one.tag != "bool"]
        estimate = sum(map(part.row_bytes, chain(columns, *listed)))
        return estimate + _long_row_bytes(part, estimate)
    whole_bytes = part.size_bytes // part.rows
    if DOCUMENTS not in columns:
        return min(whole_bytes, 32 * len(columns))
    return 3 * whole_bytes if part.has(LAYOUTS) else whole_bytes


def _long_row_bytes(part: Segment | MemtableChunk, estimate: int) -> int:
    """The mean bytes per row of a segment's long values, if the estimated columns may have them."""
    if estimate < _ESTIMATE_BYTES_MAX or not isinstance(part, Segment):
        return 0
    return part.stored_meta.long_bytes // part.rows


def _rows(segments: Sequence[Segment]) -> int:
    return sum(one.rows for one in segments)
