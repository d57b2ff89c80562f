"""Reads the records of one registered file.

A record's offset is its row number, and its log time is the file's modification time.

If the file no longer has the bytes that were registered, reading stops with an
error. Otherwise the rows that shards already have would no longer match the file (invariant I1).
"""

import errno
import logging
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field, replace

from alder.catalog.conventions import FILE_WIDE, Conventions
from alder.catalog.file_blocks import EARLIER_FORMAT, UNDETECTED_FORMAT, ListedFile
from alder.catalog.file_url import FileUrl
from alder.catalog.read_options import ReadOptions
from alder.catalog.sources import Source
from alder.common_errors import invalid, unavailable
from alder.errors import AlderError, Reason
from tailer.decode.engine import Engine
from tailer.sources.files.contents import registered_file
from tailer.sources.files.formats import (
    NO_OPTIONS,
    FileFormat,
    Format,
    adds_origin,
    detect_format,
    open_format,
)
from tailer.sources.files.hive import partition_values, with_spelling, with_values
from tailer.sources.files.json.mongodb_exports import without_wrappers
from tailer.sources.files.links import ANY_LINKS, Links
from tailer.sources.files.logs.reader import LogFile
from tailer.sources.files.origin import origin_of, with_origin
from tailer.sources.files.pattern import fixed_folder
from tailer.sources.files.storage import StoredFile
from tailer.sources.files.text.column_readings import Rules
from tailer.sources.files.text.csv import CsvRows
from tailer.sources.files.typed.typed_files import TableRows
from tailer.sources.model import RawBatch, ReadLimits

logger = logging.getLogger(__name__)


