"""Reads a partition that is a sequence of files; see :mod:`alder.catalog.file_blocks`.

Each file has a spare offset after its records. If the file is lost, its quarantine entry takes that
offset, so that a redrive can't mistake one record for the whole file.
"""

import time
from collections.abc import Callable, Iterator
from concurrent.futures import Executor
from dataclasses import replace
from itertools import chain, islice
from typing import Final

from alder.catalog.file_blocks import ListedFile
from alder.catalog.sources import Source
from alder.common_errors import unavailable
from alder.errors import AlderError, Reason
from tailer.sources.files.joining import join_batches
from tailer.sources.files.partition import FilePartition
from tailer.sources.files.reader import FileReader
from tailer.sources.files.storage import fetched_ahead, stored_file
from tailer.sources.model import Quarantined, RawBatch, empty_batch

PATIENCE_S: Final = 60.0
"""How long an unreadable file may hold up the readable files that follow it."""


def counted(reader: FileReader, file: ListedFile) -> ListedFile:
    """The file with its format, and the offsets that it needs. Raises AlderError."""
    file = reader.detect(file)
    return file._replace(end=reader.count(file) + 1)


class FileSequence(FilePartition):
    """Reads the files of one partition. ``source`` returns its source as the catalog has it now."""

    def __init__(
        self, source: Callable[[], Source], partition: int, reader: FileReader, executor: Executor
    ) -> None:
        super().__init__(executor)
        self._source = source
        self._partition = partition
        self._reader = reader
        self._failing_since_s: float | None = None

    async def read(self, offset: int, wait_ms: int, leader_epoch: int = -1) -> RawBatch:
        batch = await super().read(offset, wait_ms, leader_epoch)
        if batch.end == offset and next(self._files(offset), None):  # Files were added meanwhile.
            return await super().read(offset, wait_ms, leader_epoch)
        return batch

    def batches(self, offset: int) -> Iterator[RawBatch]:
        return join_batches(self._of_files(offset), self._reader.limits)

    def _files(self, offset: int) -> Iterator[ListedFile]:
        own = (entry for entry in self._source().partitions if entry.partition == self._partition)
        return chain.from_iterable(entry.files(offset) for entry in own)

    def _of_files(self, offset: int) -> Iterator[RawBatch]:
        # With changed_files = "reread", the new version of a file gets a partition to itself.
        replaced = {entry.name for entry in self._source().partitions if not entry.blocks}

        def start(file: ListedFile) -> Iterator[RawBatch]:
            if file.name in replaced:
                return iter([replace(empty_batch(max(offset, file.begin)), end=file.end)])
            batches = self._of_file(file, max(offset, file.begin))
            return chain([next(batches)], batches)

        position = offset
        for file, started in fetched_ahead(start, self._files(offset)):
            try:
                for batch in started():
                    position, self._failing_since_s = batch.end, None
                    yield batch
            except AlderError as error:
                yield self._give_up(file, position, error)
                position = file.end

    def _of_file(self, file: ListedFile, offset: int) -> Iterator[RawBatch]:
        spare = file.end - 1
        for batch in self._reader.batches(file, offset - file.begin) if offset < spare else ():
            offset = batch.end + file.begin
            if offset > spare:
                break
            yield replace(
                batch,
                begin=batch.begin + file.begin,
                end=file.end if offset == spare else offset,
                offsets=batch.offsets + file.begin,
                quarantined=tuple(
                    replace(entry, offset=entry.offset + file.begin) for entry in batch.quarantined
                ),
            )
            if offset == spare:
                return
        if offset != spare:
            message = f"file {file.name} no longer has the {spare - file.begin} counted records"
            raise AlderError(Reason.IDENTITY_CHANGED, message)
        yield replace(empty_batch(spare), end=file.end)

    def _give_up(self, file: ListedFile, offset: int, error: AlderError) -> RawBatch:
        """Returns the rest of an unreadable file as a loss, or raises the error for now.

        While the later files are missing too, the cause is probably a disk or store that is away.
        """
        self._failing_since_s = since_s = self._failing_since_s or time.monotonic()
        if time.monotonic() - since_s >= PATIENCE_S and not _is_present(file):
            later = list(self._files(file.end))
            if any(map(_is_present, {*islice(later, 1), *later[-1:]})):
                reason = (
                    f"{file.end - 1 - offset} records of {file.name} were not read, because the "
                    "file is gone or has changed; to load them, put the file back under a new name"
                )
                entry = Quarantined(file.end - 1, reason, b"", 0)
                return replace(
                    empty_batch(offset), end=file.end, quarantined=(entry,), is_loss=True
                )
        raise unavailable(error.message) from error


def _is_present(file: ListedFile) -> bool:
    """Raises AlderError(UNAVAILABLE) if that is unknown."""
    try:
        return stored_file(file.name, file.identity).identity() == file.identity
    except FileNotFoundError, NotADirectoryError:
        return False
    except OSError as error:
        raise unavailable(f"file {file.name} can't be read ({error.strerror or error})") from error
