"""Writes columns of strings as JSON values and objects. Nulls stay null."""

from collections.abc import Container, Mapping
from json.encoder import encode_basestring
from typing import Final

import pyarrow as pa
import pyarrow.compute as pc

from alder_common.arrays.json_tokens import escaped

# Leading zeros, exponents and more digits than 64 bits hold indicate an id, which must stay text.
_LITERAL: Final = r"^(?:-?(?:0|[1-9]\d{0,17}|[1-8]\d{18})(?:\.\d+)?|true|false)$"


def present(texts: pa.Array) -> pa.Array:
    """Replaces empty strings and hyphens, which logs write for a missing value, by null."""
    is_absent = pc.or_(pc.equal(texts, ""), pc.equal(texts, "-"))
    return pc.if_else(is_absent, None, texts) if is_absent.true_count else texts


def strings(texts: pa.Array) -> pa.Array:
    """Each string as a JSON string."""
    return pc.binary_join_element_wise('"', escaped(texts), '"', "")


def inferred(texts: pa.Array) -> pa.Array:
    """Each string as a JSON number or boolean if it is written like one, else as a JSON string."""
    return pc.if_else(pc.match_substring_regex(texts, _LITERAL), texts, strings(texts))


def objects(values: Mapping[str, pa.Array], typed: Container[str] = ()) -> pa.Array:
    """Combines at least one column into objects, which omit the null values.

    The columns that ``typed`` names have JSON values, and the others have :func:`escaped` strings.
    """
    pieces = [""]  # Constant texts alternate with columns.
    for name, column in values.items():
        quote = "" if name in typed else '"'
        key = f",{encode_basestring(name)}:{quote}"
        if not column.null_count:
            pieces[-1] += key
            pieces += [column, quote]
        elif len(pieces) == 1 or column.null_count < len(column):
            pieces += [pc.binary_join_element_wise(key, column, quote, ""), ""]
    pieces[-1] += "}"
    if pieces[0]:
        return _concatenated("{" + pieces[0][1:], *pieces[1:])
    return _concatenated("{", pc.ascii_ltrim(_concatenated(*pieces), ","))


def merged(first: pa.Array, second: pa.Array) -> pa.Array:
    """Objects with the members of two objects. Those of ``second`` must have at least one."""
    opened, members = (
        pc.binary_replace_slice(first, -1, 2**31, ""),
        pc.binary_replace_slice(second, 0, 1, ""),
    )
    return _concatenated(opened, pc.if_else(pc.equal(first, "{}"), "", ","), members)


def _concatenated(*pieces: pa.Array | str) -> pa.Array:
    return pc.binary_join_element_wise(*pieces, "", null_handling="replace")
