"""Shapes: text templates of JSON documents, with holes in place of the values.

Programs write most events in a few fixed formats, so the texts of many documents differ only in
their values. A shape has the exact bytes between the values (its literals), and the column that
each value belongs to. If another document has the same bytes between its values, and each value has
an allowed form, then that document is valid JSON with the same keys. Its values can be sliced out
without parsing.

A document has a shape only if it has no escapes, no control characters and no duplicate keys, and
if its numbers are below 9e18 with at most 17 digits after the point. The only whitespace between
tokens may be one space after a colon or a comma, except in a list that is stored as JSON text.
These limits ensure that a sliced value is exactly what a parser would return. A number can be a
hole only if its end can be computed from the position of the next quote or of the document's end.
"""

import re
from dataclasses import dataclass, field
from typing import Final

from alder.catalog.field_types import column_name
from tailer.decode.json.key_tree import Node

HOLES_MAX: Final = 512
TEXT_BYTES_MAX: Final = 64 << 10
_DIGITS: Final = r"(?:[1-8][0-9]{0,18}|9[0-9]{0,17})"
"""Always fits in 64 bits, and includes timestamps in nanoseconds."""
STRING: Final = r'[^"\\\x00-\x1f\x7f]*'
INTEGER: Final = rf"(?:0|-?{_DIGITS})"
NUMBER: Final = rf"-?(?:0|{_DIGITS})(?:\.[0-9]{{1,17}})?"
"""Regular expressions for the values that may fill the holes of a shape (a text template).

``INTEGER`` accepts only the canonical form of each integer.
"""
_STRING: Final = re.compile(f'"({STRING})"'.encode())
_NUMBER: Final = re.compile(rf"{NUMBER}(?=[,}}\]])".encode())
_WORD: Final = re.compile(rb"(?:true|false|null)(?=[,}\]])")


@dataclass(frozen=True, slots=True)
class Hole:
    """The location of one value in a document template, relative to a quote character.

    ``quote`` is an index into the document's quotes, from 0. For a string, it selects the opening
    quote. For a number, it selects the first quote after the number, or is -1 if there is none. The
    number ends ``ahead`` bytes before that quote, or before the end of the document.
    """

    is_string: bool
    quote: int
    ahead: int


@dataclass(frozen=True, slots=True)
class Span:
    """A stretch of a document template, from ``begin`` to ``end``.

    Each bound is a pair: an index into ``Shape.literals``, and a byte offset within that literal.
    """

    begin: tuple[int, int]
    end: tuple[int, int]


@dataclass(frozen=True, slots=True)
class Shape:
    """A document template: fixed text (``literals``) that alternates with values (``holes``).

    There is one more literal than there are holes. ``quotes`` is the number of quote characters in
    the literals.

    The other fields say where each column gets its value. ``strings`` pairs a column name with a
    hole, and ``numbers`` pairs a path with a hole. ``lists`` has the holes of each list of strings.
    For any other list, ``texts`` has its location in the template. ``booleans`` has constants,
    because ``true`` and ``false`` are part of the fixed text.
    """

    literals: tuple[bytes, ...]
    holes: tuple[Hole, ...]
    quotes: int
    strings: tuple[tuple[str, int], ...]
    numbers: tuple[tuple[str, int], ...]
    lists: tuple[tuple[str, tuple[int, ...]], ...]
    texts: tuple[tuple[str, Span], ...]
    booleans: tuple[tuple[str, bool], ...]
    integers_only: tuple[int, ...]
    """The numeric holes inside lists that are stored as JSON text.

    Only integers may fill these holes, because other numbers can be written in several ways.
    """


def shape_of(document: bytes, root: Node) -> Shape | None:
    """Derives the shape (text template) of a valid JSON document.

    Returns None if a path of the document is not a field in the key tree ``root``, or if the
    document has anything that a shape can't represent.
    """
    if len(document) > TEXT_BYTES_MAX:
        return None
    try:
        return _Reader(document).read(root)
    except (_UnfitError, IndexError, RecursionError):
        return None


class _UnfitError(Exception):
    """Raised when a document can't be represented as a shape (a text template)."""


