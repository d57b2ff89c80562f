"""The messages that describe and carry rows; those of a whole batch are made at once."""

from collections.abc import Sequence
from typing import Final

import numpy as np
import pyarrow as pa
from pygwire import messages

from alder.gateways.postgres.errors import PgError, State
from alder.gateways.postgres.types import SIZES, modifier_of, oid_of_field
from alder.gateways.postgres.values import arrays
from alder.gateways.postgres.values.binary import binaries
from alder.gateways.postgres.values.text import texts

TEXT: Final = 0
BINARY: Final = 1
_HEAD: Final = np.dtype([("kind", "S1"), ("length", ">i4"), ("columns", ">i2")])


def each_format(formats: Sequence[int], count: int) -> Sequence[int]:
    """A format for each value. A client may name none, which means text, or one for all."""
    if len(formats) not in (0, 1, count) or not {TEXT, BINARY}.issuperset(formats):
        raise PgError(
            State.PROTOCOL_VIOLATION,
            f"for {count} values, name no format, one, or {count}; 0 is text and 1 is binary",
        )
    return formats if len(formats) == count else [formats[0] if formats else TEXT] * count


def description(schema: pa.Schema, formats: Sequence[int]) -> messages.RowDescription:
    """The names and types of columns."""
    fields = []
    for field, code in zip(schema, each_format(formats, len(schema)), strict=True):
        oid, name = oid_of_field(field), field.name.replace("\0", "\\0")
        size, modifier = SIZES.get(oid, -1), modifier_of(field.type)
        fields.append(messages.FieldDescription(name, 0, 0, oid, size, modifier, code))
    return messages.RowDescription(fields)


def data_rows(formats: Sequence[int], batch: pa.RecordBatch, kind: bytes = b"D") -> memoryview:
    """One message for each row. The batch has at least one."""
    count = batch.num_columns
    parts = []
    sizes = np.full(batch.num_rows, 6 + 4 * count, np.int32)
    for field, column, code in zip(
        batch.schema, batch.columns, each_format(formats, count), strict=True
    ):
        oid = oid_of_field(field)
        values = binaries(column, oid) if code else texts(column, oid).view(pa.binary())
        lengths = arrays.lengths(values)
        sizes += np.maximum(lengths, 0)
        parts += [arrays.packed(lengths.astype(">i4")), values]
    heads = np.empty(batch.num_rows, _HEAD)
    heads["kind"], heads["length"], heads["columns"] = kind, sizes, count
    return arrays.content(arrays.joined(arrays.packed(heads), *parts))
