"""Checks LIKE and ILIKE without DuckDB, in the bytes of stored pages or of Arrow arrays.

In a pattern, a backslash makes the next character a literal. A pattern that ignores case is ASCII.
"""

import re
from dataclasses import dataclass, field
from itertools import groupby
from typing import Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from alder_common.arrays.buffers import true_mask
from leaf.compiled import page_loops
from leaf.compiled.string_source import ANY_CHARACTER, ANY_TEXT, WINDOW_BYTES, match_pattern
from leaf.format.string_runs import Strings
from leaf.scan.batches import Batch
from leaf.scan.checks import Mask, TermMatches, mask_by_terms
from leaf.scan.unsupported import Unsupported
from leaf.segment.columns import SPAN_ROWS_MAX

OPERATORS: Final = frozenset({"like", "ilike", "not like", "not ilike"})
_TOKEN: Final = re.compile(r"\\?.", re.DOTALL)
_WILDCARDS: Final = {"%": ANY_TEXT, "_": ANY_CHARACTER}
_LOWERED_TO_ASCII: Final = {
    "\N{KELVIN SIGN}": "k",
    "\N{LATIN CAPITAL LETTER I WITH DOT ABOVE}": "i",
}
"""The only other characters whose lowercase form is ASCII."""


class Pattern:
    """A pattern that has at least one literal character. Raises Unsupported for another."""

    def __init__(self, text: str, ignores_case: bool) -> None:
        if ignores_case and not text.isascii():
            raise Unsupported
        self._ignores_case = ignores_case
        tokens = _TOKEN.findall(text.lower() if ignores_case else text)
        elements: list[int] = []
        self._first = self._count = 0
        """The longest run of literal bytes among the elements."""
        for is_wildcard, same in groupby(tokens, _WILDCARDS.__contains__):
            if is_wildcard:
                elements += map(_WILDCARDS.__getitem__, same)
                continue
            if len(literal := "".join(one[-1] for one in same).encode()) > self._count:
                self._first, self._count = len(elements), len(literal)
            elements += literal
        if not self._count:
            raise Unsupported
        self._elements = page_loops.integers(elements)
        parts = ({"%": ".*", "_": "."}.get(one) or f"\\x{{{ord(one[-1]):x}}}" for one in tokens)
        self._regex = rf"(?s)\A{''.join(parts)}\z"
        lowered = _LOWERED_TO_ASCII.items() if ignores_case else ()
        self._lowered = {one: letter for one, letter in lowered if letter in tokens}
        self._suspects = [Pattern(f"%{one}%", False) for one in self._lowered]

    def in_array(self, values: pa.Array) -> Mask:
        """True for the strings that match, according to Arrow."""
        if self._ignores_case:
            for character, letter in self._lowered.items():
                values = pc.replace_substring(values, character, letter)
            values = pc.ascii_lower(values)
        return true_mask(pc.match_substring_regex(values, self._regex))

    def in_strings(self, strings: Strings) -> Mask:
        """True for the strings that match, according to the compiled loop."""
        data, begins, ends, valid = strings
        flags, marks = np.zeros(len(valid), np.bool_), bytearray(WINDOW_BYTES)
        arrays = flags, marks, marks, self._elements, data, begins, ends
        sizes = len(flags), len(data), len(self._elements), self._first, self._count
        page_loops.run(match_pattern, *arrays, *sizes, int(self._ignores_case))
        for suspect in self._suspects:
            if len(rows := np.flatnonzero(suspect.in_strings(strings))):
                flags[rows] = self.in_array(strings.taken(rows).array())
        return flags & valid


@dataclass(frozen=True, slots=True)
class PatternCheck:
    """Tests a stored column of strings with one of the OPERATORS."""

    column: str
    operator: str
    text: str
    pattern: Pattern = field(compare=False, repr=False)

    @classmethod
    def of(cls, column: str, operator: str, text: str) -> PatternCheck:
        """Raises Unsupported."""
        return cls(column, operator, text, Pattern(text, operator.endswith("ilike")))

    def mask(self, batch: Batch) -> Mask:
        """True for the rows that match."""
        if (found := mask_by_terms(batch, self.column, self, self._of_terms)) is not None:
            return found
        if len(batch) > SPAN_ROWS_MAX:
            masks = [self.mask(Batch(batch.part, rows)) for rows in batch.split([self.column])]
            return np.concatenate(masks)
        return self._of_strings(batch.strings(self.column))

    def _of_terms(self, terms: pa.Array) -> TermMatches:
        if not len(terms):
            return TermMatches(np.zeros(0, np.bool_))
        return TermMatches(self._of_strings(Strings.of_array(terms)))

    def _of_strings(self, strings: Strings) -> Mask:
        found = self.pattern.in_strings(strings)
        return strings.valid & ~found if self.operator.startswith("not") else found
