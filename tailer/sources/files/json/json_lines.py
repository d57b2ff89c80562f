"""Reads JSON Lines files.

The offset of a record is its line number, from 0. Blank lines are not records. Memory is bounded by
the record size limit: if a line exceeds that limit, only its beginning is kept.
"""

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from tailer.sources.files.damage import broken_reason
from tailer.sources.files.storage import StoredFile
from tailer.sources.files.streams import ByteStream
from tailer.sources.files.text_encoding import count_line_feeds, utf8_blocks
from tailer.sources.model import Quarantined, RawBatch, ReadLimits, oversize_reason

_WHITESPACE: Final = (b" ", b"\t", b"\r", b"\x0b", b"\x0c")
_NO_LINES: Final = pa.array([], pa.binary())


@dataclass(frozen=True, slots=True)
class JsonLines:
    """A file with one JSON document per line.

    ``encoding``: None to detect it from the text.
    """

    file: StoredFile
    log_time_us: int
    limits: ReadLimits
    encoding: str | None = None
    notes: tuple[str, ...] = ()

    def batches(self, offset: int) -> Iterator[RawBatch]:
        """Yields consecutive batches to the end of the file. The first may begin before ``offset``.

        In blocks that end before ``offset``, lines are only counted, which is much faster.
        """
        with ByteStream(self.file) as stream:
            splitter = LineSplitter(self.file.name, self.limits)
            for block in utf8_blocks(stream, self.limits.size_bytes_max, self.encoding):
                if splitter.passed(block, offset):
                    continue
                begin = splitter.next_line
                lines, refused = splitter.split(block)
                if splitter.next_line > begin:
                    yield self._batch(begin, splitter.next_line, lines, refused)
            begin = splitter.next_line
            lines, refused = splitter.finish(stream.broken)
            if splitter.next_line > begin:
                yield self._batch(begin, splitter.next_line, lines, refused)

    def _batch(
        self, begin: int, end: int, lines: pa.Array, refused: tuple[Quarantined, ...]
    ) -> RawBatch:
        first = end - len(lines)
        is_record = ~_blank(lines)
        offsets = first + np.flatnonzero(is_record)
        return RawBatch(
            begin,
            end,
            lines if is_record.all() else lines.filter(pa.array(is_record)),
            offsets,
            np.full(len(offsets), self.log_time_us, np.int64),
            quarantined=refused,
        )


class LineSplitter:
    """Splits blocks into lines, and buffers the unfinished last line."""

    def __init__(self, name: str, limits: ReadLimits) -> None:
        self.next_line = 0
        self._name = name
        self._limits = limits
        self._unfinished = b""
        self._oversize_bytes = 0

    def split(self, block: bytes) -> tuple[pa.Array, tuple[Quarantined, ...]]:
        """Returns the lines that end in this block, and the quarantined oversized line, if any."""
        refused: tuple[Quarantined, ...] = ()
        if self._oversize_bytes:
            end = block.find(b"\n")
            self._oversize_bytes += len(block) if end < 0 else end
            if end < 0:
                return _NO_LINES, ()
            refused = (self._oversize(),)
            block = block[end + 1 :]
        end = block.rfind(b"\n")
        lines = _NO_LINES if end < 0 else _lines(self._unfinished + memoryview(block)[:end])
        self._begin_line(self._unfinished + block if end < 0 else block[end + 1 :])
        self.next_line += len(lines)
        return lines, refused

    def passed(self, block: bytes, offset: int) -> bool:
        """Skips a block if every line that ends in the block is before line number ``offset``.

        Returns True if the block was skipped.
        """
        if self._oversize_bytes or self.next_line >= offset:
            return False
        feeds = count_line_feeds(block)
        if not feeds or self.next_line + feeds > offset:
            return False
        self._begin_line(block[block.rfind(b"\n") + 1 :])
        self.next_line += feeds
        return True

    def finish(self, broken: str) -> tuple[pa.Array, tuple[Quarantined, ...]]:
        """Handles the end of the file, and returns the last line if that line has no line ending.

        If the file is damaged or the line is too long, returns a quarantine entry instead.
        """
        if broken:
            size = self._oversize_bytes or len(self._unfinished)
            kept = self._unfinished[: self._limits.prefix_bytes_max]
            return _NO_LINES, (self._refuse(broken_reason(self._name, broken), kept, size),)
        if self._oversize_bytes:
            return _NO_LINES, (self._oversize(),)
        if not self._unfinished:
            return _NO_LINES, ()
        self.next_line += 1
        return _lines(self._unfinished), ()

    def _begin_line(self, text: bytes) -> None:
        """Keeps the beginning of a line that ends in a later block."""
        self._unfinished = text
        if len(text) > self._limits.record_size_bytes_max:
            self._oversize_bytes = len(text)
            self._unfinished = text[: self._limits.prefix_bytes_max]

    def _oversize(self) -> Quarantined:
        size, prefix = self._oversize_bytes, self._unfinished
        self._oversize_bytes, self._unfinished = 0, b""
        reason = oversize_reason(size, self._limits.record_size_bytes_max)
        return self._refuse(reason, prefix, size)

    def _refuse(self, reason: str, value: bytes, size_bytes: int) -> Quarantined:
        self.next_line += 1
        return Quarantined(self.next_line - 1, reason, value, size_bytes)


def _lines(text: bytes) -> pa.Array:
    """Splits a text into lines without line endings. The text must not end with a line feed."""
    if b"\r" in text:
        text = text.replace(b"\r\n", b"\n").removesuffix(b"\r")
    feeds = np.flatnonzero(np.frombuffer(text, np.uint8) == ord("\n"))
    # Lines and line feeds alternate in this array, from which Arrow copies the lines.
    offsets = np.empty(2 * len(feeds) + 2, np.int32)
    offsets[0], offsets[1:-1:2], offsets[2::2], offsets[-1] = 0, feeds, feeds + 1, len(text)
    buffers = [None, pa.py_buffer(offsets), pa.py_buffer(text)]
    pieces = pa.Array.from_buffers(pa.binary(), len(offsets) - 1, buffers)
    return pieces.take(np.arange(0, len(pieces), 2))


def _blank(lines: pa.Array) -> NDArray[np.bool_]:
    """Which lines are nothing but whitespace."""
    begins = pc.binary_slice(lines, 0, 1)
    doubtful = pc.is_in(begins, pa.array([b"", *_WHITESPACE], pa.binary()))
    blank: NDArray[np.bool_] = doubtful.to_numpy(zero_copy_only=False).copy()
    for index in np.flatnonzero(blank).tolist():
        blank[index] = not lines[index].as_py().strip()
    return blank
