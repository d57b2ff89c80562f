"""Turns the next lines of a text into records for the log."""

import re
import socket
from dataclasses import dataclass, replace
from enum import IntEnum
from typing import Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from alder.catalog.read_options import LOG_FORMATS, ReadOptions
from alder.common_errors import unsupported
from alder.conversion.log_records import ORIGINAL_SIZE_BYTES, VALUE
from tailer.sources.connector import BATCH_BYTES
from tailer.sources.files.logs.detection import HEAD_BYTES, detect
from tailer.sources.files.logs.model import LogFormat
from tailer.sources.files.logs.streams import group
from tailer.sources.files.origin import origin_of, with_origin
from tailer.sources.files.streams import is_compressed
from tailer.sources.followed.positions import Position, Text, tail_at
from tailer.sources.model import ReadLimits

_LINES_MAX: Final = 1 << 15
"""A short line's document is many times as large as the line."""
_NO_TEXT: Final = re.compile(rb"\xfd7zXZ|BZh\d1AY|\x04\x22\x4d\x18|PK\x03\x04|\xff\xfe|\xfe\xff")
"""The starts of xz, bzip2, LZ4, ZIP and UTF-16."""
_JSON_LINE: Final = re.compile(rb'^(?:\xef\xbb\xbf)?\{[ \t]*["}]', re.MULTILINE)
_TABLE_NAME: Final = re.compile(r"\.[ct]sv\b", re.IGNORECASE)


class Writer(IntEnum):
    """What may still be added to the end of a text."""

    ACTIVE = 0
    PAUSED = 1
    """Its last record gets no more lines."""
    DONE = 2
    """Its last line is complete even without a line feed."""


@dataclass(frozen=True, slots=True)
class Batches:
    """Reads the texts of one source."""

    options: ReadOptions
    limits: ReadLimits

    def after(
        self,
        position: Position,
        text: Text,
        writer: Writer,
        written_us: int,
        settled_bytes: int = 0,
    ) -> tuple[pa.Table, Position] | None:
        """The next records and the position behind them; None if none is complete.

        The text had ``settled_bytes`` a pause ago, so a stream without a later line has paused.
        Raises AlderError(UNSUPPORTED) if the text is no log.
        """
        offset, head = position.offset, text.read(0, HEAD_BYTES)
        before, data = tail_at(text, offset), text.read(offset, BATCH_BYTES)
        if not offset and is_compressed(data):  # The file was still empty when it was examined.
            return None
        ends = np.flatnonzero(np.frombuffer(data, np.uint8) == ord("\n"))[:_LINES_MAX] + 1
        is_full = len(data) == BATCH_BYTES or len(ends) == _LINES_MAX
        if writer is Writer.DONE and not is_full and data[-1:] not in {b"", b"\n"}:
            ends = np.append(ends, len(data))
        # Checked after reading, because the file may be truncated at any moment.
        if not (len(ends) or is_full) or not position.is_in(text):
            return None
        log = self._format(position, head, text.name, written_us)
        position = replace(position, format=log.state)
        if not len(ends):
            end = _line_end(text, offset + len(data), writer)
            if end is None:
                return None
            if end - offset > self.limits.record_size_bytes_max:
                table = self._table(pa.array([data]), pa.array([end - offset]))
                return table, position.at(end, head, tail_at(text, end))
            data, ends = text.read(offset, end - offset), np.array([end - offset])
        lines = pc.split_pattern(pa.array([data[: ends[-1]]]), "\n").flatten()[: len(ends)]
        settled = int(np.searchsorted(ends, settled_bytes - offset, "right"))
        grouped = group(log, lines, written_us, writer >= Writer.PAUSED and not is_full, settled)
        if is_full and not grouped.consumed:  # A quiet stream may hold back the others.
            grouped = group(log, lines, written_us, False, max(settled, len(lines) // 2))
        if is_full and not grouped.consumed:
            grouped = group(log, lines, written_us, True)
        if not grouped.consumed:
            return None
        grouped = grouped.with_date_orders()
        is_json = self.options.format not in {None, *LOG_FORMATS}
        values = grouped.plain.heads if is_json else grouped.documents()[1]
        if self.options.origin is not False:
            values = with_origin(values, origin_of(text.last_path, socket.gethostname()))
        size = int(ends[grouped.consumed - 1])
        table = self._table(values.cast(pa.binary()), pc.binary_length(values))
        position = replace(position, format=grouped.log.state)
        return table, position.at(offset + size, head, before + data[:size])

    def _format(self, position: Position, head: bytes, name: str, written_us: int) -> LogFormat:
        """A log may begin with a banner, so plain text is examined again while it is short."""
        known = LogFormat.restored(position.format, self.options)
        if known.name and position.offset >= HEAD_BYTES:
            return known
        whole = head[: head.rfind(b"\n") + 1] or head
        if unknown := {name for name, state in known.streams.items() if state == "text"}:
            lines = pa.array(whole.split(b"\n"))
            found = group(replace(known, streams={}), lines, written_us, True).log.streams
            changed = {name: state for name, state in found.items() if name in unknown}
            return replace(known, streams={**known.streams, **changed})
        if known.name not in {"", "text"}:
            return known
        log = detect(whole, self.options, written_us, name)
        is_chosen = self.options.format or self.options.pattern or position.format
        is_log = (log or _JSON_LINE.search(head) or whole.isspace()) and not _TABLE_NAME.search(
            name
        )
        if _NO_TEXT.match(head) or not (is_chosen or is_log):
            raise unsupported(
                "only logs and JSON Lines in UTF-8 can be followed, plain or compressed with gzip "
                "or zstd; exclude it from the pattern, or add format=text if it is text"
            )
        return log or LogFormat("text", self.options)

    def _table(self, values: pa.Array, sizes: pa.Array) -> pa.Table:
        """Of an oversized record, only the start is kept, for the quarantine."""
        is_over = pc.greater(sizes, self.limits.record_size_bytes_max)
        if not is_over.true_count:
            return pa.table({VALUE: values})
        kept = pc.if_else(is_over, pc.binary_slice(values, 0, self.limits.prefix_bytes_max), values)
        original = pc.if_else(is_over, sizes.cast(pa.int64()), None)
        return pa.table({VALUE: kept, ORIGINAL_SIZE_BYTES: original})


def _line_end(text: Text, offset: int, writer: Writer) -> int | None:
    while block := text.read(offset, BATCH_BYTES):
        if (at := block.find(b"\n")) >= 0:
            return offset + at + 1
        offset += len(block)
    return offset if writer is Writer.DONE else None
