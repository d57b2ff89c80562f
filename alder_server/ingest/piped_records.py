"""Reads the records of a pipe as they arrive, if they are JSON, a log or CSV.

Other formats need several passes or random access, so they are first copied to a file.
"""

import codecs
import mmap
import re
import tempfile
import time
from collections.abc import Iterator
from typing import IO, Final

from alder_server.ingest.local_file import LocalFile
from alder_server.ingest.pipe import Pipe
from tailer.sources.files.formats import FileFormat, choose_format, json_reader, streamed_format
from tailer.sources.files.logs.model import LogFormat
from tailer.sources.files.logs.reader import LogText
from tailer.sources.files.logs.streams import PAUSE_S
from tailer.sources.files.text.column_readings import Rules
from tailer.sources.files.text.csv_parts import CsvParts
from tailer.sources.files.text.table_layout import HEAD_BYTES
from tailer.sources.model import RawBatch, ReadLimits, empty_batch

_SAMPLE_S: Final = 0.5
"""How long lines are collected to detect their format."""
_BATCH_S: Final = 0.25
_BULK_BYTES_MIN: Final = 1 << 18
_BULK_S_MAX: Final = 10.0
_JSON_LINE: Final = re.compile(rb"\{.*\}\r?\n")


class PipedRecords:
    """Reads a pipe once. Implements FileFormat, but also yields empty batches."""

    def __init__(self, pipe: Pipe, limits: ReadLimits, rules: Rules) -> None:
        self._pipe = pipe
        self._limits = limits
        self._rules = rules
        self._options = rules.options
        self._reader: FileFormat | LogText | CsvParts | None = None

    @property
    def notes(self) -> tuple[str, ...]:
        """What the user should know about how the input was read so far."""
        return () if self._reader is None else self._reader.notes

    def batches(self, offset: int) -> Iterator[RawBatch]:
        """Yields all records, until the pipe is closed."""
        pipe = self._pipe
        found = self._detect()
        if isinstance(found, LogFormat):
            yield from self._log(found)
        elif found in {"json", "jsonl"}:
            # The few lines of a head could be damaged UTF-8 as well as Windows-1252.
            head = pipe.head if found == "json" else b""
            self._reader = json_reader(pipe, 0, self._limits, self._options, head, found == "json")
            yield from self._reader.batches(0)
        else:
            yield from self._copied(is_csv=found == "csv")

    def _detect(self) -> LogFormat | str:
        pipe = self._pipe
        self._await_lines(1)
        if not _JSON_LINE.match(pipe.head):
            pipe.head += pipe.gather(_SAMPLE_S, HEAD_BYTES - len(pipe.head))
        if streamed_format(self._sample() * 2, self._options, _now_us()) == "csv":
            self._await_lines(2 + (self._options.skip or 0))  # A single line may be a header.
        return streamed_format(self._sample(), self._options, _now_us())

    def _await_lines(self, count: int) -> None:
        pipe = self._pipe
        while not pipe.has_ended and len(pipe.head) < HEAD_BYTES:
            if sum(1 for line in pipe.head.split(b"\n")[:-1] if line.strip()) >= count:
                return
            pipe.head += pipe.receive()

    def _sample(self) -> bytes:
        """The head of the pipe without a line that is still being written."""
        head = self._pipe.head
        return head if self._pipe.has_ended else head[: head.rfind(b"\n") + 1] or head

    def _log(self, log: LogFormat) -> Iterator[RawBatch]:
        pipe = self._pipe
        text = self._reader = LogText(pipe.name, log, self._limits, _now_us)
        decoder = codecs.getincrementaldecoder(self._options.encoding or "utf-8")("surrogateescape")
        block, ends_line, settled_s = pipe.head, False, time.monotonic()
        while True:
            if block or pipe.has_ended:
                decoded = decoder.decode(block, pipe.has_ended)
                yield from text.add(decoded.encode(errors="surrogateescape"))
                ends_line = block.endswith(b"\n")
            elif ends_line:
                yield from text.flush()
            if pipe.has_ended:
                break
            if time.monotonic() - settled_s >= PAUSE_S:
                yield from text.settle()
                settled_s = time.monotonic()
            block = pipe.gather(_BATCH_S)
        yield from text.finish()

    def _copied(self, is_csv: bool) -> Iterator[RawBatch]:
        pipe = self._pipe
        with tempfile.NamedTemporaryFile() as copy:
            copy.write(pipe.head)
            if is_csv and pipe.is_live and (parts := self._growing_table(copy)):
                yield from self._rows(parts, copy)
                return
            copy.writelines(iter(pipe.receive, b""))
            copy.flush()
            file = LocalFile(pipe.name, copy.name)
            conventions = self._rules.conventions
            self._reader = choose_format(file, _now_us(), self._limits, self._options, conventions)
            yield from self._reader.batches(0)

    def _growing_table(self, copy: IO[bytes]) -> CsvParts | None:
        """Copies a table while it arrives in bulk, because its types are best chosen from all rows.

        Returns None if the table is to be read as a file.
        """
        pipe, deadline = self._pipe, time.monotonic() + _BULK_S_MAX
        while copy.write(pipe.gather(_BATCH_S)) >= _BULK_BYTES_MIN and time.monotonic() < deadline:
            pass
        if pipe.has_ended:
            return None
        parts = CsvParts(pipe.name, self._sample(), self._limits, self._rules)
        return parts if parts.has_columns else None  # The reader for files reports why not.

    def _rows(self, parts: CsvParts, copy: IO[bytes]) -> Iterator[RawBatch]:
        """Yields the rows of a growing table. ``copy`` holds the text that is not yet read."""
        pipe, self._reader = self._pipe, parts
        while copy.tell():
            copy.flush()
            text = memoryview(mmap.mmap(copy.fileno(), copy.tell(), access=mmap.ACCESS_READ))
            used, batches = parts.read(text, pipe.has_ended)
            yield empty_batch(0)  # Lets the caller show the notes, even if the rows must wait.
            yield from batches
            if used:
                copy.seek(0)
                copy.write(bytes(text[used:]))
            copy.write(pipe.receive() + pipe.gather(_BATCH_S))


def _now_us() -> int:
    return time.time_ns() // 1_000
