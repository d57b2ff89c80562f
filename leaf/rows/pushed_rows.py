"""Parses and validates the rows of a push.

A shard stores pushed rows permanently, so their column names, types and order are verified here,
once. The code that stores and reads the rows does not check them again.
"""

from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass
from functools import cache, cached_property, lru_cache
from typing import Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from alder.catalog.field_types import arrow_type, split_column_name
from alder.catalog.model import LOG_SOURCE
from alder.common_errors import invalid, over_limit
from alder.conversion.arrow_ipc import from_bytes
from alder.conversion.sent_types import declared_types
from alder.errors import AlderError
from alder.v1.common_pb2 import QUARANTINE_CODE_INVALID
from alder_common.catalog.schema import FirstSeen, Schema
from alder_common.records.change_events import CHANGE, DECLARED_TYPES, FILE_RANK, TRUNCATE
from alder_common.records.row_layout import LAYOUTS, LAYOUTS_TYPE, decode_layout
from alder_common.records.sparse_columns import (
    TableColumns,
    entries_of,
    packed_names,
    packed_tag,
    packed_type,
)
from alder_common.records.template_hashes import TEMPLATE_HASHES
from leaf.rows.key_map import TABLE_SHIFT_US, UNNUMBERED
from leaf.rows.push_acceptance import PushHeader

SYSTEM_COLUMNS: Final = {
    "_birth": pa.int64(),
    "_time": pa.timestamp("us"),
    "_log_time": pa.timestamp("us"),
    "_doc": pa.string(),
    "_key": pa.string(),
    LAYOUTS: LAYOUTS_TYPE,
}
"""The columns that rows have besides their fields.

Only keyed collections have ``_key``, and only typed rows have a layout.
"""
ORDINALS: Final = "_ordinal"
"""A pushed column (int64) that is not stored: each document's number within its record.

It is present only if a record can become several documents.
"""
NUMBERS: Final = "_version"
"""A pushed column (int64) that is not stored: each row's version number.

It is null for a deletion or a snapshot row that has no version.
"""

QUARANTINE_SCHEMA: Final = pa.schema(
    [
        ("offset", pa.int64()),
        ("reason", pa.string()),
        ("value", pa.binary()),
        ("size_bytes", pa.int64()),
        ("code", pa.int8()),
    ]
)
"""``code`` is a ``QuarantineCode``. A push has only the other columns."""
_NONE_QUARANTINED: Final = QUARANTINE_SCHEMA.empty_table()


@dataclass(frozen=True)
class PushedRows:
    """The validated rows of a push. ``table`` has all columns that will be stored.

    The array ``places`` has each row's position in its source partition, in ascending order. The
    high bits of a position are the record's offset. The lowest ``ordinal_bits`` bits are the
    document's number within the record. ``numbers`` has each row's version number, or
    ``UNNUMBERED`` for a row without a version. ``changes`` and ``types`` are the pushed columns
    ``CHANGE`` and ``DECLARED_TYPES`` of :mod:`alder_common.records.change_events`, if present.
    ``templates`` is the column of :mod:`alder_common.records.template_hashes`. ``ranks`` has
    the column ``FILE_RANK``, as the key map stores it.
    """

    places: NDArray[np.int64]
    table: pa.Table
    numbers: NDArray[np.int64]
    ordinal_bits: int = 0
    changes: pa.Array | None = None
    types: pa.Array | None = None
    templates: pa.ChunkedArray | None = None
    ranks: pa.Array | None = None

    @property
    def offsets(self) -> NDArray[np.int64]:
        """The offset of each row's record."""
        return self.places >> self.ordinal_bits

    @property
    def first_places(self) -> NDArray[np.int64]:
        """For each row, the position of the first document that came from the same source record.

        A position is the record's offset, with the document's number in the lowest bits.
        """
        return self.offsets << self.ordinal_bits

    def begins_record(self, row: int) -> bool:
        """True for the first document of a source record."""
        return row == 0 or bool((self.places[row - 1] ^ self.places[row]) >> self.ordinal_bits)

    def taken(self, rows: NDArray[np.int64]) -> PushedRows:
        """Returns only the rows with the given row numbers, which must be ascending."""
        table = self.table.take(pa.array(rows))
        changes, types, ranks = (
            None if one is None else one.take(pa.array(rows))
            for one in (self.changes, self.types, self.ranks)
        )
        places, numbers = self.places[rows], self.numbers[rows]
        return PushedRows(places, table, numbers, self.ordinal_bits, changes, types, ranks=ranks)

    def version_times(self, times_us: NDArray[np.int64]) -> NDArray[np.int64]:
        """Replaces the times of the rows that have a rank with that."""
        return times_us if self.ranks is None else np.asarray(pc.coalesce(self.ranks, times_us))

    def declarations(self) -> pa.Array:
        """The declared types of each row; empty for a row without any."""
        return pa.repeat("", len(self.places)) if self.types is None else self.types.fill_null("")

    def new_columns(self, schema: Schema) -> list[str]:
        """Lists the pushed field columns that have a non-null value but are not in the schema."""
        names = [name for name in self._columns.names() if name not in SYSTEM_COLUMNS]
        new = [name for name in names if not schema.has_column(name)]
        return [name for name in new if self._columns.first_row(name) is not None]

    def first_seen(self, push: PushHeader, columns: Iterable[str]) -> dict[str, FirstSeen]:
        """Finds the first pushed record that has a value for each field in the given columns."""
        found: dict[str, FirstSeen] = {}
        for place, name in enumerate(columns):
            _, path = split_column_name(name)
            row = self._columns.first_row(name) or 0
            log_time = self.table.column("_log_time")[row].cast(pa.int64()).as_py()
            offset = int(self.offsets[row])
            seen = FirstSeen(log_time, push.source, push.partition, offset, place)
            found[path] = min(found.get(path, seen), seen)
        return found

    @cached_property
    def _columns(self) -> TableColumns:
        return TableColumns(self.table)


