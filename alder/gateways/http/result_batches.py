"""Reads a result that comes in pieces of an Arrow stream, without ever waiting for the next."""

import pyarrow as pa

from alder.client.results import marked


class ResultBatches:
    """``schema`` is None until it has come; JSON has the extension type ``arrow.json``."""

    def __init__(self) -> None:
        self.schema: pa.Schema | None = None
        self._head = b""
        """The messages that each batch needs: schema and dictionaries."""
        self._rest = b""

    def feed(self, piece: bytes) -> list[pa.RecordBatch]:
        """The batches that end in this piece."""
        data, begin = self._rest + piece, 0
        source, batches = pa.BufferReader(data), []
        while (kind := _next_kind(source)) is not None:
            stream = self._head + memoryview(data)[begin : source.tell()]
            begin = source.tell()
            if kind == "record batch":
                batches.append(pa.ipc.open_stream(stream).read_next_batch().cast(self.schema))
            else:
                self._head = stream
                self.schema = pa.schema(map(marked, pa.ipc.open_stream(stream).schema))
        self._rest = data[begin:]
        return batches


def _next_kind(source: pa.BufferReader) -> str | None:
    """Reads a message; None if no whole one is left."""
    try:
        return str(pa.ipc.read_message(source).type)
    except (EOFError, OSError, pa.ArrowInvalid):
        return None
