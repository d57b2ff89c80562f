"""Finds where the documents of a JSON text begin and end, reading it block by block.

Documents are consecutive bracketed values, or the elements of a top-level array. The text between
two documents is a gap. Every step is vectorised, and the time is linear in the size of the text for
every input.
"""

from dataclasses import dataclass
from typing import Final

import numpy as np
from numpy.typing import NDArray

Flags = NDArray[np.bool_]
Places = NDArray[np.int64]

_QUOTE: Final = ord('"')
_BACKSLASH: Final = ord("\\")
_LIST: Final = ord("[")
STEPS: Final = np.zeros(256, np.int64)
"""How each character changes the depth of nesting."""
STEPS[list(b"[{")] = 1
STEPS[list(b"]}")] = -1
_MARKS: Final = STEPS != 0
_MARKS[_QUOTE] = True


@dataclass(frozen=True, slots=True)
class Edges:
    """The document boundaries in a block of JSON text: start and end positions, alternating.

    Ends are exclusive. ``in_list`` says for each boundary whether its document is an element of a
    top-level array.
    """

    places: Places
    is_end: Flags
    in_list: Flags

    def after_first(self) -> Edges:
        """Drops the first boundary, and makes the other positions relative to it."""
        return Edges(self.places[1:] - self.places[0], self.is_end[1:], self.in_list[1:])


class Structure:
    """Finds document boundaries in JSON text, tracking brackets and strings across blocks.

    ``is_lost`` is set after an unmatched closing bracket. No further documents are found then.
    """

    def __init__(self) -> None:
        self.is_lost = False
        self._depth = 0
        self._in_list = False
        self._in_string = False
        self._is_escaped = False

    def edges(self, block: bytes) -> Edges:
        """Returns the start and end positions of documents within the next block."""
        places, marks = self.brackets(np.frombuffer(block, np.uint8))
        steps = STEPS[marks]
        after = self._depth + np.cumsum(steps)
        if self.is_lost or (len(after) and after.min() < 0):
            sound = 0 if self.is_lost else int(np.argmax(after < 0))
            places, marks = places[:sound], marks[:sound]
            steps, after = steps[:sound], after[:sound]
            self.is_lost = True
        if not len(places):
            return Edges(places, places > 0, places > 0)
        before = after - steps
        tops = np.where((before == 0) & (steps > 0), np.arange(len(steps)), -1)
        top = np.maximum.accumulate(tops)
        in_list = np.where(top < 0, self._in_list, marks[top] == _LIST)
        self._depth, self._in_list = int(after[-1]), bool(in_list[-1])
        is_end = steps < 0
        edges = np.where(is_end, after, before) == in_list
        # The brackets of the array itself are at depth 0, and its elements at depth 1.
        return Edges(places[edges] + is_end[edges], is_end[edges], in_list[edges])

    def brackets(self, data: NDArray[np.uint8]) -> tuple[Places, NDArray[np.uint8]]:
        """The positions and the characters of the brackets outside strings."""
        places = np.flatnonzero(_MARKS[data])
        marks = data[places]
        is_quote = marks == _QUOTE
        escaped = self._escaped(data)
        if len(escaped):
            is_quote &= ~np.isin(places, escaped, assume_unique=True)
        quotes = np.cumsum(is_quote) + self._in_string
        if len(quotes):
            self._in_string = bool(quotes[-1] & 1)
        outside = ((quotes & 1) == 0) & (marks != _QUOTE)
        return places[outside], marks[outside]

    def _escaped(self, data: NDArray[np.uint8]) -> Places:
        """The positions of bytes that follow an odd number of backslashes."""
        first = np.zeros(int(self._is_escaped and len(data) > 0), np.int64)
        slashes = np.flatnonzero(data == _BACKSLASH)
        if len(first) and len(slashes) and slashes[0] == 0:
            slashes = slashes[1:]
        if len(data):
            self._is_escaped = False
        if not len(slashes):
            return first
        begins = np.flatnonzero(np.diff(slashes, prepend=-2) != 1)
        lengths = np.diff(begins, append=len(slashes))
        escaped = (slashes[begins] + lengths)[lengths % 2 == 1]
        self._is_escaped = bool(len(escaped) and escaped[-1] == len(data))
        return np.concatenate([first, escaped])