def column_type(name: str) -> pa.DataType:
    """The Arrow type of a stored column. Raises ValueError for an invalid column name."""
    return SYSTEM_COLUMNS[name] if name in SYSTEM_COLUMNS else _type_of(name.partition(":")[0])


@cache
def _type_of(start: str) -> pa.DataType:
    """The Arrow type for a tag, or for the name of a packed column."""
    return arrow_type(start) if (tag := packed_tag(start)) is None else packed_type(tag)


def with_fields_of(schema: Schema, push: PushHeader, rows: PushedRows, overflow: bool) -> Schema:
    """Adds the fields of pushed rows to a schema.

    The schema stores the source record in which each field first appeared. Normally the tailer
    reports that record. The report is missing if the record was redriven, or if the tailer first
    saw the field in a record that is quarantined. In those cases, the first pushed row that has the
    field is used instead.
    """
    columns = rows.new_columns(schema)
    untold = [name for name in columns if split_column_name(name)[1] not in schema.fields]
    schema = schema.with_first_seen(rows.first_seen(push, untold))
    return schema.with_columns(columns, overflow)


def parse_rows(
    data: bytes | memoryview | pa.Table | None,
    push: PushHeader,
    keyed: bool,
    rows_max: int,
    ordinal_bits: int = 0,
) -> PushedRows | None:
    """Parses and validates the rows of a push; None if the push has no rows.

    If ``ordinal_bits`` is not 0, a record can become several documents, and the rows must have the
    column :data:`ORDINALS` with each document's number within its record.

    Raises AlderError: INVALID_ARGUMENT for rows that violate the protocol, LIMIT for too many rows,
    CORRUPT if the data is not an Arrow IPC stream.
    """
    if not data:
        return None
    table = data if isinstance(data, pa.Table) else from_bytes(data)
    if table.num_rows == 0:
        return None
    if table.num_rows > rows_max:
        raise over_limit(f"a push may have at most {rows_max} rows; push fewer rows at once")
    required = ["_offset", "_time", "_log_time", "_doc", *(["_key"] if keyed else [])]
    required += [ORDINALS] * bool(ordinal_bits)
    names = table.column_names
    missing = [name for name in required if name not in names]
    if missing or len(set(names)) != table.num_columns:
        raise _refused(f"a column occurs twice, or required columns are missing: {missing}")
    places = _checked_places(table, push, ordinal_bits)
    numbers = _checked_numbers(table, keyed) if NUMBERS in names else np.zeros_like(places)
    changes = _texts_of(table, CHANGE, keyed) if CHANGE in names else None
    types = _texts_of(table, DECLARED_TYPES, keyed) if DECLARED_TYPES in names else None
    for declaration in () if types is None else types.unique().drop_null().to_pylist():
        try:
            declared_types(declaration)
        except ValueError as error:
            raise _refused(f"a declaration of types is invalid: {error}") from error
    if changes is not None and NUMBERS not in names:
        numbers[pc.is_in(changes, pa.array([TRUNCATE])).to_numpy(zero_copy_only=False)] = UNNUMBERED
    templates = table[TEMPLATE_HASHES] if TEMPLATE_HASHES in names else None
    if templates is not None and templates.type != pa.int64():
        raise _refused(f"{TEMPLATE_HASHES} must be int64")
    ranks = _checked_ranks(table, push, keyed) if FILE_RANK in names else None
    others = {*required, NUMBERS, CHANGE, DECLARED_TYPES, TEMPLATE_HASHES, FILE_RANK}
    stored = (name for name in names if name not in others)
    kept = [*(name for name in required[1:] if name != ORDINALS), *stored]
    table = _as_stored(table, tuple(kept))
    if table.column("_doc").null_count and not keyed:
        raise _refused("a row is a deletion (it has no document), but the collection has no key")
    if any(table.column(name).null_count for name in kept if name in _FULL):
        raise _refused("the column _log_time or _key is null in a row")
    for paths, _, values in (entries_of(table[name]) for name in packed_names(table)):
        if paths.null_count or values.null_count:
            raise _refused("a packed column has an entry without a path or a value")
    for layouts in table.column(LAYOUTS).chunks if LAYOUTS in names else ():
        for layout in layouts.dictionary.to_pylist():
            _check_layout(layout)
    return PushedRows(places, table, numbers, ordinal_bits, changes, types, templates, ranks)


