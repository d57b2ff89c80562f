"""The spellings of the strings inside a path's lists and JSON values.

They are kept apart from those of the path's own strings, under a key that no path can have. The
structure of a field's lists (:mod:`alder_common.catalog.members`) is requested and checked like
spellings, under another such key.
"""

import json
from collections.abc import Container, Sequence
from functools import reduce
from typing import Final

import pyarrow as pa
import pyarrow.compute as pc

from alder.catalog.field_types import column_name, split_column_name
from alder_common.sql import common_types, declared_types, integer_widths, lookalikes
from alder_common.sql.spellings import DIGIT, NUMBER, Spellings, merged, spellings_of
from alder_common.sql.time_formats import BYTES_MAX

JSON_SCALARS: Final[Spellings] = frozenset({NUMBER, DIGIT})
"""The spellings of JSON's numbers, which are read as text just as its strings are."""

_INSIDE: Final = "\\[]"
MAPS: Final[Spellings] = frozenset({"maps"})
_MAPS: Final = "\\%"
PRESENT: Final[Spellings] = frozenset({"present"})
_PRESENCE: Final = "\\@"
OVERLAP: Final[Spellings] = frozenset({"overlap"})
_OVERLAP: Final = "\\&"
_STRUCTURE: Final = "\\{"
_TAGS: Final = ("list<string>", "json")
_MAY_BE_ESCAPED_TIME: Final = r"^(?:[^\\]|\\[/tnr]|\\u0[01][[:xdigit:]]{2})*$"
_ESCAPED_BYTES_MAX: Final = BYTES_MAX * len(r"\u0030")
_BATCH_ROWS: Final = 8_192


def inner_key(path: str) -> str:
    """The key for the spellings of the strings inside the values at a path."""
    return _INSIDE + path


def key_path(key: str) -> str:
    """The path of an inner key, or the key itself."""
    return key.removeprefix(_INSIDE)


def structure_key(path: str) -> str:
    """The key for the structure of a field; in a fragment, for the flags of one path in it."""
    return _STRUCTURE + path


def structure_path(key: str) -> str:
    """The inverse of :func:`structure_key`; "" for any other key."""
    return key.removeprefix(_STRUCTURE) if key.startswith(_STRUCTURE) else ""


def merged_for(key: str, a: Spellings, b: Spellings) -> Spellings:
    """Combines what two sets of rows have under a key."""
    return (
        a | b if structure_path(key) or presence_path(key) or is_about_values(key) else merged(a, b)
    )


def is_about_values(key: str) -> bool:
    """True for a key whose flags are about types, sizes, lookalikes, maps or overlaps."""
    modules = common_types, declared_types, integer_widths, lookalikes
    return any(module.is_key(key) for module in modules) or bool(
        maps_path(key) or overlap_paths(key)
    )


def maps_key(path: str) -> str:
    """The key that has the flag MAPS if objects with members are stored whole at a path."""
    return _MAPS + path


def maps_path(key: str) -> str:
    """The inverse of :func:`maps_key`; "" for any other key."""
    return key.removeprefix(_MAPS) if key.startswith(_MAPS) else ""


def overlap_key(field_paths: Sequence[str]) -> str:
    """The key that has the flag OVERLAP if some document has values at two of these paths."""
    return _OVERLAP + json.dumps(sorted(field_paths))


def overlap_paths(key: str) -> list[str]:
    """The inverse of :func:`overlap_key`; empty for any other key."""
    return json.loads(key.removeprefix(_OVERLAP)) if key.startswith(_OVERLAP) else []


def presence_key(path: str) -> str:
    """The key that has the flag PRESENT if some document has a path that has no column.

    A plan that relies on it stays right without it, so leaves don't check it.
    """
    return _PRESENCE + path


def presence_path(key: str) -> str:
    """The inverse of :func:`presence_key`; "" for any other key."""
    return key.removeprefix(_PRESENCE) if key.startswith(_PRESENCE) else ""


def is_inner(key: str) -> bool:
    """True for a result of :func:`inner_key`."""
    return key.startswith(_INSIDE)


def key_for(path: str, tags: Container[str]) -> str:
    """The key of the spellings that a plan may assume for a field with these stored types."""
    return path if "string" in tags else inner_key(path)


def columns_of(key: str) -> list[str]:
    """The stored columns that have the strings for a path or an inner key."""
    return [column_name(tag, key_path(key)) for tag in (_TAGS if is_inner(key) else ("string",))]


def spellings_inside(column: str, values: pa.Array | pa.ChunkedArray) -> Spellings:
    """The spellings of a stored column of lists or JSON. Those of JSON may be too wide."""
    if split_column_name(column)[0] != "json":
        return spellings_of(pc.list_flatten(values))
    chunks = values.chunks if isinstance(values, pa.ChunkedArray) else [values]
    batches = (
        _without_escaped_quotes(one.slice(at, _BATCH_ROWS).cast(pa.string()))
        for one in chunks
        for at in range(0, len(one), _BATCH_ROWS)
    )
    return reduce(merged, map(_of_json, batches), JSON_SCALARS)


def _without_escaped_quotes(texts: pa.Array) -> pa.Array:
    """The same JSON, in which each quote begins or ends a string."""
    if pc.match_substring(texts, "\\").true_count:
        for escape, code in ((r"\\", r"\u005c"), (r"\"", r"\u0022")):
            texts = pc.replace_substring(texts, escape, code)
    return texts


def _of_json(texts: pa.Array) -> Spellings:
    """Examines all text between quotes, which includes keys and what lies between two strings."""
    return _of_strings(pc.list_flatten(pc.split_pattern(texts, '"')))


def _of_strings(pieces: pa.Array) -> Spellings:
    """The spellings of JSON strings without their quotes."""
    has_escape = pc.match_substring(pieces, "\\")
    if not has_escape.true_count:
        return spellings_of(pieces)
    is_short = pc.less_equal(pc.binary_length(pieces), _ESCAPED_BYTES_MAX)
    escaped = pieces.filter(pc.and_(has_escape, is_short))
    escaped = pc.unique(escaped.filter(pc.match_substring_regex(escaped, _MAY_BE_ESCAPED_TIME)))
    decoded = json.loads('["' + '","'.join(escaped.to_pylist()) + '"]', strict=False)
    return merged(
        spellings_of(pieces.filter(pc.invert(has_escape))), spellings_of(pa.array(decoded))
    )
