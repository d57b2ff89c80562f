"""Reads a file as a partition."""

import asyncio
import threading
from abc import abstractmethod
from collections.abc import Iterator
from concurrent.futures import Executor, Future
from dataclasses import replace

from alder.catalog.file_blocks import ListedFile
from tailer.sources.files.reader import FileReader
from tailer.sources.model import PartitionSource, RawBatch, empty_batch


class FilePartition(PartitionSource):
    """A finite partition whose batches are read on worker threads, one batch ahead."""

    finite = True

    def __init__(self, executor: Executor) -> None:
        self._executor = executor
        self._batches: Iterator[RawBatch] | None = None
        self._position = 0
        self._ahead: dict[int, Future[RawBatch]] = {}
        """The next batch, by its offset. It is read while the caller decodes the one before."""
        # A read that was cancelled may still be running in its thread.
        self._reading = threading.Lock()

    @abstractmethod
    def batches(self, offset: int) -> Iterator[RawBatch]:
        """Yields consecutive batches from this offset to the end. Blocks, and raises AlderError."""

    async def read(self, offset: int, wait_ms: int, leader_epoch: int = -1) -> RawBatch:
        """The next rows or lines from ``offset`` on; never waits, since a file doesn't grow."""
        reading, self._ahead = self._ahead.get(offset), {}
        batch = await asyncio.wrap_future(reading or self._executor.submit(self._read, offset))
        if batch.end > offset:
            self._ahead = {batch.end: self._executor.submit(self._read, batch.end)}
        return batch

    def close(self) -> None:
        """Discards the batch iterator, which closes the open file."""
        for reading in self._ahead.values():
            reading.cancel()
        self._ahead = {}
        self._batches = None

    def _read(self, offset: int) -> RawBatch:
        with self._reading:
            batches, self._batches = self._batches, None
            if batches is None or self._position != offset:
                batches = self.batches(offset)
            if (batch := next(batches, None)) is None:
                return empty_batch(offset, source_end=offset)
            self._batches, self._position = batches, batch.end
            return batch


class FileSource(FilePartition):
    """A partition that is one file. A record's offset is its row number."""

    def __init__(self, file: ListedFile, reader: FileReader, executor: Executor) -> None:
        super().__init__(executor)
        self._file = file
        self._reader = reader

    def batches(self, offset: int) -> Iterator[RawBatch]:
        ranks = ((0, self._file.rank),)
        return (replace(batch, ranks=ranks) for batch in self._reader.batches(self._file, offset))