@dataclass(slots=True)
class FileReader:
    """Reads the files of a source, whose URL has no wildcard up to the end of ``root``.

    Its methods block. They raise AlderError: IDENTITY_CHANGED, or UNAVAILABLE if a retry may work.
    """

    limits: ReadLimits
    options: ReadOptions = NO_OPTIONS
    links: Links = ANY_LINKS
    root: str = ""
    keeps_wrappers: bool = False
    refuses_earlier_logs: bool = False
    """True if deletions name records by the offsets that an earlier release gave them."""
    conventions: Conventions = field(default_factory=Conventions)
    """Those of the collection. :meth:`detect` follows them, and adds what a file shows."""
    _engine: Engine = field(default_factory=Engine)
    _formats: dict[ListedFile, FileFormat] = field(default_factory=dict)
    """That of the last file, because choosing it may take a pass over the whole file."""
    _ambiguous: dict[tuple[ListedFile, frozenset[str]], str] = field(default_factory=dict)
    """Why files were refused under certain conventions, so that a retry does not read them."""

    @classmethod
    def of(cls, source: Source, limits: ReadLimits) -> FileReader:
        """The reader for a source. Raises AlderError for invalid options."""
        url = FileUrl.parse(source.url)
        options = ReadOptions.parse(url.options)
        return cls(limits, options, Links.of(source), fixed_folder(url.pattern))

    def batches(self, file: ListedFile, offset: int) -> Iterator[RawBatch]:
        """Yields consecutive batches from this row to the end of the file."""
        values = partition_values(file.name, self.root, self.options) if self.root else {}
        with self._opened(file) as (stored, rows):
            for batch in rows.batches(offset):
                if batch.end <= offset:
                    continue
                if self.refuses_earlier_logs and self.is_earlier_log(file):
                    raise unavailable(regrouped_reason(file))
                for note in () if offset else rows.notes:
                    logger.info("%s: %s", file.name, note)
                batch, offset = batch.since(offset) if batch.begin < offset else batch, batch.end
                if not self.keeps_wrappers:
                    batch = without_wrappers(batch, self._engine)
                if adds_origin(rows, self.options):
                    # Every tailer must build the same rows, so they can't name its host.
                    batch = replace(batch, records=with_origin(batch.records, origin_of(file.name)))
                # Use the batch only if the file is still the registered one after the read.
                _check_unchanged(stored, file)
                if values and len(batch.offsets):
                    batch = with_values(batch, values)
                yield with_spelling(batch, (*self.conventions.names, *self.options.spelling))
            _check_unchanged(stored, file)

    def is_earlier_log(self, file: ListedFile) -> bool:
        """True if an earlier release may have grouped the file's lines into other records."""
        if file.format != EARLIER_FORMAT:
            return False
        with self._opened(file) as (_, rows):
            return isinstance(rows, LogFile)

    def detect(self, file: ListedFile) -> ListedFile:
        """Returns a new file with its format, which includes the column types of a text table.

        Raises AlderError(INVALID_ARGUMENT) if the file is ambiguous.
        """
        attempt = file, frozenset(self.conventions.decisions.intersection(FILE_WIDE))
        if attempt in self._ambiguous:
            raise invalid(self._ambiguous[attempt])
        with self._accessing(file) as stored:
            found = detect_format(stored, file.time_us, self.options)
            rules = Rules(self.options, self.conventions)
            rows = open_format(stored, found, file.time_us, self.limits, rules)
            try:
                found = (
                    replace(found, detail=rows.survey().text())
                    if isinstance(rows, CsvRows)
                    else found
                )
            except AlderError as error:
                self._ambiguous[attempt] = error.message
                raise
            for note in rows.notes:
                logger.info("%s: %s", file.name, note)
            _check_unchanged(stored, file)
        return file._replace(format=found.text())

    def count(self, file: ListedFile) -> int:
        """The offset after a file's last record."""
        with self._opened(file) as (stored, rows):
            count = rows.stated_count() if isinstance(rows, TableRows | CsvRows) else None
            if count is None:
                count = max((batch.end for batch in rows.batches(0)), default=0)
            _check_unchanged(stored, file)
        return count

    @contextmanager
    def _opened(self, file: ListedFile) -> Iterator[tuple[StoredFile, FileFormat]]:
        with self._accessing(file) as stored:
            rows = self._formats.get(file) or self._reader_of(stored, file)
            self._formats = {file: rows}
            yield stored, rows

    def _reader_of(self, stored: StoredFile, file: ListedFile) -> FileFormat:
        if file.format in {"", EARLIER_FORMAT, UNDETECTED_FORMAT}:
            stored_format = None if file.format == UNDETECTED_FORMAT else file.format
            found = detect_format(stored, file.time_us, self.options, stored_format)
        else:
            found = Format.parse(file.format)
        # A table without a stored survey must also be read in the same way every time, so later
        # decisions don't apply. If an earlier release has read it, it is too late to refuse it.
        may_guess = file.format != UNDETECTED_FORMAT
        rules = Rules(self.options, self.conventions.for_keys(), may_guess=may_guess)
        return open_format(stored, found, file.time_us, self.limits, rules)

    @contextmanager
    def _accessing(self, file: ListedFile) -> Iterator[StoredFile]:
        try:
            yield registered_file(file, self.links)
        except OSError as error:
            if error.errno == errno.ESTALE:
                raise _changed(file) from error
            raise unavailable(
                f"file {file.name} can't be read ({error.strerror or error}); "
                "it must stay readable for every tailer"
            ) from error


def _check_unchanged(stored: StoredFile, file: ListedFile) -> None:
    if stored.identity() != file.identity:
        raise _changed(file)


def regrouped_reason(file: ListedFile) -> str:
    """Says why a log of an earlier release is not read once its collection has deletions."""
    return (
        f"file {file.name} can't be read again, because rows were deleted or erased by their "
        "offsets, and an earlier release divided it into other records; delete those lines from "
        "the files, and replace the source with a new one"
    )


def _changed(file: ListedFile) -> AlderError:
    return AlderError(
        Reason.IDENTITY_CHANGED, f"file {file.name} has changed, and waits to be read again"
    )
