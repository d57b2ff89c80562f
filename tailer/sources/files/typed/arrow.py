"""Reads Arrow IPC data, in both the file format and the stream format.

In the file format, each record batch is read as a separate unit (a ``Run``). The stream format is
read as one unit. A truncated file has no footer, so it is read like a stream, which returns all
batches before the truncation.
"""

from collections.abc import Iterator
from functools import partial
from typing import Final

import pyarrow as pa

from tailer.sources.files.storage import StoredFile, is_damage
from tailer.sources.files.streams import ByteStream
from tailer.sources.files.typed.typed_files import Run
from tailer.sources.model import ReadLimits

_MAGIC: Final = b"ARROW1"
_HEAD_BYTES: Final = 8
"""A file starts with magic bytes and padding of this size, followed by the stream format."""


def arrow_runs(file: StoredFile, limits: ReadLimits) -> Iterator[Run]:
    """Yields the record batches of an Arrow IPC file as they were written.

    The batches are not split, so this assumes that the writer kept them small.
    """
    with ByteStream(file) as stream:
        is_file = stream.read(len(_MAGIC)) == _MAGIC
    if not is_file:
        yield Run(None, partial(_streamed, file, 0))
        return
    with file.open() as opened:
        reader = _file_reader(opened)
        if reader is None:
            yield Run(None, partial(_streamed, file, _HEAD_BYTES))
            return
        for index in range(reader.num_record_batches):
            yield Run(None, partial(_one, reader, index))


def _file_reader(opened: pa.NativeFile) -> pa.RecordBatchFileReader | None:
    """Opens an Arrow IPC file; returns None if its footer is damaged."""
    try:
        return pa.ipc.open_file(opened)
    except pa.ArrowInvalid:
        return None
    except OSError as error:
        if is_damage(error):
            return None
        raise


def _one(reader: pa.RecordBatchFileReader, index: int) -> Iterator[pa.RecordBatch]:
    yield reader.get_batch(index)


def _streamed(file: StoredFile, head_bytes: int) -> Iterator[pa.RecordBatch]:
    with ByteStream(file) as stream:
        stream.read(head_bytes)
        yield from pa.ipc.open_stream(pa.PythonFile(stream, "r"))
        if stream.broken:
            raise pa.ArrowInvalid(stream.broken)
