"""Type declarations sent along with a JSON document: ``{"day":"date","tax":"decimal(15,2)"}``.

In JSON, a date is just a string and a decimal just a number. A producer that converts typed rows to
documents can declare the real types in one JSON object that maps paths to tags (see
:mod:`alder.catalog.field_types`). Additional tags describe how a value is encoded in JSON:

- ``base64``: binary data in Base64, while ``binary`` is escaped as in SQL (``\\xFF``).
- ``float``: for NaN and infinities, which are written as strings.
- ``interval``: a string such as ``1 year 2 months -3 days 04:05:06.5``; each part is optional.
- ``json``: for a map, and for an empty list where other documents have lists of objects. Also
  for a list of objects or lists whose long fractions must keep their digits.

Below a map, the key ``*`` stands for every key: ``{"prices":"json","prices.*":"decimal(9,2)"}``.
Collections with earlier rules store a map as one JSON value, and ignore the types of its members.

UPDATE may begin a declaration with :data:`ARRIVAL` and a number, which is not a type.
"""

import re
from collections.abc import Iterator, Mapping, Sequence
from functools import lru_cache
from typing import Final

import orjson
import pyarrow as pa
import pyarrow.compute as pc

from alder.catalog import paths
from alder.catalog.arrow_types import (
    is_json,
    is_list,
    is_wide_fraction,
    map_entries,
    plain,
    scalar_tag,
)
from alder.conversion.times import innermost

SIZE_BYTES_MAX: Final = 256 << 10
"""The maximum size of a type declaration. It is enough for all columns of a collection."""
BASE64: Final = "base64"
ARRIVAL: Final = "\\arrival"
"""The key of the time at which a document first arrived. It is not a valid path."""
_ANY_KEY: Final = "*"
_IN_JSON: Final = ("bool", "int", "string")
_SCALAR: Final = re.compile(
    r"date|time|timestamp|timestamp_ns|interval|binary|base64|float|json"
    r"|decimal\((\d{1,2}),(\d{1,2})\)"
)
_LIST: Final = re.compile(r"list<(.+)>")
_DIGITS_MAX: Final = 38
_WIDE_SCALE_MAX: Final = 18
"""The scale for decimals of more than 38 digits. A value that does not fit stays a string."""
_FLOAT_DIGITS: Final = 15
KeyPattern = tuple[str | None, ...]
"""The keys of a declared path, with None for "every key"."""


@lru_cache(maxsize=1024)
def declared_types(text: str) -> Mapping[str, str]:
    """Parses a type declaration to a tag for each path. Raises ValueError if it is invalid."""
    try:
        told = orjson.loads(text)
    except orjson.JSONDecodeError as error:
        raise ValueError(f"it is not JSON: {error}") from error
    if not isinstance(told, dict):
        raise ValueError("it is not a JSON object")
    if not isinstance(told.pop(ARRIVAL, 0), int):
        raise ValueError("its time of arrival is not an integer")
    for path, tag in told.items():
        if not isinstance(tag, str) or not is_declarable(tag):
            raise ValueError(f"{tag!r} at {path!r} is not a type that can be declared")
    return told


@lru_cache(maxsize=1024)
def key_patterns(text: str) -> Mapping[str, KeyPattern]:
    """The keys of each path in a valid type declaration. Malformed paths are left out."""
    declared, patterns = declared_types(text), dict[str, KeyPattern]()
    for path in declared:
        try:
            keys = paths.split(path)
        except ValueError:
            continue
        ends = (end for end in range(1, len(keys)) if keys[end] == _ANY_KEY)
        end = next((end for end in ends if declared.get(paths.join(keys[:end])) == "json"), None)
        inside = () if end is None else (None if key == _ANY_KEY else key for key in keys[end:])
        patterns[path] = (*keys[:end], *inside)
    return patterns


def types_of(
    names: Sequence[str], columns: Sequence[pa.Array], binary: str, intervals: bool = False
) -> str | None:
    """Builds a type declaration for the columns whose types JSON can't express, such as dates.

    The declaration is a JSON object. It is sent along with the documents made from these columns.
    The argument ``binary`` is the type tag that says how the documents encode binary data. Returns
    None if no column needs a declaration, or if the declaration would be longer than
    ``SIZE_BYTES_MAX``.

    Intervals are declared only if the flag ``intervals`` is set. Clients don't set it, because
    their intervals are strings in existing collections.
    """
    tags = _tags("", names, columns, binary, intervals)
    told = {path: tag for path, tag in tags if tag is not None}
    text = orjson.dumps(told)
    return text.decode() if told and len(text) <= SIZE_BYTES_MAX else None


def is_declarable(tag: str) -> bool:
    """True if a declaration may have this tag."""
    if match := _LIST.fullmatch(tag):
        return match[1] in _IN_JSON or (match[1] != "json" and _is_known_scalar(match[1]))
    return _is_known_scalar(tag)


def _is_known_scalar(tag: str) -> bool:
    match = _SCALAR.fullmatch(tag)
    if match is None or match[1] is None:
        return match is not None
    return int(match[2]) <= int(match[1]) <= _DIGITS_MAX and int(match[1]) > 0


def _tags(
    parent: str, names: Sequence[str], columns: Sequence[pa.Array], binary: str, intervals: bool
) -> Iterator[tuple[str, str | None]]:
    for name, column in zip(names, columns, strict=True):
        path = paths.child(parent, name)
        values = plain(column)
        if values.null_count == len(values):
            continue
        if pa.types.is_struct(values.type):
            yield from _tags(path, values.type.names, values.flatten(), binary, intervals)
        elif is_list(values.type):
            yield path, _list_tag(values, binary, intervals)
        else:
            yield path, _scalar_tag(values, binary, intervals)
            if pa.types.is_map(values.type):
                # All writers escape the bytes in a map. Only the outermost map is declared as json.
                items = map_entries(values).flatten().field(1)
                inside = _tags(path, [_ANY_KEY], [items], "binary", intervals)
                yield from (entry for entry in inside if entry[1] != "json")


def _scalar_tag(values: pa.Array, binary: str, intervals: bool) -> str | None:
    """Returns the type tag to declare for these values; None if their JSON form shows the type."""
    if pa.types.is_map(values.type):
        return "json"
    if is_wide_fraction(values.type):
        return f"decimal({_DIGITS_MAX},{min(values.type.scale, _WIDE_SCALE_MAX)})"
    if pa.types.is_time(values.type):
        return "time"
    if intervals and pa.types.is_interval(values.type):
        # Not in scalar_tag, which also decides how the files of existing sources are stored.
        return "interval"
    tag = scalar_tag(values.type)
    if tag == "float":
        return None if pc.all(pc.is_finite(values)).as_py() else tag
    if tag == "binary":
        return binary
    return None if tag in _IN_JSON else tag


def _list_tag(lists: pa.Array, binary: str, intervals: bool) -> str | None:
    """Returns the type tag to declare for a list column; None if its JSON form shows the type.

    A column with empty lists needs a tag, because an empty JSON list does not show its element
    type.
    """
    if is_json(lists.type.value_type):
        return None
    values = plain(lists.flatten())
    tag = None if pa.types.is_map(values.type) else _scalar_tag(values, binary, intervals)
    if tag is None:
        kinds = [one.type for one in innermost(values)]
        if any(pa.types.is_decimal(one) and one.precision > _FLOAT_DIGITS for one in kinds):
            return "json"
        if not values.null_count and pc.min(pc.list_value_length(lists)).as_py():
            return None
        tag = "int" if pa.types.is_uint64(values.type) else scalar_tag(values.type)
    return "json" if tag is None else f"list<{tag}>"
