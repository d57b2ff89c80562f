"""Buffered writers, for programs that produce one document at a time."""

import asyncio
from typing import Final, Self

from alder.client.token import Token
from alder.client.write_buffer import WriteBuffer, serialize
from alder.conversion.documents import Document
from alder.dbapi_errors import Error

_WRITES_PER_TURN: Final = 256
"""An asyncio writer lets other tasks run after this many writes, even if it needn't wait."""


class Writer:
    """Appends documents in the background, in order and exactly once. Thread-safe.

    If a send fails for good, the writer stops and logs the error. Every later call raises it, with
    the number of documents that may be missing in ``error.metadata["unacknowledged"]``.

    Closing the connection and a normal exit of the process both flush the writer. A writer that
    the program has dropped still sends its documents. After a fork, only the parent sends those
    that were buffered.
    """

    def __init__(self, buffer: WriteBuffer) -> None:
        self.buffer = buffer

    def write(self, document: Document) -> None:
        """Serializes a document and buffers it. It is durable only after :meth:`flush`.

        Blocks while the buffer is full, and raises OperationalError after the writer's timeout. If
        this method raises an Error, the document was not written.
        """
        serialized = serialize(document)
        if not self.buffer.try_add(serialized):
            self.buffer.add(serialized)

    def flush(self, timeout_s: float | None = None) -> Token:
        """Waits until all documents written so far are on the server's disk.

        Returns a position token that covers them. Its ``quarantined`` and ``rejections`` count from
        the writer's first document. After a timeout, the writer keeps sending.
        """
        return self.buffer.flush(timeout_s)

    def close(self) -> Token:
        """Refuses further writes, and flushes."""
        self.buffer.is_closed = True
        return self.flush()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: object, error: BaseException | None, trace: object) -> None:
        if not _is_failure_of(self.buffer, error):
            self.close()


class AsyncWriter:
    """A :class:`Writer` for asyncio.

    A cancelled ``write`` has not written its document. After a cancelled ``flush`` or ``close``,
    the writer keeps sending.
    """

    def __init__(self, buffer: WriteBuffer) -> None:
        self._buffer = buffer
        self._writes = 0

    async def write(self, document: Document) -> None:
        """See :meth:`Writer.write`."""
        serialized = serialize(document)
        self._writes += 1
        if not self._writes % _WRITES_PER_TURN:
            await asyncio.sleep(0)
        if self._buffer.try_add(serialized):
            return
        try:
            async with asyncio.timeout(self._buffer.timeout_s):
                while not self._buffer.try_add(serialized):
                    await asyncio.wrap_future(self._buffer.progress())
        except TimeoutError:
            raise self._buffer.full_error() from None

    async def flush(self, timeout_s: float | None = None) -> Token:
        """See :meth:`Writer.flush`."""
        count = self._buffer.written
        try:
            async with asyncio.timeout(timeout_s):
                while True:
                    # Taken before the check, so that no acknowledgement can fall in between.
                    progress = self._buffer.progress()
                    if (token := self._buffer.try_flush(count)) is not None:
                        return token
                    await asyncio.wrap_future(progress)
        except TimeoutError:
            raise self._buffer.flush_error(timeout_s) from None

    async def close(self) -> Token:
        """Refuses further writes, and flushes."""
        self._buffer.is_closed = True
        return await self.flush()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, kind: object, error: BaseException | None, trace: object) -> None:
        if not _is_failure_of(self._buffer, error):
            await self.close()


def _is_failure_of(buffer: WriteBuffer, error: BaseException | None) -> bool:
    """True if the buffer has stopped and an Error is on its way, so closing would repeat it."""
    return buffer.is_reported and isinstance(error, Error) and "unacknowledged" in error.metadata
