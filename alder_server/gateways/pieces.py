"""Decodes the Arrow stream of a query result incrementally, as its chunks arrive."""

from contextlib import suppress

import pyarrow as pa


class Pieces:
    """Decodes an Arrow stream that arrives in chunks with arbitrary boundaries."""

    def __init__(self) -> None:
        self._head = b""
        """The stream's schema and dictionary messages, which are needed to decode each batch."""
        self._parts: list[bytes] = []
        self._missing_bytes = 0

    def add(self, piece: bytes, last: bool) -> pa.Table | None:
        """Adds the next chunk of the Arrow stream, and returns the rows that can now be decoded.

        Returns None if more data is needed. ``last`` is true for the final chunk.
        """
        self._parts.append(piece)
        self._missing_bytes -= len(piece)
        if self._missing_bytes > 0 and not last:
            return None
        data = pa.py_buffer(b"".join([self._head, *self._parts]))
        end = len(data) if last else self._take_whole_messages(data)
        if not end:
            return None
        return pa.ipc.open_stream(data[:end]).read_all()

    def _take_whole_messages(self, data: pa.Buffer) -> int:
        source = pa.BufferReader(data)
        begin = end = source.seek(len(self._head))
        with suppress(EOFError, OSError, pa.ArrowInvalid):  # the next message is not complete
            while True:
                if pa.ipc.read_message(source).type != "record batch":
                    self._head += data[end : source.tell()].to_pybytes()
                end = source.tell()
        self._parts = [data[end:].to_pybytes()]
        # Wait until the data has grown by half, to avoid copying a very large message per chunk.
        self._missing_bytes = len(data) // 2 if end == begin else 0
        return int(end)
