"""Lets ``alder ingest`` resume an interrupted run.

The log remembers how many documents each named producer has appended. Each file is sent by its own
producer, whose name is derived from the file and its parsing options. A later run can therefore ask
the log how much of the file is stored, and needs no local state. A completed run deletes its
producers from the log, so the next run appends the files again.
"""

import fcntl
import os
import tempfile
from collections import Counter
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

import click
import xxhash

from alder import __version__
from alder.client import Connection, Error, Token
from alder.client.producers import Producer
from alder.conversion.documents import Document
from alder.system.terminal import one_line
from alder_server.ingest.document_input import DocumentInput

_FORGETTING_THREADS: Final = 16


@dataclass(slots=True)
class Upload:
    """The progress of appending one file to the log.

    The attribute ``stored`` is the number of the file's records that are known to be in the log.
    The attribute ``earlier`` is a position token that covers the records from earlier runs.
    ``notice`` is a message to show to the user before the file is sent.
    """

    name: str
    producer: Producer
    can_resume: bool = False
    stored: int = 0
    earlier: Token = field(default_factory=Token)
    notice: str = ""
    is_sending: bool = False
    _read: int = 0

    def missing(self, documents: Sequence[Document]) -> Sequence[Document]:
        """Takes the next documents of the file, and returns those that are not stored yet."""
        skipped = self.stored - self._read
        self._read += len(documents)
        return documents[skipped:]

    def append(self, documents: Sequence[Document]) -> Token:
        """Appends the documents that :meth:`missing` returned."""
        self.is_sending = True
        token = self.producer.append(documents, self.stored)
        self.stored += len(documents)
        self.is_sending = False
        return token


class Uploads:
    """Tracks the uploads of all files in one run of ``alder ingest``."""

    def __init__(self, connection: Connection, collection: str, resumable: bool = True) -> None:
        self._connection = connection
        self._collection = collection
        self._begun: list[Upload] = []
        self._seen: Counter[str] = Counter()
        self._locks = _FileLocks() if resumable else None

    @property
    def stored(self) -> int:
        """How many records are known to be in the log, including those of earlier runs."""
        return sum(upload.stored for upload in self._begun)

    def begin(self, source: DocumentInput) -> Upload:
        """Starts the upload of a file, after looking up how much of it the log already has."""
        self._begun.append(self._find(source))
        return self._begun[-1]

    def start_over(self, sources: Sequence[DocumentInput]) -> None:
        """Discards the progress of earlier runs, so that the files are sent from the beginning."""
        _forget([self._find(source) for source in sources])
        self._seen.clear()

    def finish(self) -> None:
        """Marks the run as completed, so that the next run sends the files from the beginning.

        If this step fails, it only prints a warning, because all documents are already stored.
        """
        try:
            _forget(self._begun)
        except Error as error:
            click.echo(
                "all events are stored, but the run could not be marked as completed "
                f"({one_line(error.message)}); to append the same files again, add --start-over",
                err=True,
            )

    def describe_progress(self) -> str:
        """Describes how much is stored, and what running the command again would do."""
        summary = f"{self.stored:,} events were stored so far"
        if self._begun and self._begun[-1].is_sending:
            summary += f", and perhaps the next batch of {self._begun[-1].name}"
        again = [upload.name for upload in self._begun if not upload.can_resume]
        if not again:
            return f"{summary}; run the same command again to resume"
        names = again[0] + (f" and {len(again) - 1:,} more" if again[1:] else "")
        return f"{summary}; another run sends all of {names} again"

    def close(self) -> None:
        """Releases this run's file locks, so that other runs can resume the files."""
        if self._locks is not None:
            self._locks.close()

    def _find(self, source: DocumentInput) -> Upload:
        unnamed = Upload(source.name, self._connection.producer(self._collection))
        if self._locks is None or (fingerprint := source.fingerprint()) is None:
            return unnamed
        # A file that is listed twice is sent twice. The producer name includes Alder's version,
        # because another version may split the file into records differently.
        self._seen[fingerprint] += 1
        name = f"ingest-{__version__}-{fingerprint}-{self._seen[fingerprint]}"
        producer = self._connection.producer(self._collection, name)
        progress = producer.progress()
        if not self._locks.take(f"{progress.topic_id}/{name}"):
            unnamed.notice = "another run is sending this file too; both runs append all of it"
            return unnamed
        if progress.documents:
            # Fetch the progress again: another run may have ended just before the lock was taken.
            progress = producer.progress()
        upload = Upload(source.name, producer, can_resume=True)
        if progress.documents:
            upload.stored, upload.earlier = progress.documents, progress.token
            upload.notice = (
                f"resuming after {upload.stored:,} events that an interrupted run has stored "
                "(--start-over sends them again)"
            )
        return upload


def _forget(uploads: Sequence[Upload]) -> None:
    """Deletes each upload's producer from the log, which discards the upload's saved progress.

    The producers are deleted in parallel. That makes it less likely that an interruption leaves
    only some of the producers deleted.
    """
    producers = [upload.producer for upload in uploads if upload.can_resume and upload.stored]
    with ThreadPoolExecutor(_FORGETTING_THREADS) as threads:
        list(threads.map(Producer.forget, producers))


class _FileLocks:
    """Locks for the input files that ``alder ingest`` is currently sending from this machine.

    Without the locks, a second run could mistake a running upload for an interrupted upload and
    resume it. Each lock covers one byte of a shared, empty lock file, so all locks need only one
    file descriptor. The locks are released when the process ends. If the lock file can't be opened,
    taking a lock always succeeds.
    """

    def __init__(self) -> None:
        self._file: int | None = None
        with suppress(OSError):
            path = Path(tempfile.gettempdir(), f"alder-ingest-{os.getuid()}.lock")
            self._file = os.open(path, os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW, 0o600)

    def take(self, name: str) -> bool:
        """Locks ``name``. Returns false if another process holds the lock."""
        if self._file is None:
            return True
        position = xxhash.xxh3_64_intdigest(name.encode()) >> 2
        try:
            fcntl.lockf(self._file, fcntl.LOCK_EX | fcntl.LOCK_NB, 1, position)
        except OSError as error:
            return not isinstance(error, BlockingIOError | PermissionError)
        return True

    def close(self) -> None:
        """Releases all locks."""
        if self._file is not None:
            os.close(self._file)
