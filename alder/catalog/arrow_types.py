"""Maps Arrow types to Alder's field type tags, and removes Arrow encodings from columns."""

from decimal import Decimal
from typing import Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from alder.arrow_take import decode_dictionary

_UUID_BYTES: Final = 16
_UUID_CHARACTERS: Final = 36
_DASHES: Final = (8, 13, 18, 23)
_DIGITS: Final = np.frombuffer(b"0123456789abcdef", np.uint8)


def plain(column: pa.Array) -> pa.Array:
    """Removes dictionary encoding, run-end encoding and extension types from an Arrow column.

    UUIDs are converted to strings.
    """
    if getattr(column.type, "extension_name", None) == "arrow.uuid":  # UuidType needs pyarrow 18.
        return _uuid_texts(column.storage)
    if isinstance(column, pa.ExtensionArray):
        return plain(column.storage)
    if pa.types.is_dictionary(column.type):
        return plain(decode_dictionary(column))
    if pa.types.is_run_end_encoded(column.type):
        return plain(pc.run_end_decode(column))
    return column


def map_entries(maps: pa.Array) -> pa.Array:
    """The same data as lists of structs with a key and a value, which Arrow's functions accept."""
    kind = pa.list_(maps.type.field(0))
    buffers = maps.buffers()[: kind.num_buffers]
    return pa.Array.from_buffers(kind, len(maps), buffers, -1, maps.offset, [maps.values])


def is_string(kind: pa.DataType) -> bool:
    """True for each of Arrow's string types."""
    types = pa.types
    return bool(types.is_string(kind) or types.is_large_string(kind) or types.is_string_view(kind))


def is_json(kind: pa.DataType) -> bool:
    """True for Arrow's JSON type."""
    return getattr(kind, "extension_name", None) == "arrow.json"


def is_list(kind: pa.DataType) -> bool:
    """True for each of Arrow's list types."""
    types = pa.types
    return bool(
        types.is_list(kind)
        or types.is_large_list(kind)
        or types.is_fixed_size_list(kind)
        or types.is_list_view(kind)
        or types.is_large_list_view(kind)
    )


def has_maps(kind: pa.DataType) -> bool:
    """True for a map, and for structs and lists that contain one."""
    if pa.types.is_struct(kind) or is_list(kind):
        return any(has_maps(kind.field(index).type) for index in range(kind.num_fields))
    return bool(pa.types.is_map(kind))


def is_wide_fraction(kind: pa.DataType) -> bool:
    """True for decimals with a fraction and more digits than SQL's DECIMAL has.

    Documents have them as strings, because a JSON number would be read as a float.
    """
    return bool(pa.types.is_decimal(kind) and kind.scale > 0 and scalar_tag(kind) is None)


def varies_by_row(kind: pa.DataType) -> bool:
    """True if the paths or types of the values depend on the row: for maps and wide fractions."""
    if pa.types.is_struct(kind) or is_list(kind):
        return any(varies_by_row(kind.field(index).type) for index in range(kind.num_fields))
    return bool(pa.types.is_map(kind)) or is_wide_fraction(kind)


def fraction_text(number: Decimal) -> str:
    """All digits of a decimal, without an exponent and without zeros at the end of the fraction."""
    text = f"{number:f}"
    return text.rstrip("0").rstrip(".") if "." in text else text


def scalar_tag(kind: pa.DataType) -> str | None:
    """Returns the field type tag that can hold every value of an Arrow type, or None."""
    types = pa.types
    if types.is_timestamp(kind):
        return "timestamp_ns" if kind.unit == "ns" else "timestamp"
    if types.is_decimal(kind):
        # SQL has no negative scale, and no scale above the precision.
        precision = max(kind.precision - min(kind.scale, 0), kind.scale)
        return f"decimal({precision},{max(kind.scale, 0)})" if precision <= 38 else None
    for tag, matches in _TAGS:
        if any(match(kind) for match in matches):
            return tag
    return None


_TAGS: Final = (
    ("bool", (pa.types.is_boolean,)),
    (
        "int",
        (pa.types.is_signed_integer, pa.types.is_uint8, pa.types.is_uint16, pa.types.is_uint32),
    ),
    ("float", (pa.types.is_floating,)),
    ("string", (is_string,)),
    (
        "binary",
        (
            pa.types.is_binary,
            pa.types.is_large_binary,
            pa.types.is_fixed_size_binary,
            pa.types.is_binary_view,
        ),
    ),
    ("date", (pa.types.is_date,)),
    ("time", (pa.types.is_time32, lambda kind: kind == pa.time64("us"))),
)


def _uuid_texts(values: pa.Array) -> pa.Array:
    """Formats 16-byte UUIDs as groups of lower-case hexadecimal digits (RFC 9562)."""
    _, data = values.buffers()
    first = values.offset * _UUID_BYTES
    octets = np.frombuffer(data, np.uint8)[first:][: len(values) * _UUID_BYTES]
    nibbles = np.stack([octets >> 4, octets & 15], axis=1).reshape(len(values), -1)
    texts = np.full((len(values), _UUID_CHARACTERS), ord("-"), np.uint8)
    texts[:, np.delete(np.arange(_UUID_CHARACTERS), _DASHES)] = _DIGITS[nibbles]
    fixed = pa.Array.from_buffers(
        pa.binary(_UUID_CHARACTERS), len(values), [None, pa.py_buffer(texts.tobytes())]
    )
    present = values.is_valid()
    return pc.if_else(present, fixed.cast(pa.binary()).cast(pa.string()), None)
