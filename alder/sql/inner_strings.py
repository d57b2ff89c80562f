"""The spellings of the strings inside a path's lists and JSON values.

They are kept apart from those of the path's own strings, under a key that no path can have.
"""

import json
from collections.abc import Container
from functools import reduce
from typing import Final

import pyarrow as pa
import pyarrow.compute as pc

from alder.catalog.field_types import column_name, split_column_name
from alder.sql.spellings import DIGIT, NUMBER, Spellings, merged, spellings_of
from alder.sql.time_formats import BYTES_MAX

JSON_SCALARS: Final[Spellings] = frozenset({NUMBER, DIGIT})
"""The spellings of JSON's numbers, which are read as text just as its strings are."""

_INSIDE: Final = "\\[]"
_TAGS: Final = ("list<string>", "json")
_MAY_BE_ESCAPED_TIME: Final = r"^(?:[^\\]|\\[/tnr]|\\u0[01][[:xdigit:]]{2})*$"
_ESCAPED_BYTES_MAX: Final = BYTES_MAX * len(r"\u0030")
_BATCH_ROWS: Final = 8_192


def inner_key(path: str) -> str:
    """The key for the spellings of the strings inside the values at a path."""
    return _INSIDE + path


def is_inner(key: str) -> bool:
    """True for a result of :func:`inner_key`."""
    return key.startswith(_INSIDE)


def key_for(path: str, tags: Container[str]) -> str:
    """The key of the spellings that a plan may assume for a field with these stored types."""
    return path if "string" in tags else inner_key(path)


def columns_of(key: str) -> list[str]:
    """The stored columns that have the strings for a path or an inner key."""
    tags = _TAGS if is_inner(key) else ("string",)
    return [column_name(tag, key.removeprefix(_INSIDE)) for tag in tags]


def spellings_inside(column: str, values: pa.Array | pa.ChunkedArray) -> Spellings:
    """The spellings of a stored column of lists or JSON. Those of JSON may be too wide."""
    if split_column_name(column)[0] != "json":
        return spellings_of(pc.list_flatten(values))
    chunks = values.chunks if isinstance(values, pa.ChunkedArray) else [values]
    batches = (
        one.slice(at, _BATCH_ROWS) for one in chunks for at in range(0, len(one), _BATCH_ROWS)
    )
    return reduce(merged, map(_of_json, batches), JSON_SCALARS)


def _of_json(texts: pa.Array) -> Spellings:
    """Examines all text between quotes, which includes keys and what lies between two strings."""
    texts = texts.cast(pa.string())
    if not pc.match_substring(texts, "\\").true_count:
        return spellings_of(pc.list_flatten(pc.split_pattern(texts, '"')))
    for escape, code in ((r"\\", r"\u005c"), (r"\"", r"\u0022")):
        texts = pc.replace_substring(texts, escape, code)
    pieces = pc.list_flatten(pc.split_pattern(texts, '"'))
    has_escape = pc.match_substring(pieces, "\\")
    is_short = pc.less_equal(pc.binary_length(pieces), _ESCAPED_BYTES_MAX)
    escaped = pieces.filter(pc.and_(has_escape, is_short))
    escaped = pc.unique(escaped.filter(pc.match_substring_regex(escaped, _MAY_BE_ESCAPED_TIME)))
    decoded = json.loads('["' + '","'.join(escaped.to_pylist()) + '"]', strict=False)
    return merged(
        spellings_of(pieces.filter(pc.invert(has_escape))), spellings_of(pa.array(decoded))
    )
