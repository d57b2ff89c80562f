"""The Arrow format of log records, used in append requests, on disk and in read responses.

Records are handled as whole columns, never as one Python object each. A client's data may have only
the columns defined here, and must not be compressed. This ensures that decoding needs little more
memory than the size of the message. :func:`decode` checks both rules before it reads a row.
"""

import struct
from collections.abc import Sequence
from typing import Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from alder.common_errors import invalid
from alder.conversion import arrow_ipc
from alder.conversion.sent_types import SIZE_BYTES_MAX, declared_types
from alder.errors import AlderError
from alder.v1.log_pb2 import AppendRequest

VALUE: Final = "value"
KEY: Final = "key"
ORIGINAL_SIZE_BYTES: Final = "original_size_bytes"
TIMESTAMP_US: Final = "timestamp_us"
SCHEMA: Final = pa.schema(
    [
        pa.field(VALUE, pa.binary(), nullable=False),
        pa.field(KEY, pa.binary()),
        pa.field(ORIGINAL_SIZE_BYTES, pa.int64()),
    ]
)
"""The columns of an append; only ``value`` is required."""
TYPES: Final = pa.field("types", pa.string())
"""An optional column with the types in a record that JSON can't express (see ``sent_types``)."""
TIMESTAMP: Final = pa.field(TIMESTAMP_US, pa.int64(), nullable=False)
"""The column that the log adds to the records that it returns from a read."""
EMPTY_KEY: Final = b"\xffalder empty key"
"""The key of a record that deletes the empty string, because an empty key means none."""
FIXED_BYTES: Final = 24
"""Fixed bytes per record: the Arrow offsets of value and key, original size and timestamp."""
_OPTIONAL: Final = list(SCHEMA)[1:]
_ALLOWED: Final = {field.name: field.type for field in (*SCHEMA, TYPES)}
_VIEWS: Final = pa.binary_view(), pa.string_view()
_STRINGS: Final = pa.binary(), pa.large_binary(), pa.string(), pa.large_string(), *_VIEWS
"""The types that a client may send for a binary or string column. Libraries differ in which they
write by default."""
_NAMES: Final = ", ".join(f"{name} {kind}" for name, kind in _ALLOWED.items())
_MESSAGE_HEADER: Final = 2
_BATCH_COMPRESSION: Final = 3


def encode(
    values: Sequence[bytes] | pa.Array,
    original_sizes_bytes: Sequence[int] = (),
    types: Sequence[str | None] = (),
) -> bytes:
    """Encodes record values, without keys, as the Arrow IPC stream of an append request.

    ``original_sizes_bytes`` and ``types`` are optional. If given, each has one entry per record.
    """
    columns = {VALUE: values if isinstance(values, pa.Array) else pa.array(values, pa.binary())}
    if original_sizes_bytes:
        columns[ORIGINAL_SIZE_BYTES] = pa.array(original_sizes_bytes, pa.int64())
    if types:
        columns[TYPES.name] = pa.array(types, TYPES.type)
    return arrow_ipc.to_bytes(pa.table(columns))


def decode(data: bytes | memoryview) -> pa.Table:
    """Decodes and validates the records of an append.

    The returned table has the columns of :data:`SCHEMA`, each in one chunk. If any record declares
    types, the table also has the column :data:`TYPES`. Raises AlderError(INVALID_ARGUMENT) for
    invalid data.
    """
    try:
        _check_messages(data)
        table = arrow_ipc.from_bytes(data)
        columns = {
            name: column if column.type == _ALLOWED[name] else column.cast(_ALLOWED[name])
            for name, column in zip(table.column_names, table.columns, strict=True)
        }
    except AlderError as error:
        raise invalid(f"{error.message}; {_advice()}") from error
    except (pa.ArrowException, OSError, ValueError, struct.error) as error:
        raise invalid(f"the records are not a valid Arrow stream ({error}); {_advice()}") from error
    table = pa.Table.from_arrays(
        [_whole(columns.get(field.name), field, table.num_rows) for field in SCHEMA], schema=SCHEMA
    )
    if table.column(VALUE).null_count:
        raise invalid(
            "a record's value is null; send an empty value, with a key, to delete a document"
        )
    if ORIGINAL_SIZE_BYTES in columns and pc.any(pc.less(columns[ORIGINAL_SIZE_BYTES], 0)).as_py():
        raise invalid(
            "a record's original_size_bytes is negative; use null if there is no original size"
        )
    types = columns.get(TYPES.name)
    if types is None or types.null_count == len(types):
        return table
    _check_types(types)
    return table.append_column(TYPES, _whole(types, TYPES, table.num_rows))


def table_of(values: Sequence[bytes]) -> pa.Table:
    """The table with :data:`SCHEMA` for records that have only a value."""
    others = [pa.nulls(len(values), field.type) for field in _OPTIONAL]
    return pa.Table.from_arrays([pa.array(values, pa.binary()), *others], schema=SCHEMA)


