"""Writes columns of strings as JSON values and objects. Nulls stay null."""

from collections.abc import Mapping
from json.encoder import encode_basestring
from typing import Final

import pyarrow as pa
import pyarrow.compute as pc

_PLAIN_BYTES: Final = bytes(set(range(0x20, 0x100)) - set(b'"\\'))
# Leading zeros, exponents and more digits than 64 bits hold indicate an id, which must stay text.
_LITERAL: Final = r"^(?:-?(?:0|[1-9]\d{0,17}|[1-8]\d{18})(?:\.\d+)?|true|false)$"


def strings(texts: pa.Array) -> pa.Array:
    """Each string as a JSON string."""
    special = set(bytes(texts.buffers()[2] or b"").translate(None, _PLAIN_BYTES).decode())
    # The backslash sorts last, and must be replaced first.
    for character in sorted(special, reverse=True):
        texts = pc.replace_substring(texts, character, encode_basestring(character)[1:-1])
    return pc.binary_join_element_wise('"', texts, '"', "")


def inferred(texts: pa.Array) -> pa.Array:
    """Each string as a JSON number or boolean if it is written like one, else as a JSON string."""
    return pc.if_else(pc.match_substring_regex(texts, _LITERAL), texts, strings(texts))


def objects(values: Mapping[str, pa.Array]) -> pa.Array:
    """Combines at least one column of JSON values into objects, which omit the null values."""
    pieces = []
    for name, column in values.items():
        key = f",{encode_basestring(name)}:"
        if not pieces or column.null_count < len(column):
            pieces += [pc.if_else(column.is_valid(), key, "") if column.null_count else key, column]
    members = pc.binary_join_element_wise(*pieces, "}", "", null_handling="replace")
    return pc.binary_join_element_wise("{", pc.ascii_ltrim(members, ","), "")
