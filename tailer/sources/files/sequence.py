"""Reads a partition that is a sequence of files; see :mod:`alder.catalog.file_blocks`.

Each file has a spare offset after its records. If the file is lost, its quarantine entry takes that
offset, so that a redrive can't mistake one record for the whole file.
"""

from collections.abc import Callable, Iterator
from concurrent.futures import Executor
from dataclasses import replace
from itertools import chain

from alder.catalog.file_blocks import ListedFile
from alder.catalog.file_changes import range_at
from alder.catalog.sources import Source
from alder.common_errors import unavailable
from alder.errors import AlderError, Reason
from tailer.sources.files.joining import join_batches
from tailer.sources.files.partition import FilePartition
from tailer.sources.files.reader import FileReader
from tailer.sources.files.storage import fetched_ahead
from tailer.sources.model import Quarantined, RawBatch, empty_batch


class FileSequence(FilePartition):
    """Reads the files of one partition. ``source`` returns its source as the catalog has it now."""

    def __init__(
        self, source: Callable[[], Source], partition: int, reader: FileReader, executor: Executor
    ) -> None:
        super().__init__(executor)
        self._source = source
        self._partition = partition
        self._reader = reader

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
        unread = self._source().changes.unread

        def start(file: ListedFile) -> Iterator[RawBatch]:
            if range_at(unread, self._partition, file.begin):
                return iter([replace(empty_batch(max(offset, file.begin)), end=file.end)])
            batches = self._of_file(file, max(offset, file.begin))
            return chain([next(batches)], batches)

        position = offset
        for file, started in fetched_ahead(start, self._files(offset)):
            try:
                for batch in started():
                    position = batch.end
                    yield batch
            except AlderError as error:
                yield self._give_up(file, position, error)
                position = file.end

    def _of_file(self, file: ListedFile, offset: int) -> Iterator[RawBatch]:
        spare, shift = file.end - 1, file.begin - file.first_record
        for batch in self._reader.batches(file, offset - shift) if offset < spare else ():
            offset = batch.end + shift
            if offset > spare:
                break
            yield replace(
                batch,
                begin=batch.begin + shift,
                end=file.end if offset == spare else offset,
                offsets=batch.offsets + shift,
                ranks=((file.begin, file.rank),),
                quarantined=tuple(
                    replace(entry, offset=entry.offset + shift) for entry in batch.quarantined
                ),
            )
            if offset == spare:
                return
        if offset != spare:
            message = f"file {file.name} no longer has the {spare - file.begin} counted records"
            raise AlderError(Reason.IDENTITY_CHANGED, message)
        yield replace(empty_batch(spare), end=file.end)

    def _give_up(self, file: ListedFile, offset: int, error: AlderError) -> RawBatch:
        """Returns the rest of a file as a loss once it is known to be gone, or raises the error."""
        if not range_at(self._source().changes.gone, self._partition, file.begin):
            raise unavailable(error.message) from error
        reason = (
            f"{file.end - 1 - offset} records of {file.name} were not read, because the file was "
            "removed or replaced first"
        )
        entry = Quarantined(file.end - 1, reason, b"", 0)
        return replace(empty_batch(offset), end=file.end, quarantined=(entry,), is_loss=True)
