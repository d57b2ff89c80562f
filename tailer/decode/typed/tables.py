"""Decodes typed tables into physical columns and JSON documents."""

from dataclasses import replace

import pyarrow as pa

from tailer.decode.engine import Engine
from tailer.decode.model import Decoded
from tailer.decode.typed.columns import decode_table
from tailer.decode.typed.documents import documents


class TableDecoder:
    """Decodes tables one at a time, and remembers the paths it has seen. Not thread-safe."""

    def __init__(self) -> None:
        self._engine = Engine()
        self._seen: set[str] = set()

    def decode(self, table: pa.Table) -> Decoded:
        """The rows of a table as one column per path and type. Raises AlderError."""
        decoded = decode_table(table, self._engine)
        new = tuple(one for one in decoded.first_seen if one.path not in self._seen)
        self._seen.update(one.path for one in new)
        return replace(decoded, first_seen=new)

    def documents(self, table: pa.Table) -> pa.ChunkedArray:
        """Each row as the JSON text of a document."""
        return documents(table, self._engine)
