"""Row layouts: how the columns of a typed row form its JSON document.

A row from a table, such as a Parquet file, has no text of its own. The tailer sends its layout
instead, and leaves ``_doc`` empty. A leaf writes the text when a query asks for it.

The encoded layout is a stored format, and part of a row's digest. Its version also fixes how each
value is written (``leaf/format/typed_documents.py``).
"""

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any, Final

import orjson
import pyarrow as pa

LAYOUTS: Final = "_layout"
"""The column with each row's encoded layout; null for a row that has its text."""
LAYOUTS_TYPE: Final = pa.dictionary(pa.int32(), pa.string())
LAYOUT_START: Final = '{"version":'
"""Distinguishes an encoded layout from a document template, which shares its column on disk."""
_VERSION: Final = 1


@dataclass(frozen=True, slots=True)
class Entry:
    """A key of an object. Its value is in ``column``, or is the object of ``entries``.

    An object is written as null if none of its columns has a value. ``utc`` adds the offset "+00"
    to timestamps.
    """

    key: str
    column: str = ""
    utc: bool = False
    entries: tuple[Entry, ...] = ()


Layout = tuple[Entry, ...]


def columns_of(layout: Layout) -> Iterator[str]:
    """The columns that a layout refers to, at any depth."""
    for entry in layout:
        yield from [entry.column] if entry.column else columns_of(entry.entries)


def encode_layout(layout: Layout) -> str:
    """Serializes a layout."""
    return orjson.dumps({"version": _VERSION, "entries": _encoded(layout)}).decode()


def decode_layout(text: str) -> Layout:
    """Parses an encoded layout. Raises ValueError if it is malformed or has another version."""
    try:
        parsed = orjson.loads(text)
        if not text.startswith(LAYOUT_START) or parsed["version"] != _VERSION:
            raise ValueError(f"only version {_VERSION} of row layouts is supported")
        return _decoded(parsed["entries"])
    except (TypeError, LookupError, RecursionError) as error:
        raise ValueError(f"a row layout is malformed: {error}") from error


def _encoded(layout: Layout) -> list[object]:
    return [[one.key, one.column or _encoded(one.entries), int(one.utc)] for one in layout]


def _decoded(entries: Any) -> Layout:
    return tuple(
        Entry(str(key), value, bool(utc))
        if isinstance(value, str)
        else Entry(str(key), entries=_decoded(value))
        for key, value, utc in entries
    )