@dataclass(slots=True)
class _Reader:
    """Parses one document from left to right to derive its shape (text template)."""

    _text: bytes
    _at: int = 0
    _literal_from: int = 0
    _spaces: int = 0
    _literals: list[bytes] = field(default_factory=list)
    _is_string: list[bool] = field(default_factory=list)
    _strings: list[tuple[str, int]] = field(default_factory=list)
    _numbers: list[tuple[str, int]] = field(default_factory=list)
    _lists: list[tuple[str, tuple[int, ...]]] = field(default_factory=list)
    _texts: list[tuple[str, Span]] = field(default_factory=list)
    _booleans: list[tuple[str, bool]] = field(default_factory=list)
    _integers_only: list[int] = field(default_factory=list)

    def read(self, root: Node) -> Shape:
        self._object(root)
        if self._at != len(self._text):
            raise _UnfitError
        self._literals.append(self._text[self._literal_from :])
        return Shape(
            tuple(self._literals),
            tuple(self._holes()),
            sum(literal.count(b'"') for literal in self._literals),
            tuple(self._strings),
            tuple(self._numbers),
            tuple(self._lists),
            tuple(self._texts),
            tuple(self._booleans),
            tuple(self._integers_only),
        )

    def _holes(self) -> list[Hole]:
        holes = []
        quotes = 0
        for number, is_string in enumerate(self._is_string):
            quotes += self._literals[number].count(b'"')
            after = self._literals[number + 1]
            if is_string:
                holes.append(Hole(True, quotes - 1, 0))
            elif b'"' in after:
                holes.append(Hole(False, quotes, after.index(b'"')))
            elif number + 1 == len(self._is_string):
                holes.append(Hole(False, -1, len(after)))
            else:
                raise _UnfitError
        return holes

    def _object(self, node: Node | None) -> None:
        """Parses a non-empty JSON object into the template.

        ``node`` is the object's node in the key tree. It is None for an object inside a list,
        because the members of such an object get no columns.
        """
        keys: set[str] = set()
        self._at += 1
        while True:
            key = self._take(_STRING)[1].decode()
            if key in keys:
                raise _UnfitError
            keys.add(key)
            self._separator(b":")
            child = node.children.get(key) if node else None
            if node and child is None:
                raise _UnfitError
            self._value(child)
            if self._text[self._at : self._at + 1] != b",":
                break
            self._separator(b",")
        self._expect(b"}")

    def _value(self, node: Node | None) -> None:
        first = self._text[self._at : self._at + 1]
        if first == b"{" and (node or self._text[self._at + 1] != ord("}")):
            self._object(node)
        elif node and not node.field:
            raise _UnfitError
        elif first == b'"':
            self._string(node)
        elif first == b"[":
            self._list(node)
        elif first == b"{":
            self._at += len(b"{}")
        elif first in b"tfn":
            word = self._take(_WORD)[0]
            if node and word != b"null":
                self._booleans.append((column_name("bool", node.path), word == b"true"))
        else:
            self._number(node)

    def _string(self, node: Node | None) -> None:
        begin = self._at
        self._take(_STRING)
        number = self._hole(begin + 1, self._at - 1, is_string=True)
        if node:
            self._strings.append((column_name("string", node.path), number))

    def _number(self, node: Node | None) -> None:
        begin = self._at
        self._take(_NUMBER)
        number = self._hole(begin, self._at, is_string=False)
        if node:
            self._numbers.append((node.path, number))
        else:
            self._integers_only.append(number)

    def _list(self, node: Node | None) -> None:
        begin, hole, spaces = self._place(), len(self._is_string), self._spaces
        firsts: set[bytes] = set()
        self._at += 1
        if node is None and self._text[self._at : self._at + 1] == b"]":
            self._at += 1
            return
        while True:
            firsts.add(self._text[self._at : self._at + 1])
            self._value(None)
            if self._text[self._at : self._at + 1] != b",":
                break
            self._separator(b",")
        self._expect(b"]")
        if node is None:
            return
        if firsts == {b'"'}:
            holes = tuple(range(hole, len(self._is_string)))
            self._lists.append((column_name("list<string>", node.path), holes))
        elif firsts & {b"{", b"["} and spaces == self._spaces:
            self._texts.append((column_name("json", node.path), Span(begin, self._place())))
        else:
            raise _UnfitError

    def _place(self) -> tuple[int, int]:
        return len(self._is_string), self._at - self._literal_from

    def _hole(self, begin: int, end: int, *, is_string: bool) -> int:
        if len(self._is_string) == HOLES_MAX:
            raise _UnfitError
        self._literals.append(self._text[self._literal_from : begin])
        self._literal_from = end
        self._is_string.append(is_string)
        return len(self._is_string) - 1

    def _take(self, pattern: re.Pattern[bytes]) -> re.Match[bytes]:
        found = pattern.match(self._text, self._at)
        if found is None:
            raise _UnfitError
        self._at = found.end()
        return found

    def _separator(self, token: bytes) -> None:
        self._expect(token)
        if self._text.startswith(b" ", self._at):
            self._at += 1
            self._spaces += 1

    def _expect(self, token: bytes) -> None:
        if self._text[self._at : self._at + 1] != token:
            raise _UnfitError
        self._at += 1
