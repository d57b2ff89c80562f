"""Decodes JSON documents that match a known shape (a text template), without a parser.

All documents of a shape have the same bytes between their values (see ``shape``). So the columns of
the whole batch can be sliced out at once: find all quotes, compare the bytes between the values,
then slice out each column. In a small batch, documents are matched one by one instead
(``shape_regex``).

Every byte is either compared with the template or is part of a validated value. So a matching
document is decoded exactly as a parser would decode it; all other documents are left to a parser. A
trailing line ending is ignored, because documents from files have one.
"""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from typing import Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from alder.catalog.field_types import arrow_type, column_name
from tailer.decode.engine import Engine
from tailer.decode.json.extract import text_buffer
from tailer.decode.json.key_tree import Structure
from tailer.decode.json.quote_scan import PADDING, Bytes, Positions
from tailer.decode.json.shape import INTEGER, NUMBER, Shape, shape_of
from tailer.decode.json.shape_regex import FewRows, Matcher
from tailer.decode.json.typed_columns import scatter, type_cells
from tailer.decode.model import Mask, RowIndices
from tailer.decode.parts import NOTHING, Part

SHAPES_MAX: Final = 32
_SAMPLE_ROWS: Final = 16
_SAMPLE_FEW_ROWS: Final = 2
_REMEMBERED: Final = 0.999
"""In small batches, the hit count of each document template decays by this factor per row."""
_FIT_ROWS_MIN: Final = 32
"""With fewer candidate rows than this, parsing is faster than matching a document template."""
_USEFUL_SHARE: Final = 16
"""Matching a large batch pays if at least 1/N of its rows fit a template."""
_PAUSE_MAX: Final = 16
_BLOCK_BYTES: Final = 1 << 16
_WINDOW_BYTES: Final = 32
"""The fixed text of a document template is compared in pieces of this many bytes."""
_NUMBER_BYTES_MAX: Final = 38
_QUOTE, _BACKSLASH, _SPACE, _DELETE = 34, 92, 32, 127
_LINE_END: Final = b"\r\n"


@dataclass(slots=True)
class _Known:
    """A cached document template (``shape``) with its recent hit count.

    ``matcher`` is its regular expression for small batches, which is compiled on first use.
    """

    shape: Shape
    hits: float
    matcher: Matcher | None = None

    def take(self, rows: FewRows) -> None:
        """Decodes the rows that match this template, and adds their number to the hit count."""
        self.matcher = self.matcher or Matcher.of(self.shape)
        self.hits += rows.take(self.matcher)


