"""Reads a file as a partition.

A record's offset is its row number, and its log time is the file's modification time.

If the file's size or modification time has changed since it was registered, reading stops with an
error. Otherwise the rows that shards already have would no longer match the file (invariant I1).
"""

import asyncio
import errno
import logging
import threading
from collections.abc import Iterator
from concurrent.futures import Executor, Future
from dataclasses import replace

import numpy as np

from alder.catalog.read_options import ReadOptions
from alder.common_errors import unavailable
from alder.errors import AlderError, Reason
from tailer.sources.files.formats import NO_OPTIONS, RULES, FileFormat, adds_origin, choose_format
from tailer.sources.files.links import ANY_LINKS, Links
from tailer.sources.files.origin import origin_of, with_origin
from tailer.sources.files.storage import stored_file, time_us_of
from tailer.sources.model import PartitionSource, RawBatch, ReadLimits, empty_batch

logger = logging.getLogger(__name__)


class FileSource(PartitionSource):
    """Reads one file as a finite partition."""

    finite = True

    def __init__(
        self,
        name: str,
        identity: str,
        limits: ReadLimits,
        executor: Executor,
        options: ReadOptions = NO_OPTIONS,
        rules: int = RULES,
        links: Links = ANY_LINKS,
    ) -> None:
        """Creates the reader of a file.

        ``name`` is a local path or the URL of an S3 object. ``rules`` is the version of the reading
        rules (:data:`formats.RULES`).
        """
        self._file = stored_file(name, identity, links)
        self._identity = identity
        self._executor = executor
        self._limits = limits
        self._options = options
        self._rules = rules
        self._format: FileFormat | None = None
        self._batches: Iterator[RawBatch] | None = None
        self._position = 0
        self._ahead: dict[int, Future[RawBatch]] = {}
        """The next batch, by its offset. It is read while the caller decodes the one before."""
        # A read that was cancelled may still be running in its thread.
        self._reading = threading.Lock()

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
            try:
                batch = self._next(offset)
                # Use the batch only if the file is still the registered one after the read.
                if self._file.identity() != self._identity:
                    raise self._changed()
            except OSError as error:
                self._batches = None
                raise self._unavailable(error) from error
        return batch

    def _next(self, offset: int) -> RawBatch:
        if self._format is None:
            time_us = time_us_of(self._identity)
            self._format = choose_format(
                self._file, time_us, self._limits, self._options, self._rules
            )
        if self._batches is None or self._position != offset:
            self._batches = self._format.batches(offset)
            self._position = 0
        for batch in self._batches:
            self._position = batch.end
            if batch.end <= offset:
                continue
            for note in () if offset else self._format.notes:
                logger.info("%s: %s", self._file.name, note)
            new = _from_offset(batch, offset)
            if adds_origin(self._format, self._options):
                # Every tailer must build the same rows, so they can't name its host.
                return replace(new, records=with_origin(new.records, origin_of(self._file.name)))
            return new
        self._batches = None
        return empty_batch(offset, source_end=max(self._position, offset))

    def _unavailable(self, error: OSError) -> AlderError:
        if error.errno == errno.ESTALE:
            return self._changed()
        return unavailable(
            f"file {self._file.name} can't be read ({error.strerror or error}); "
            "it must stay readable for every tailer"
        )

    def _changed(self) -> AlderError:
        return AlderError(
            Reason.IDENTITY_CHANGED,
            f"file {self._file.name} changed after it was registered; "
            "write further records to a new file",
        )


def _from_offset(batch: RawBatch, offset: int) -> RawBatch:
    if batch.begin >= offset:
        return batch
    first = int(np.searchsorted(batch.offsets, offset))
    return replace(
        batch,
        begin=offset,
        records=batch.records.slice(first),
        offsets=batch.offsets[first:],
        log_times_us=batch.log_times_us[first:],
        quarantined=tuple(entry for entry in batch.quarantined if entry.offset >= offset),
    )