def parse_quarantine(data: bytes | memoryview, push: PushHeader) -> pa.Table:
    """Parses the quarantined records of a push into a table with :data:`QUARANTINE_SCHEMA`.

    The table may be empty. Raises the same errors as :func:`parse_rows`.
    """
    if not data:
        return _NONE_QUARANTINED
    table = from_bytes(data)
    table = table.append_column("code", pa.repeat(QUARANTINE_CODE_INVALID, table.num_rows))
    try:
        table = table.select(QUARANTINE_SCHEMA.names).cast(QUARANTINE_SCHEMA)
    except (pa.ArrowException, KeyError) as error:
        raise _refused(f"the quarantined records have the wrong columns: {error}") from error
    offsets = table.column("offset").to_numpy()
    if table.num_rows and not (
        offsets.min() >= push.from_offset and offsets.max() < push.to_offset
    ):
        raise _refused("a quarantined record is outside the pushed offset range")
    return table


_FULL: Final = frozenset({"_log_time", "_key"})


@lru_cache(maxsize=128)
def _check_layout(layout: str) -> None:
    try:
        decode_layout(layout)
    except ValueError as error:
        raise _refused(str(error)) from error


def _checked_places(table: pa.Table, push: PushHeader, ordinal_bits: int) -> NDArray[np.int64]:
    offsets = _numbers_of(table, "_offset")
    places = offsets
    if ordinal_bits:
        ordinals = _numbers_of(table, ORDINALS)
        if ordinals.min() < 0 or ordinals.max() >= 1 << ordinal_bits:
            raise _refused(f"a source record may produce at most {1 << ordinal_bits} documents")
        places = offsets << ordinal_bits | ordinals
    inside = offsets[0] >= push.from_offset and offsets[-1] < push.to_offset
    if not inside or not (np.diff(places) > 0).all():
        raise _refused("their offsets must ascend and be inside the pushed range")
    return places


def _numbers_of(table: pa.Table, name: str) -> NDArray[np.int64]:
    column = table.column(name)
    if column.type != pa.int64() or column.null_count:
        raise _refused(f"the column {name} must be int64 without nulls")
    numbers: NDArray[np.int64] = np.ascontiguousarray(column.to_numpy())
    return numbers


def _texts_of(table: pa.Table, name: str, keyed: bool) -> pa.Array:
    if not keyed or table.column(name).type != pa.string():
        raise _refused(f"{name} must be a string, and is allowed only in a keyed collection")
    return table.column(name).combine_chunks()


def _checked_ranks(table: pa.Table, push: PushHeader, keyed: bool) -> pa.Array:
    ranks = table.column(FILE_RANK).combine_chunks()
    if not keyed or ranks.type != pa.int64():
        raise _refused(f"{FILE_RANK} must be int64, and is allowed only in a keyed collection")
    return pc.subtract(ranks, TABLE_SHIFT_US) if push.source == LOG_SOURCE else ranks


def _checked_numbers(table: pa.Table, keyed: bool) -> NDArray[np.int64]:
    column = table.column(NUMBERS)
    if not keyed or column.type != pa.int64():
        raise _refused("_version must be int64, and is allowed only in a keyed collection")
    numbers: NDArray[np.int64] = pc.fill_null(column, UNNUMBERED).to_numpy()
    return numbers


def _as_stored(table: pa.Table, names: tuple[str, ...]) -> pa.Table:
    """Selects the named columns and casts each to the type that its name implies."""
    table = table.select(names)
    with suppress(ValueError):
        if table.schema.equals(_stored_schema(names), check_metadata=True):
            return table
    return pa.table({name: _checked_column(name, table.column(name)) for name in names})


@lru_cache(maxsize=128)
def _stored_schema(names: tuple[str, ...]) -> pa.Schema:
    return pa.schema([(name, column_type(name)) for name in names])


def _checked_column(name: str, column: pa.ChunkedArray) -> pa.ChunkedArray:
    try:
        expected = column_type(name)
        return column if column.type == expected else _cast(column, expected)
    except (ValueError, pa.ArrowException) as error:
        raise _refused(f"column {name!r} can't be of type {column.type}: {error}") from error


def _cast(column: pa.ChunkedArray, expected: pa.DataType) -> pa.ChunkedArray:
    if pa.types.is_timestamp(column.type) and column.type.tz not in (None, "UTC"):
        raise ValueError("timestamps must be in UTC")
    return column.cast(expected)


def _refused(why: str) -> AlderError:
    return invalid(f"the pushed rows are refused: {why}")


def is_deletion(table: pa.Table) -> NDArray[np.bool_]:
    """Returns a mask of the rows without a document. Such a row deletes its key."""
    mask: NDArray[np.bool_] = pc.is_null(table.column("_doc")).to_numpy()
    return mask


def times_of(table: pa.Table) -> tuple[NDArray[np.int64], ...]:
    """The times by which the rows expire, and their log times, in microseconds."""
    log_times = table.column("_log_time")
    both = table.column("_time").fill_null(log_times), log_times
    return tuple(column.cast(pa.int64()).to_numpy() for column in both)