class Shapes:
    """Learns the text templates (shapes) of documents, and decodes the documents that match one."""

    def __init__(self, structure: Structure, engine: Engine, rows_min: int) -> None:
        """A batch of fewer than ``rows_min`` rows is small: its rows are matched one by one."""
        self._structure = structure
        self._engine = engine
        self._rows_min = rows_min
        self._known: dict[Shape, _Known] = {}
        self._misses = 0
        """For how many large batches in a row matching did not pay."""
        self._pause = 0
        """How many large batches are left to the parser before matching is tried again."""

    def learn(self, documents: pa.Array, rows: RowIndices) -> None:
        """Learns templates from a sample of the rows that no known template matched."""
        few = len(documents) < self._rows_min
        if self._pause and not few:
            return
        step = max(1, len(rows) // (_SAMPLE_FEW_ROWS if few else _SAMPLE_ROWS))
        for document in documents.take(pa.array(rows[::step])).to_pylist():
            shape = shape_of(document.rstrip(_LINE_END), self._structure.root)
            if shape in self._known:
                self._known[shape].hits += 1
            elif shape is not None:
                if len(self._known) == SHAPES_MAX:
                    del self._known[min(self._known, key=lambda one: self._known[one].hits)]
                self._known[shape] = _Known(shape, 1 if few else step)

    def decode(self, documents: pa.Array) -> Part:
        """Decodes the documents that match a known template. All documents must be valid UTF-8."""
        if self._pause and len(documents) >= self._rows_min:
            self._pause -= 1
            return NOTHING
        if not self._known or not len(documents):
            return NOTHING
        if len(documents) < self._rows_min:
            return self._few(documents.to_pylist())
        part = self._many(*text_buffer(documents))
        self._misses = 0 if _USEFUL_SHARE * len(part.rows) >= len(documents) else self._misses + 1
        # One miss may only mean that the documents have changed.
        self._pause = min(max(0, self._misses - 1) ** 2, _PAUSE_MAX)
        return part

    def _few(self, documents: Sequence[bytes]) -> Part:
        """Matches the documents of a small batch one by one, with regular expressions.

        Templates that were seen only once are skipped, because compiling a pattern is expensive.
        """
        rows = FewRows([document.rstrip(_LINE_END) for document in documents])
        for known in sorted(self._known.values(), key=lambda one: one.hits, reverse=True):
            if known.hits > 1 and rows.may_have(known.shape):
                known.take(rows)
            known.hits *= _REMEMBERED ** len(documents)
        return rows.part()

    def _many(self, data: Bytes, offsets: Positions) -> Part:
        """Matches a whole batch at once. Row ``i`` is ``data[offsets[i]:offsets[i + 1]]``."""
        texts = _Texts(data, offsets)
        fits: list[_Fit] = []
        for known in sorted(self._known.values(), key=lambda one: one.hits, reverse=True):
            rows = np.flatnonzero(texts.quote_counts == known.shape.quotes)
            count = 0
            if len(rows) >= min(self._rows_min, _FIT_ROWS_MIN):
                fit = _fit(known.shape, texts, rows)
                count = len(fit.rows)
                texts.quote_counts[fit.rows] = -1
                fits.append(fit)
            known.hits = known.hits / 2 + count
        # Forget shapes that fit no rows any more: they would be compared with every later batch.
        self._known = {shape: known for shape, known in self._known.items() if known.hits >= 1}
        fits = [fit for fit in fits if len(fit.rows)]
        return _Columns(texts, fits, self._engine).part() if fits else NOTHING


class _Texts:
    """The bytes of a batch of documents, and the positions of its quote characters.

    ``quote_counts`` has the number of quotes in each row. It is -1 for a row that can't match any
    template, or has been matched already. ``ends`` has the end of each row, without its line
    ending.
    """

    def __init__(self, data: Bytes, offsets: Positions) -> None:
        self.data = data
        self.offsets = offsets
        self.ends = offsets[1:].copy()
        for byte in reversed(_LINE_END):
            self.ends -= (data[self.ends - 1] == byte) & (self.ends > offsets[:-1])
        size = len(data) - PADDING
        found: list[Positions] = []
        odd: list[Positions] = []
        for begin in range(0, size, _BLOCK_BYTES):
            block = data[begin : min(begin + _BLOCK_BYTES, size)]
            found.append(np.flatnonzero(block == _QUOTE) + begin)
            strange = (block == _BACKSLASH) | (block < _SPACE) | (block == _DELETE)
            if strange.any():
                odd.append(np.flatnonzero(strange) + begin)
        self.quotes = np.concatenate(found)
        self.first_quotes = np.searchsorted(self.quotes, offsets)
        self.quote_counts = np.diff(self.first_quotes)
        if odd:
            places = np.concatenate(odd)
            rows = np.searchsorted(offsets, places, side="right") - 1
            self.quote_counts[rows[places < self.ends[rows]]] = -1
        # Any 32 bytes of the batch, wherever they begin.
        windows = len(data) - _WINDOW_BYTES + 1
        self._windows = np.ndarray((windows,), f"V{_WINDOW_BYTES}", data, strides=(1,))

    def equal(self, begins: Positions, literal: bytes) -> Mask:
        """For each position in ``begins``, whether ``literal`` occurs at that position.

        At least ``len(literal)`` bytes must remain in the buffer at each position.
        """
        differs = np.zeros(len(begins), dtype=np.uint64)
        for place in range(0, len(literal), _WINDOW_BYTES):
            piece = literal[place : place + _WINDOW_BYTES]
            window = self._windows[begins + place].view("<u8").reshape(len(begins), -1)
            words = np.frombuffer(piece.ljust(_WINDOW_BYTES, b"\0"), "<u8")
            masks = np.frombuffer((b"\xff" * len(piece)).ljust(_WINDOW_BYTES, b"\0"), "<u8")
            for number in range((len(piece) + 7) // 8):
                differs |= (window[:, number] ^ words[number]) & masks[number]
        equal: Mask = differs == 0
        return equal

    def cut(self, begins: Positions, ends: Positions, absent: Mask | None = None) -> pa.Array:
        """Returns the strings ``data[begins[i]:ends[i]]``. The positions must be ascending.

        The result is null wherever the mask ``absent`` is true.
        """
        bounds = np.empty(2 * len(begins) + 1, dtype=np.int32)
        bounds[0:-1:2], bounds[1::2] = begins, ends
        bounds[-1] = bounds[-2] if len(begins) else 0
        pieces = pa.StringArray.from_buffers(
            2 * len(begins), pa.py_buffer(bounds), pa.py_buffer(self.data)
        )
        return pieces.take(pa.array(np.arange(0, 2 * len(begins), 2), mask=absent))


@dataclass(frozen=True, slots=True)
class _Fit:
    """The rows (ascending) that match a document template, and the byte positions of their values.

    ``begins`` and ``ends`` have one array for each value (hole) of the template. ``numbers`` has
    the numeric values by hole index, either as integers or as strings that are not parsed yet.
    """

    shape: Shape
    rows: RowIndices
    begins: Sequence[Positions]
    ends: Sequence[Positions]
    numbers: dict[int, pa.Array] = field(default_factory=dict)

    def filter(self, mask: Mask) -> "_Fit":
        """Keeps the rows where the mask is set."""
        if mask.all():
            return self
        stay = pa.array(mask)
        numbers = {hole: values.filter(stay) for hole, values in self.numbers.items()}
        begins = [places[mask] for places in self.begins]
        ends = [places[mask] for places in self.ends]
        return _Fit(self.shape, self.rows[mask], begins, ends, numbers)

    def literal(self, number: int, offsets: Positions) -> Positions:
        """The byte position in each row at which ``shape.literals[number]`` begins."""
        return self.ends[number - 1] if number else offsets[self.rows]

    def place(self, place: tuple[int, int], offsets: Positions) -> Positions:
        """Converts a location in the template to a byte position in each row.

        ``place`` is an index into ``Shape.literals``, and a byte offset within that literal.
        """
        return self.literal(place[0], offsets) + place[1]


def _fit(shape: Shape, texts: _Texts, rows: RowIndices) -> _Fit:
    """Finds the rows that match a document template.

    Each row in ``rows`` must have the same number of quote characters as the template.
    """
    first_quotes, row_ends = texts.first_quotes[rows], texts.ends[rows]
    begins: list[Positions] = []
    ends: list[Positions] = []
    at = texts.offsets[rows]
    fits = np.ones(len(rows), dtype=np.bool_)
    for literal, place in zip(shape.literals, shape.holes, strict=False):
        begin = at + len(literal)
        if place.is_string:
            quotes = first_quotes + place.quote
            fits &= texts.quotes[quotes] == begin - 1
            end = texts.quotes[quotes + 1]
        else:
            marks = texts.quotes[first_quotes + place.quote] if place.quote >= 0 else row_ends
            end = marks - place.ahead
            fits &= (end > begin) & (end - begin <= _NUMBER_BYTES_MAX)
        begins.append(begin)
        ends.append(end)
        at = end
    fits &= at + len(shape.literals[-1]) == row_ends
    fit = _Fit(shape, rows, begins, ends).filter(fits)
    if len(fit.rows):
        fit = fit.filter(_equal_literals(fit, texts))
    for _, hole in shape.numbers:
        fit = _with_numbers(fit, hole, texts)
    for hole in shape.integers_only:
        fit = _with_integers(fit, hole, texts)
    return fit


def _equal_literals(fit: _Fit, texts: _Texts) -> Mask:
    equal = np.ones(len(fit.rows), dtype=np.bool_)
    for number, literal in enumerate(fit.shape.literals):
        equal &= texts.equal(fit.literal(number, texts.offsets), literal)
    return equal


def _with_numbers(fit: _Fit, hole: int, texts: _Texts) -> _Fit:
    """Keeps the rows whose value at index ``hole`` is a number.

    The numbers are stored in ``fit.numbers``.
    """
    cells = texts.cut(fit.begins[hole], fit.ends[hole])
    integers = _integers(cells)
    if integers is not None:
        fit.numbers[hole] = integers
        return fit
    fit.numbers[hole] = cells
    return fit.filter(_matches(cells, NUMBER))


def _with_integers(fit: _Fit, hole: int, texts: _Texts) -> _Fit:
    """Keeps the rows whose value at index ``hole`` is an integer."""
    cells = texts.cut(fit.begins[hole], fit.ends[hole])
    return fit if _integers(cells) is not None else fit.filter(_matches(cells, INTEGER))


def _integers(cells: pa.Array) -> pa.Array | None:
    """Parses texts as integers. Returns None if any text is not a canonical 64-bit integer.

    For example, ``-0`` is not canonical.
    """
    try:
        integers = cells.cast(pa.int64())
    except pa.ArrowInvalid:
        return None
    return integers if integers.cast(pa.string()).equals(cells) else None


def _matches(cells: pa.Array, pattern: str) -> Mask:
    whole = pc.match_substring_regex(cells, rf"\A{pattern}\z")
    found: Mask = whole.to_numpy(zero_copy_only=False)
    return found


class _Columns:
    """Assembles the columns of a batch whose rows matched different document templates."""

    def __init__(self, texts: _Texts, fits: Sequence[_Fit], engine: Engine) -> None:
        self._texts = texts
        self._engine = engine
        self._rows = np.sort(np.concatenate([fit.rows for fit in fits]))
        self._fits = [(fit, np.searchsorted(self._rows, fit.rows)) for fit in fits]
        self._pieces: dict[str, list[tuple[RowIndices, pa.Array]]] = {}

    def part(self) -> Part:
        """Returns the matched rows, with every column that has at least one value."""
        columns = {name: self._string(name) for name in self._string_names()}
        for fit, places in self._fits:
            for path, hole in fit.shape.numbers:
                self._add_numbers(path, places, fit.numbers[hole])
            for name, holes in fit.shape.lists:
                self._add(name, places, self._list(fit, holes))
            for name, span in fit.shape.texts:
                begin, end = (fit.place(at, self._texts.offsets) for at in (span.begin, span.end))
                self._add(name, places, self._texts.cut(begin, end))
            for name, value in fit.shape.booleans:
                self._add(name, places, pa.array(np.full(len(places), value)))
        for name, pieces in self._pieces.items():
            columns[name] = self._joined(pieces)
        return Part(self._rows, columns)

    def _string_names(self) -> Iterable[str]:
        return dict.fromkeys(name for fit, _ in self._fits for name, _ in fit.shape.strings)

    def _string(self, name: str) -> pa.Array:
        begins = self._texts.offsets[self._rows]
        ends = begins.copy()
        absent = np.ones(len(begins), dtype=np.bool_)
        for fit, places in self._fits:
            for column, hole in fit.shape.strings:
                if column == name:
                    begins[places], ends[places] = fit.begins[hole], fit.ends[hole]
                    absent[places] = False
        return self._texts.cut(begins, ends, absent)

    def _list(self, fit: _Fit, holes: Sequence[int]) -> pa.Array:
        begins = np.stack([fit.begins[hole] for hole in holes], axis=1).reshape(-1)
        ends = np.stack([fit.ends[hole] for hole in holes], axis=1).reshape(-1)
        bounds = np.arange(0, len(begins) + 1, len(holes), dtype=np.int32)
        elements = self._texts.cut(begins, ends)
        return pa.ListArray.from_arrays(pa.array(bounds), elements, arrow_type("list<string>"))

    def _add_numbers(self, path: str, places: RowIndices, values: pa.Array) -> None:
        if pa.types.is_integer(values.type):
            self._add(column_name("int", path), places, values)
            return
        for tag, column in type_cells(values, self._engine, null_marks=False).columns.items():
            stay = column.is_valid()
            some = places[stay.to_numpy(zero_copy_only=False)]
            self._add(column_name(tag, path), some, column.filter(stay))

    def _add(self, name: str, places: RowIndices, values: pa.Array) -> None:
        self._pieces.setdefault(name, []).append((places, values))

    def _joined(self, pieces: Sequence[tuple[RowIndices, pa.Array]]) -> pa.Array:
        places = np.concatenate([some for some, _ in pieces])
        values = pa.concat_arrays([values for _, values in pieces])
        return scatter(values, places, len(self._rows))
