"""Reads files whose JSON documents span several lines or are elements of an array.

The offset of a record is the number of the document, from 0. Invalid text between documents counts
as a record, and goes to quarantine. Memory is bounded by the record size limit.
"""

import re
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final

import numpy as np
import orjson
import pyarrow as pa
from numpy.typing import NDArray

from alder.catalog import paths
from tailer.sources.files.damage import broken_reason
from tailer.sources.files.json.json_lists import Lists, NoList
from tailer.sources.files.json.json_structure import Edges, Structure
from tailer.sources.files.storage import StoredFile
from tailer.sources.files.streams import ByteStream
from tailer.sources.files.text_encoding import utf8_blocks
from tailer.sources.model import Quarantined, RawBatch, ReadLimits, oversize_reason

_COMMENTS: Final = re.compile(rb"(?:\s*(?://|#|```)[^\n]*\n)+")
_SEPARATORS: Final = (b"", b",")
_LIST_BEGINS: Final = re.compile(rb"\s*(\[\s*\]\s*)*(\[\s*)?")
_LIST_ENDS: Final = re.compile(rb"\s*\]\s*(\[\s*\]\s*)*(\[\s*)?")
_COMMA_LAST: Final = re.compile(rb"\s*,\s*\]")
_NO_RECORDS: Final = pa.array([], pa.binary())


def comments_above(head: bytes) -> bytes:
    """Returns the comment lines and Markdown code fence lines at the start of a text."""
    found = _COMMENTS.match(head)
    return found[0] if found else b""


def holds_documents(head: bytes) -> bool:
    """Whether a JSON file that starts with ``head`` has a layout other than JSON Lines.

    That is the case if it starts with an array of objects, with a multi-line object, or with
    several objects on one line.
    """
    text = head.strip()
    if text.startswith(b"["):
        return text[1:].lstrip()[:1] in {b"{", b"]"}
    if not text.startswith(b"{"):
        return False
    line, line_feed, others = text.partition(b"\n")
    edges = Structure().edges(text)
    if len(edges.places) > 1:
        end = int(edges.places[1])
        goes_on = end > len(line) or line[end:].lstrip().startswith(b"{")
        return goes_on and _is_json(text[:end])
    # The first object does not end within ``head``. It may also be a truncated line of JSON lines:
    # such a line ends anywhere, and is followed by a complete document.
    is_open = line.rstrip().endswith((b"{", b"[", b","))
    return bool(line_feed) and is_open and not _is_json(others.lstrip().partition(b"\n")[0])


def _is_json(text: bytes) -> bool:
    try:
        orjson.loads(text)
    except orjson.JSONDecodeError:
        return False
    return True


@dataclass(frozen=True, slots=True)
class JsonDocuments:
    """Reads a file of JSON documents that are concatenated, or are the elements of an array.

    If ``encoding`` is None, the encoding is detected. The argument ``above`` has the bytes to skip
    at the start of the file, such as comments. If ``records`` is set, it is the path of a list in
    each document, whose elements are read instead.
    """

    file: StoredFile
    log_time_us: int
    limits: ReadLimits
    encoding: str | None = None
    above: bytes = b""
    notes: tuple[str, ...] = ()
    records: str | None = None

    def batches(self, offset: int) -> Iterator[RawBatch]:
        """Yields consecutive batches for the whole file, including those before ``offset``."""
        with ByteStream(self.file) as stream:
            line = 1 + self.above.count(b"\n")
            pieces = _Pieces(self.file.name, self.log_time_us, self.limits, line)
            above = len(self.above)
            lists = Lists(paths.split(self.records)) if self.records else None
            for block in utf8_blocks(stream, self.limits.size_bytes_max, self.encoding):
                for text in lists.add(block[above:]) if lists else [block[above:]]:
                    if isinstance(text, NoList):
                        batch = pieces.refuse(f"a document has no list {self.records!r}", text.text)
                    else:
                        batch = pieces.add(text)
                    if batch.end > batch.begin:
                        yield batch
                above = max(0, above - len(block))
            is_cut = lists and not lists.is_complete
            batch = pieces.finish(stream.broken or ("it ends inside a document" if is_cut else ""))
            if batch.end > batch.begin:
                yield batch


