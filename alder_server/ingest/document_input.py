"""Reads documents in batches from a file or stdin, using the same readers as file sources.

JSON text is passed on unchanged, and table rows and log records become JSON documents. If a file is
partly unreadable, all its readable documents are returned first, and then an error is raised.
"""

import io
import os
import socket
import sys
from collections.abc import Iterator, Sequence
from dataclasses import astuple, dataclass, replace
from itertools import chain, islice
from pathlib import Path
from typing import Final, cast

import pyarrow as pa
import xxhash

from alder.catalog.conventions import Conventions
from alder.catalog.file_blocks import time_us_of
from alder.catalog.read_options import ReadOptions
from alder.cli.errors import CommandError
from alder.conversion.documents import (
    DOCUMENT_BYTES_MAX,
    PREFIX_BYTES,
    Document,
    Texts,
    TruncatedDocument,
    TypedDocument,
)
from alder.errors import AlderError, Reason
from alder_common.file_identity import identity_of
from alder_common.records.unreadable import unreadable_record
from alder_server.ingest.local_file import LocalFile, MemoryFile
from alder_server.ingest.pipe import Pipe
from alder_server.ingest.piped_records import PipedRecords
from tailer.decode.connect_values import types_by_schemas, value_schema
from tailer.decode.engine import Engine
from tailer.decode.typed.tables import TableDecoder
from tailer.sources.files.damage import BEFORE_IS_KEPT
from tailer.sources.files.formats import NO_OPTIONS, FileFormat, adds_origin, choose_format
from tailer.sources.files.hive import with_spelling
from tailer.sources.files.json.mongodb_exports import without_wrappers
from tailer.sources.files.origin import origin_of, with_origin
from tailer.sources.files.text.column_readings import Rules
from tailer.sources.model import Quarantined, RawBatch, ReadLimits

STDIN: Final = "-"
_LIMITS: Final = ReadLimits(
    size_bytes_max=4 << 20,
    rows_max=10_000,
    record_size_bytes_max=DOCUMENT_BYTES_MAX,
    prefix_bytes_max=PREFIX_BYTES,
)
_DAMAGES_NAMED: Final = 3
_HASHED_BYTES: Final = 1 << 20


class DamagedInputError(CommandError):
    """Raised for an ambiguous or damaged file, once its readable documents have been returned."""


@dataclass(frozen=True, slots=True)
class Batch:
    """A batch of documents from a file, and how far the file has been read, in bytes."""

    documents: Sequence[Document]
    position_bytes: int


