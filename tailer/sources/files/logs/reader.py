"""Reads a text log as JSON documents. A record's offset is the number of its first line, from 0."""

from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, replace
from typing import Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from tailer.sources.files.json.json_lines import LineSplitter
from tailer.sources.files.logs.model import LogFormat
from tailer.sources.files.logs.streams import group
from tailer.sources.files.storage import StoredFile
from tailer.sources.files.streams import ByteStream
from tailer.sources.files.text_encoding import utf8_blocks
from tailer.sources.model import Quarantined, RawBatch, ReadLimits, empty_batch, oversize_reason

_NO_LINES: Final = pa.array([], pa.binary())
_LINES_MAX: Final = 1 << 16
"""The most new lines in a batch. A short line's document is many times as large as the line."""


@dataclass(eq=False)
class LogFile:
    """Reads a log file. ``ends_with_cr`` is true if a carriage return alone ends its lines."""

    file: StoredFile
    log_time_us: int
    limits: ReadLimits
    log: LogFormat
    encoding: str | None
    ends_with_cr: bool
    notes: tuple[str, ...] = ()

    def batches(self, offset: int) -> Iterator[RawBatch]:
        """Yields consecutive batches to the file's end. The first may begin before ``offset``."""
        text = LogText(self.file.name, self.log, self.limits, lambda: self.log_time_us, offset)
        for batch in self._batches(text):
            self.notes = text.notes
            yield batch

    def _batches(self, text: LogText) -> Iterator[RawBatch]:
        with ByteStream(self.file) as stream:
            for block in utf8_blocks(stream, self.limits.size_bytes_max, self.encoding):
                yield from text.add(block.replace(b"\r", b"\n") if self.ends_with_cr else block)
            yield from text.finish(stream.broken)


class LogText:
    """Converts blocks of a log's text to batches, and holds back a record that may continue.

    ``clock`` returns the time at which the text was written, in microseconds. Batches that end at
    or before ``offset`` are neither parsed nor returned.
    """

    def __init__(
        self,
        name: str,
        log: LogFormat,
        limits: ReadLimits,
        clock: Callable[[], int],
        offset: int = 0,
    ) -> None:
        self._log = log
        self._limits = limits
        self._clock = clock
        self._offset = offset
        self._splitter = LineSplitter(name, limits)
        self._held = _NO_LINES
        self._return = b""
        self._begin = self._settled = 0
        self._counts: Counter[str] = Counter()
        self._continued = 0

    @property
    def notes(self) -> tuple[str, ...]:
        """Names the format, counts what did not fit into it so far, and says what was guessed."""
        note = self._log.note
        if self._continued:
            note += f"; records of several lines: {self._continued:,}"
        for name, count in self._counts.items():
            if name not in {self._log.name, "text"}:
                note += f"; lines in the format {name}: {count:,}"
        if self._log.name != "text" and (count := self._counts["text"]):
            note += f"; other lines, stored whole in the field message: {count:,}"
        return tuple(filter(None, (note, self._log.warning)))

    def add(self, block: bytes) -> Iterator[RawBatch]:
        """Takes the next block of text, and yields the records that it completes."""
        # The splitter would count the CR of an oversized line or not, depending on the blocks.
        block = self._return + block
        self._return = b"\r" if block.endswith(b"\r") else b""
        if b"\r" in block:
            block = block.removesuffix(b"\r").replace(b"\r\n", b"\n")
        return self._take(*self._splitter.split(block))

    def flush(self) -> Iterator[RawBatch]:
        """Ends the record that is held back, if there is one."""
        if len(self._held):
            yield from self._parse(_NO_LINES, is_final=True)

    def settle(self) -> Iterator[RawBatch]:
        """Ends the records of streams that have had no line since the last call."""
        settled, self._settled = self._settled - self._begin, self._begin + len(self._held)
        if settled > 0:
            yield from self._parse(_NO_LINES, settled=settled)

    def finish(self, broken: str = "") -> Iterator[RawBatch]:
        """Yields the last records. ``broken`` says why the text ended early, if it did."""
        yield from self._take(*self._splitter.finish(broken))
        yield from self.flush()

    def _take(self, lines: pa.Array, refused: Iterable[Quarantined]) -> Iterator[RawBatch]:
        for entry in refused:
            yield from self._refuse(entry)
        # The splitter refuses a long line only if enough of it comes before the end of a block.
        limit = self._limits.record_size_bytes_max
        first = 0
        for end in [*np.flatnonzero(np.asarray(pc.binary_length(lines)) > limit), len(lines)]:
            for begin in range(first, end, _LINES_MAX):
                yield from self._parse(lines[begin : min(begin + _LINES_MAX, end)])
            if end < len(lines):
                line, offset = lines[end].as_py(), self._begin + len(self._held)
                reason = oversize_reason(len(line), limit)
                prefix = line[: self._limits.prefix_bytes_max]
                yield from self._refuse(Quarantined(offset, reason, prefix, len(line)))
            first = end + 1

    def _refuse(self, entry: Quarantined) -> Iterator[RawBatch]:
        yield from self.flush()
        self._begin += 1
        if self._begin > self._offset:
            yield replace(empty_batch(entry.offset), end=self._begin, quarantined=(entry,))

    def _parse(self, new: pa.Array, is_final: bool = False, settled: int = 0) -> Iterator[RawBatch]:
        lines, time_us = pa.concat_arrays([self._held, new]), self._clock()
        grouped = group(self._log, lines, time_us, is_final, settled)
        begin, end = self._begin, self._begin + grouped.consumed
        self._held, self._begin, self._log = lines[grouped.consumed :], end, grouped.log
        if end > max(begin, self._offset):
            starts, texts, counts = grouped.documents()
            self._counts += counts
            self._continued += grouped.continued
            yield RawBatch(
                begin, end, texts, begin + starts, np.full(len(texts), time_us, np.int64)
            )