class _Pieces:
    """Splits blocks of text into JSON documents and the gaps between them.

    A document or gap that continues in the next block is buffered.
    """

    def __init__(self, name: str, log_time_us: int, limits: ReadLimits, line: int) -> None:
        self._name = name
        self._log_time_us = log_time_us
        self._limits = limits
        self._structure = Structure()
        self._next = 0
        self._line = line
        self._rest = b""
        self._oversize_bytes = 0
        self._in_document = False
        self._in_list = False

    def add(self, block: bytes) -> RawBatch:
        """Returns the documents that end in this block, and quarantines invalid text in it."""
        begin = self._next
        edges = self._structure.edges(block)
        refused: list[Quarantined] = []
        if self._oversize_bytes:
            passed = int(edges.places[0]) if len(edges.places) else len(block)
            self._oversize_bytes += passed
            self._line += block.count(b"\n", 0, passed)
            if not len(edges.places):
                return self._batch(begin, _NO_RECORDS, np.empty(0, np.int64), [])
            refused.append(self._oversize())
            block, edges = block[passed:], edges.after_first()
        text = self._rest + block
        bounds = np.concatenate([[0], edges.places + len(self._rest)])
        buffers = [None, pa.py_buffer(bounds.astype(np.int32)), pa.py_buffer(text)]
        pieces = pa.Array.from_buffers(pa.binary(), len(edges.places), buffers)
        wrong = self._wrong_gaps(pieces, edges)
        is_record = edges.is_end.copy()
        is_record[wrong] = True
        numbers = self._next + np.cumsum(is_record) - 1
        self._next += int(np.count_nonzero(is_record))
        for place in wrong:
            lines = text.count(b"\n", 0, int(bounds[place]))
            refused.append(self._refused_gap(int(numbers[place]), pieces[place].as_py(), lines))
        self._keep(text, int(bounds[-1]), edges)
        records = pieces.filter(pa.array(edges.is_end))
        return self._batch(begin, records, numbers[edges.is_end], refused)

    def refuse(self, reason: str, start: bytes) -> RawBatch:
        """Quarantines a document that was left out of the text, given its start."""
        self._next += 1
        entry = Quarantined(self._next - 1, f"{self._name}: {reason}: {start[:60]!r}", b"", 0)
        return self._batch(entry.offset, _NO_RECORDS, np.empty(0, np.int64), [entry])

    def finish(self, broken: str) -> RawBatch:
        """Quarantines any incomplete or invalid text that is left at the end of the file."""
        begin = self._next
        reason = broken_reason(self._name, broken) if broken else self._end_reason()
        refused = []
        if reason:
            value = self._rest[: self._limits.prefix_bytes_max].strip()
            size = self._oversize_bytes or len(value)
            refused = [Quarantined(begin, reason, value, size)]
            self._next += 1
        return self._batch(begin, _NO_RECORDS, np.empty(0, np.int64), refused)

    def _keep(self, text: bytes, end: int, edges: Edges) -> None:
        """Buffers the text after the last document boundary, truncated if it is too long."""
        self._line += text.count(b"\n", 0, end)
        self._rest = text[end:]
        if len(edges.places):
            self._in_document, self._in_list = not edges.is_end[-1], bool(edges.in_list[-1])
        if len(self._rest) > self._limits.record_size_bytes_max:
            self._oversize_bytes = len(self._rest)
            self._line += self._rest.count(b"\n")
            self._rest = self._rest[: self._limits.prefix_bytes_max]

    def _oversize(self) -> Quarantined:
        size, prefix = self._oversize_bytes, self._rest
        self._oversize_bytes, self._rest = 0, b""
        self._next += 1
        reason = oversize_reason(size, self._limits.record_size_bytes_max)
        return Quarantined(self._next - 1, reason, prefix, size)

    def _wrong_gaps(self, pieces: pa.Array, edges: Edges) -> list[int]:
        """Finds the gaps between documents that have invalid text, and returns their indices.

        A valid gap has only whitespace, a comma, or the start or end of an array.
        """
        gaps = np.flatnonzero(~edges.is_end)
        texts = pieces.take(pa.array(gaps)).dictionary_encode()
        separates = [text.strip() in _SEPARATORS for text in texts.dictionary.to_pylist()]
        others = gaps[~np.asarray(separates, np.bool_)[texts.indices.to_numpy()]]
        after_listed = np.concatenate([[self._in_list], edges.in_list])[others]
        return [
            place
            for place, listed in zip(others.tolist(), after_listed.tolist(), strict=True)
            if not (_LIST_ENDS if listed else _LIST_BEGINS).fullmatch(pieces[place].as_py())
        ]

    def _refused_gap(self, number: int, text: bytes, lines: int) -> Quarantined:
        value = text.strip()
        line = self._line + lines + text[: text.index(value)].count(b"\n")
        reason = f"line {line} of {self._name}: {_what_is_wrong(text)}"
        return Quarantined(number, reason, value[: self._limits.prefix_bytes_max], len(value))

    def _end_reason(self) -> str:
        """What is wrong with the end of the file; empty if nothing is."""
        place = f"line {self._line} of {self._name}"
        if self._structure.is_lost:
            return broken_reason(self._name, f"a closing bracket too many after line {self._line}")
        if self._in_document:
            why = f"the document on line {self._line} has no end: a bracket or quote is missing"
            return broken_reason(self._name, why)
        if self._oversize_bytes:
            return oversize_reason(self._oversize_bytes, self._limits.record_size_bytes_max)
        pattern = _LIST_ENDS if self._in_list else _LIST_BEGINS
        found = pattern.fullmatch(self._rest)
        if found is None and self._rest.strip():
            return f"{place}: {_what_is_wrong(self._rest)}"
        if found is None or found[found.re.groups]:
            return broken_reason(self._name, "the list has no end, it may be cut off")
        return ""

    def _batch(
        self, begin: int, records: pa.Array, offsets: NDArray[np.int64], refused: list[Quarantined]
    ) -> RawBatch:
        times = np.full(len(offsets), self._log_time_us, np.int64)
        return RawBatch(begin, self._next, records, offsets, times, quarantined=tuple(refused))


def _what_is_wrong(gap: bytes) -> str:
    if _COMMA_LAST.match(gap):
        return "there is a comma before the end of the list; remove it"
    return "this is no JSON object"
