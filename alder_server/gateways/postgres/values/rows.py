"""The messages that describe and carry rows; those of a whole batch are made at once."""

from collections.abc import Sequence
from typing import Final

import numpy as np
import pyarrow as pa
from pygwire import messages

from alder_server.gateways.postgres.errors import PgError, State
from alder_server.gateways.postgres.types import SIZES, modifier_of, oid_of_field
from alder_server.gateways.postgres.values import arrays
from alder_server.gateways.postgres.values.binary import binaries
from alder_server.gateways.postgres.values.text import texts

TEXT: Final = 0
BINARY: Final = 1
_GAP: Final = pa.scalar(bytes(4))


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
    codes = each_format(formats, batch.num_columns)
    oids = map(oid_of_field, batch.schema)
    columns = [
        binaries(column, oid) if code else texts(column, oid).view(pa.binary())
        for column, oid, code in zip(batch.columns, oids, codes, strict=True)
    ]
    # Each piece of a join is dear, so it leaves gaps, into which numpy then writes the lengths.
    head = kind + bytes(4) + len(columns).to_bytes(2)
    rows = arrays.joined(pa.scalar(head, pa.binary()), *columns, separator=_GAP)
    data, begins = arrays.content(rows), arrays.offsets(rows)[:-1].astype(np.intp)
    number_at = np.ndarray(len(data) - 3, ">i4", data, strides=(1,))
    number_at[begins + 1] = arrays.lengths(rows) - 1
    places = begins + len(head)
    for values in columns:
        number_at[places] = lengths = arrays.lengths(values)
        places += np.maximum(lengths, 0) + 4
    return data