def request_bytes(request: AppendRequest) -> int:
    """The size of the records in an append message, in whichever field they are."""
    documents = request.documents
    return len(request.records) + sum(map(len, documents)) + FIXED_BYTES * len(documents)


def as_arrow(request: AppendRequest) -> AppendRequest:
    """Returns the message with its documents as Arrow records."""
    if not request.documents or request.records:
        return request
    converted = AppendRequest()
    converted.CopyFrom(request)
    converted.ClearField("documents")
    converted.records = encode(list(request.documents))
    return converted


def sizes_bytes(table: pa.Table) -> NDArray[np.int64]:
    """The combined length of value and key for each record of a table with :data:`SCHEMA`."""
    sizes: NDArray[np.int64] = _lengths(table.column(VALUE)).astype(np.int64)
    keys = table.column(KEY)
    return sizes + _lengths(keys) if keys.null_count < len(keys) else sizes


def stored_bytes(table: pa.Table) -> NDArray[np.int64]:
    """The size of each record in a log block or a read response."""
    sizes = sizes_bytes(table) + FIXED_BYTES
    if TYPES.name in table.column_names:
        sizes += _lengths(table.column(TYPES.name))
    return sizes


def _lengths(column: pa.ChunkedArray) -> NDArray[np.int32]:
    lengths: NDArray[np.int32] = pc.binary_length(column).fill_null(0).to_numpy()
    return lengths


def _whole(column: pa.ChunkedArray | None, field: pa.Field, rows: int) -> pa.Array:
    if column is None:
        return pa.nulls(rows, field.type)
    return column.chunk(0) if column.num_chunks == 1 else column.combine_chunks()


def _check_types(types: pa.ChunkedArray) -> None:
    for text in types.unique().drop_null().to_pylist():
        try:
            if len(text.encode()) > SIZE_BYTES_MAX:
                raise ValueError(f"it is longer than {SIZE_BYTES_MAX} bytes")
            declared_types(text)
        except ValueError as error:
            message = (
                f"the types of a record can't be used: {error}; send an object of paths and "
                f'types, such as {{"day":"date","price":"decimal(15,2)"}}, or null'
            )
            raise invalid(message) from error


def _check_messages(data: bytes | memoryview) -> None:
    """Rejects unknown columns, dictionaries and compression, which could exhaust memory."""
    with pa.ipc.open_stream(pa.py_buffer(data)) as stream:
        schema = stream.schema
    found = [(field.name, field.type) for field in schema]
    names = [name for name, _ in found]
    if len(set(names)) < len(names) or VALUE not in names:
        raise invalid(f"the records lack the column {VALUE}, or have a duplicate column")
    for name, kind in found:
        wanted = _ALLOWED.get(name)
        if wanted != kind and not (wanted in _STRINGS and kind in _STRINGS):
            raise invalid(f"the records have an unsupported column {name!r} of type {kind}")
    _, *batches = pa.ipc.MessageReader.open_stream(pa.py_buffer(data))
    for message in batches:
        if message.type != "record batch" or _is_compressed(bytes(message.metadata)):
            raise invalid(
                "the records are compressed, or the stream has messages other than record batches"
            )
    if any(kind in _VIEWS for _, kind in found):
        _check_views(data)


def _check_views(data: bytes | memoryview) -> None:
    """Rejects views that repeat the same bytes so often that they are larger than their message.

    It reads only the lengths, because validating such views takes as long as copying them.
    """
    size_bytes = 0
    for batch in pa.ipc.open_stream(pa.py_buffer(data)):
        batch.validate()
        for column in batch.columns:
            if column.type in _VIEWS and len(column):
                # A view is four 32-bit words, of which the first is the length.
                words = np.frombuffer(column.buffers()[1], np.uint32, 4 * len(column))
                size_bytes += int(words[::4].sum(dtype=np.uint64))
    if size_bytes > len(data):
        raise invalid(
            f"the views of the records expand to {size_bytes} bytes, more than their message of "
            f"{len(data)} bytes, so cast them to binary"
        )


def _is_compressed(metadata: bytes) -> bool:
    """True if an Arrow record batch is compressed, according to its flatbuffer header.

    Arrow must already have verified the header.
    """
    (message,) = struct.unpack_from("<I", metadata)
    header = _flatbuffer_field(metadata, message, _MESSAGE_HEADER)
    (distance,) = struct.unpack_from("<I", metadata, header)
    return _flatbuffer_field(metadata, header + distance, _BATCH_COMPRESSION) != 0


def _flatbuffer_field(data: bytes, table: int, number: int) -> int:
    """The byte offset of a field of the flatbuffer table at ``table``; 0 if the field
    is not set.
    """
    (back,) = struct.unpack_from("<i", data, table)
    vtable = table - back
    (vtable_bytes,) = struct.unpack_from("<H", data, vtable)
    entry = 4 + 2 * number
    if entry >= vtable_bytes:
        return 0
    (distance,) = struct.unpack_from("<H", data, vtable + entry)
    return table + distance if distance else 0


def _advice() -> str:
    return f"send one uncompressed Arrow IPC stream with the columns {_NAMES}"