class DocumentInput:
    """Reads the documents of one file, or of stdin if the name is ``-``.

    ``size_bytes`` is the file's size, or 0 for stdin. The attribute ``refused`` is the error
    message for the first invalid record, or empty if all records were valid. ``is_growing`` is true
    while the input is a pipe that is still open.
    """

    def __init__(self, name: str | MemoryFile, options: ReadOptions = NO_OPTIONS) -> None:
        """Raises CommandError if ``name`` is a directory, and OSError if it does not exist."""
        self._file: LocalFile | MemoryFile
        if isinstance(name, MemoryFile):
            self._file, self._path, self.size_bytes = name, "", len(name.data)
        elif Path(name).is_dir():
            raise CommandError(f"{name} is a directory; list the files in it instead")
        else:
            self._file, self._path = LocalFile(name, name), name
            self.size_bytes = 0 if name == STDIN else Path(name).stat().st_size
        self.name = "stdin" if name == STDIN else self._file.name
        self.refused = ""
        self.is_growing = False
        self.keeps_wrappers = False
        """Set for a collection that needs MongoDB's Extended JSON as it is."""
        self.conventions = Conventions()
        """Those of the collection, to which reading adds what the file shows."""
        self._shown: set[str] = set()
        self._options = options
        self._format: FileFormat | None = None
        self._damages: list[str] = []
        self._begun: Iterator[Batch] | None = None

    @property
    def notes(self) -> tuple[str, ...]:
        """Messages that explain to the user how ambiguous input was interpreted."""
        return () if self._format is None else self._format.notes

    def new_notes(self) -> list[str]:
        """The notes that no earlier call has returned.

        The details after a note's first semicolon may be counts, so a change in them makes the
        note new only at the end of the input.
        """
        topics = {note.partition(";")[0] for note in self._shown if self.is_growing}
        new = [
            note
            for note in self.notes
            if note not in self._shown and note.partition(";")[0] not in topics
        ]
        self._shown.update(new)
        return new

    def fingerprint(self) -> str | None:
        """Returns a hash of the file and its parsing options, to recognize the file in a later run.

        Returns None for input that can't be read twice, such as stdin. A replaced file can keep its
        size and modification time, so the hash also covers all of the content.
        """
        path = Path(self._path).resolve()
        if self._path == STDIN or not path.is_file():
            return None
        options = replace(self._options, types=dict(sorted(self._options.types.items())))
        try:
            with path.open("rb") as file:
                status = os.fstat(file.fileno())
                # Hash the name as given too, because its suffix may decide the format.
                known = (str(path), Path(self._path).name, identity_of(status), astuple(options))
                digest = xxhash.xxh3_128(ascii(known).encode())
                while piece := file.read(_HASHED_BYTES):
                    digest.update(piece)
        except OSError:
            return None  # The reader reports the error later.
        return digest.hexdigest()

    def first_documents(self) -> Sequence[Document]:
        """Reads ahead the first batch, which the next call of :meth:`batches` still yields."""
        rest = self._begun or self._readable_batches()
        first = list(islice(rest, 1))
        self._begun = chain(first, rest)
        return first[0].documents if first else []

    def batches(self) -> Iterator[Batch]:
        """Yields all documents. Raises DamagedInputError after the last readable batch."""
        readable, self._begun = self._begun or self._readable_batches(), None
        taken = "nothing from this file was ingested"
        for batch in readable:
            yield batch
            if batch.documents:
                taken = "everything before that was ingested"
        if self._damages:
            more = len(self._damages) - _DAMAGES_NAMED
            named = "; ".join(self._damages[:_DAMAGES_NAMED])
            named += f"; and {more:,} more" if more > 0 else ""
            raise DamagedInputError(f"{named} ({taken})")

    def records(self) -> Iterator[tuple[RawBatch, int]]:
        """Yields batches of undecoded records, each with the number of bytes read so far."""
        engine = Engine()
        try:
            for written, position_bytes in self._written_records():
                batch = written if self.keeps_wrappers else without_wrappers(written, engine)
                yield with_spelling(batch, self.conventions.names), position_bytes
        except AlderError as error:
            if error.reason is not Reason.INVALID_ARGUMENT:
                raise
            raise DamagedInputError(error.message) from error  # The other files are still read.

    def _written_records(self) -> Iterator[tuple[RawBatch, int]]:
        if self._path == STDIN:
            yield from self._piped(cast("io.BufferedReader", sys.stdin.buffer))
        elif self._path and Path(self._path).is_fifo():
            with Path(self._path).open("rb") as stream:
                yield from self._piped(stream)
        else:
            file, before = self._file, os.stat(self._path) if self._path else None
            self._format = choose_format(
                file, time_us_of(file.identity()), _LIMITS, self._options, self.conventions
            )
            origin = origin_of(self.name)
            if self._path:  # Links are not resolved, because their names may describe pods.
                origin = origin_of(os.path.abspath(self._path), socket.gethostname())
            for batch in self._format.batches(0):
                records = batch.records
                if adds_origin(self._format, self._options):
                    records = with_origin(records, origin)
                yield replace(batch, records=records), file.position_bytes
            if before and _has_shrunk(self._path, before):
                self._damages.append(f"{self.name} was truncated while it was read")

    def _readable_batches(self) -> Iterator[Batch]:
        decoder = TableDecoder()
        for batch, position_bytes in self.records():
            if (documents := self._documents(batch, decoder)) or self.is_growing:
                yield Batch(documents, position_bytes)

    def _piped(self, stream: io.BufferedReader) -> Iterator[tuple[RawBatch, int]]:
        pipe = Pipe(self.name, stream)
        self._format = PipedRecords(pipe, _LIMITS, Rules(self._options, self.conventions))
        for batch in self._format.batches(0):
            self.is_growing = pipe.is_live and not pipe.has_ended
            yield batch, 0
        self.is_growing = False

    def _documents(self, batch: RawBatch, decoder: TableDecoder) -> Sequence[Document]:
        """Returns a batch's records in file order, including invalid records for the quarantine."""
        records = batch.records
        documents: Sequence[Document] = (
            _rows(records, decoder)
            if isinstance(records, pa.Table)
            else Texts(records.cast(pa.binary()))
        )
        types = batch.types
        if batch.schemas is not None:
            types = types_by_schemas(batch.schemas, value_schema)
        if types is not None:
            pairs = zip(records.cast(pa.binary()).to_pylist(), types.to_pylist(), strict=True)
            documents = [TypedDocument(text.decode(), one) if one else text for text, one in pairs]
        if not batch.quarantined:
            return documents
        numbered = list(zip(batch.offsets.tolist(), documents, strict=True))
        for entry in batch.quarantined:
            self._report(entry)
            if entry.value:
                value: Document = entry.value
                if isinstance(records, pa.Table):
                    value = unreadable_record(entry.reason, entry.value)
                elif entry.size_bytes > len(entry.value):
                    value = TruncatedDocument(entry.value, entry.size_bytes)
                numbered.append((entry.offset, value))
        return [document for _, document in sorted(numbered, key=lambda pair: pair[0])]

    def _report(self, entry: Quarantined) -> None:
        reason, is_rest, _ = entry.reason.partition(BEFORE_IS_KEPT)
        if is_rest or not entry.value:
            self._damages.append(reason)
        elif not self.refused:
            is_placed = self.name in reason
            self.refused = reason if is_placed else f"record {entry.offset}: {reason}"


def _has_shrunk(path: str, before: os.stat_result) -> bool:
    """A file that was renamed or deleted instead has been read to its end all the same."""
    try:
        now = os.stat(path)
    except OSError:
        return False
    return os.path.samestat(now, before) and now.st_size < before.st_size


def _rows(table: pa.Table, decoder: TableDecoder) -> list[Document]:
    """Converts table rows to JSON documents.

    If a column has a type that JSON can't express, the documents carry the column types too.
    """
    documents: list[Document] = []
    for batch in table.to_batches():
        column, types = decoder.typed_documents(pa.Table.from_batches([batch]))
        texts = column.to_pylist()
        documents += texts if types is None else [TypedDocument(text, types) for text in texts]
    return documents
