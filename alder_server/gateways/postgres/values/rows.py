"""Encodes query results as PostgreSQL's RowDescription and DataRow messages.

The DataRow messages for a whole batch of rows are built at once.
"""

from collections.abc import Sequence
from typing import Final

import numpy as np
import pyarrow as pa
from pygwire import messages

from alder_server.gateways.postgres.errors import PgError, State
from alder_server.gateways.postgres.types import SIZES, modifier_of, oid_of_field
from alder_server.gateways.postgres.values import arrays
from alder_server.gateways.postgres.values.binary import binaries
from alder_server.gateways.postgres.values.text import texts_of

TEXT: Final = 0
BINARY: Final = 1
_GAP: Final = pa.scalar(bytes(4))


def each_format(formats: Sequence[int], count: int) -> Sequence[int]:
    """Returns one format code (text or binary) per value, given the codes that a client sent.

    An empty list means text for all values. A single code applies to all values.
    """
    if len(formats) not in (0, 1, count) or not {TEXT, BINARY}.issuperset(formats):
        raise PgError(
            State.PROTOCOL_VIOLATION,
            f"invalid format codes for {count} values; send no code, one code for all values, or "
            "one code per value, where each code is 0 (text) or 1 (binary)",
        )
    return formats if len(formats) == count else [formats[0] if formats else TEXT] * count


def description(schema: pa.Schema, formats: Sequence[int]) -> messages.RowDescription:
    """Builds the RowDescription message with the names and types of the columns."""
    fields = []
    for field, code in zip(schema, each_format(formats, len(schema)), strict=True):
        oid, name = oid_of_field(field), field.name.replace("\0", "\\0")
        size, modifier = SIZES.get(oid, -1), modifier_of(field.type)
        fields.append(messages.FieldDescription(name, 0, 0, oid, size, modifier, code))
    return messages.RowDescription(fields)


def data_rows(formats: Sequence[int], batch: pa.RecordBatch, kind: bytes = b"D") -> memoryview:
    """Encodes a non-empty batch as one message per row."""
    codes = each_format(formats, batch.num_columns)
    columns = [
        binaries(column, oid_of_field(field)) if code else texts_of(field, column).view(pa.binary())
        for column, field, code in zip(batch.columns, batch.schema, codes, strict=True)
    ]
    # Each extra input makes the concatenation slower. So it only leaves gaps for the lengths of
    # the values, and numpy then fills the gaps.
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
