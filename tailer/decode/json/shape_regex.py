"""Decodes small batches of JSON documents by matching each against a regular expression.

Each regular expression is built from a shape (a text template, see ``shape``): its fixed text, with
one capture group per value.

The vectorised matcher (``shape_matcher``) takes as long for one row as for a few hundred. That
makes it slow for small batches, which are the usual case while a tailer keeps up with its source.
"""

import re
from collections import defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from functools import lru_cache
from itertools import compress, filterfalse
from typing import Final

import numpy as np
import pyarrow as pa

from alder.catalog.field_types import arrow_type, column_name, split_column_name
from tailer.decode.json.shape import INTEGER, NUMBER, STRING, Shape, Span
from tailer.decode.parts import Part

_POINT: Final = ord(".")
Cell = bytes | int | float | bool | tuple[bytes, ...]
_Cells = tuple[list[int], Iterable[Cell]]
"""Ascending rows, and their values in one column."""


@dataclass(frozen=True, slots=True)
class Matcher:
    """A document template and its regular expression, which has one capture group per value."""

    shape: Shape
    pattern: re.Pattern[bytes]

    @classmethod
    def of(cls, shape: Shape) -> "Matcher":
        """Compiles the regular expression for a document template."""
        parts = [re.escape(shape.literals[0])]
        for number, (hole, literal) in enumerate(zip(shape.holes, shape.literals[1:], strict=True)):
            held = INTEGER if number in shape.integers_only else NUMBER
            held = STRING if hole.is_string else held
            parts += [f"({held})".encode(), re.escape(literal)]
        return cls(shape, re.compile(b"".join(parts)))


class FewRows:
    """Collects the values of a small batch of documents, trying one template at a time."""

    def __init__(self, documents: Sequence[bytes]) -> None:
        self._documents = documents
        self._left: dict[int, list[int]] = {}
        """The rows that no template has matched yet, grouped by their number of quotes."""
        for row, document in enumerate(documents):
            self._left.setdefault(document.count(b'"'), []).append(row)
        self._rows: list[int] = []
        self._cells: dict[str, list[_Cells]] = defaultdict(list)

    def may_have(self, shape: Shape) -> bool:
        """Whether some unmatched row has as many quotes as the template, and so could match it."""
        return bool(self._left.get(shape.quotes))

    def take(self, matcher: Matcher) -> int:
        """Collects the values of the documents that match a template; returns how many matched."""
        left, fullmatch = self._left[matcher.shape.quotes], matcher.pattern.fullmatch
        matches = {row: match for row in left if (match := fullmatch(self._documents[row]))}
        if matches:
            left[:] = filterfalse(matches.__contains__, left)
            self._add(matcher.shape, list(matches), list(matches.values()))
        return len(matches)

    def part(self) -> Part:
        """The columns of the rows that were matched."""
        rows = sorted(self._rows)
        columns = {}
        for name, pieces in self._cells.items():
            values: Iterable[Cell | None] = pieces[0][1]
            if len(pieces[0][0]) < len(rows):
                by_row: dict[int, Cell] = {}
                for piece in pieces:
                    by_row.update(zip(*piece, strict=True))
                values = map(by_row.get, rows)
            columns[name] = pa.array(list(values), _type_of(name))
        return Part(np.asarray(rows, dtype=np.int64), columns)

    def _add(self, shape: Shape, rows: list[int], matches: list[re.Match[bytes]]) -> None:
        by_hole = list(zip(*map(re.Match.groups, matches), strict=True))
        for name, hole in shape.strings:
            self._put(name, rows, by_hole[hole])
        for path, hole in shape.numbers:
            self._put_numbers(path, rows, by_hole[hole])
        for name, holes in shape.lists:
            self._put(name, rows, zip(*(by_hole[hole] for hole in holes), strict=True))
        for name, span in shape.texts:
            self._put(name, rows, [_spanned(match, span) for match in matches])
        for name, value in shape.booleans:
            self._put(name, rows, [value] * len(rows))
        self._rows += rows

    def _put_numbers(self, path: str, rows: list[int], texts: Sequence[bytes]) -> None:
        """Parses matched numbers into the int column or the float column of a path.

        The pattern accepts no exponent, and only integers that fit in 64 bits.
        """
        points = b"".join(texts).count(_POINT)
        if not points:
            self._put(column_name("int", path), rows, map(int, texts))
        elif points == len(texts):
            self._put(column_name("float", path), rows, map(float, texts))
        else:
            for is_float in (False, True):
                mask = [(_POINT in text) == is_float for text in texts]
                self._put_numbers(path, list(compress(rows, mask)), list(compress(texts, mask)))

    def _put(self, name: str, rows: list[int], cells: Iterable[Cell]) -> None:
        self._cells[name].append((rows, cells))


@lru_cache(maxsize=4096)
def _type_of(column: str) -> pa.DataType:
    return arrow_type(split_column_name(column)[0])


def _spanned(match: re.Match[bytes], span: Span) -> bytes:
    """Returns the text of a span of the template in one matched document.

    The template's literal ``n`` begins where capture group ``n`` ends.
    """
    (first, begin), (last, end) = span.begin, span.end
    return match.string[_end(match, first) + begin : _end(match, last) + end]


def _end(match: re.Match[bytes], group: int) -> int:
    return match.end(group) if group else 0
