"""What the connector needs from a table format."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Final, Protocol

import pyarrow as pa
import xxhash

JSON_ROWS: Final = "\x1fJSON rows "
"""A batch of JSON documents has one column, named by this and the declaration of their types."""
ReadFile = Callable[[], Iterator[pa.RecordBatch]]
"""Yields the current rows of a data file, with the table's current columns."""


@dataclass(frozen=True, slots=True)
class TableVersion:
    """The table after one commit.

    - ``name``: differs from that of any other version, also of another table in the same place.
    - ``columns``: a description of each column, which changes if its values may read differently.
    - ``files``: the data files, oldest first. An id changes when rows of the file are deleted.
    - ``has_defaults``: old files may have other values than NULL in a new column.
    """

    name: str
    columns: Sequence[str]
    files: Mapping[str, ReadFile]
    has_defaults: bool = False


class LakeTable(Protocol):
    """A table, as its library lists it. All calls block, and raise the library's errors."""

    def newer_than(self, name: str) -> TableVersion | None:
        """The newest version; None if it has this name."""
        ...


def json_rows(table: pa.Table) -> tuple[pa.Array, str | None] | None:
    """The documents and their types if a file has JSON (:data:`JSON_ROWS`); otherwise None."""
    if not (name := table.field(0).name).startswith(JSON_ROWS):
        return None
    return table.column(0).combine_chunks(), name.removeprefix(JSON_ROWS) or None


def digest(*parts: object) -> str:
    """A short, stable id for some strings and numbers."""
    return xxhash.xxh3_128_hexdigest("\0".join(map(str, parts)).encode())
