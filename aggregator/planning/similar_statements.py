"""Recognizes a text that differs from a parsed one only in the values of its shape.

This needs no second SQL lexer. A literal may vary only if DuckDB's parser has found exactly that
literal at that offset, and every other character of the two texts must be equal.
"""

import re
from collections.abc import Hashable, Mapping, Sequence
from string import digits
from typing import Final

from alder_common.lru import LruCache
from alder_common.syntax import masking, tree
from alder_common.syntax.nodes import Cast, Constant, Expression
from alder_common.syntax.parsing import Statement
from alder_common.telemetry.metrics import Cache, count_lookup

SQL_CHARACTERS_MAX: Final = 8 << 10
"""Texts are compared on the event loop."""
_LITERAL: Final = re.compile(r"('(?:[^']|'')*+'|(?:-|(?<![\w.$]))[0-9]++(?:\.[0-9]++)?(?![\w.]))")
_Pieces = tuple[str, ...]
"""The text around the literals."""
_Values = tuple[Expression, ...]
_Varying = Mapping[int, int]
"""For each value of a shape that may vary, the position of its literal among those of the text."""


class SimilarStatements[T]:
    """Keeps one parsed statement for each group of similar texts. Not thread-safe."""

    def __init__(self, size_max: int) -> None:
        self._varying: LruCache[_Pieces, _Varying] = LruCache(size_max)
        self._parsed: LruCache[Hashable, tuple[T, _Values, _Varying]] = LruCache(size_max)

    def add(self, sql: str, statement: Statement, values: _Values, parsed: T) -> None:
        """Remembers ``parsed`` as the result for a text, whose shape has these values."""
        if len(sql) > SQL_CHARACTERS_MAX or not values:
            return
        pieces, literals = _split_text(sql)
        if all(map(str.isascii, pieces)) and (
            varying := _find_varying(literals, statement, values)
        ):
            self._varying.put(pieces, varying)
            self._parsed.put(_build_key(pieces, literals, varying), (parsed, values, varying))

    def find(self, sql: str) -> tuple[T, _Values] | None:
        """The result for a similar text, and the values that this text has in its shape."""
        # DuckDB's parser treats NUL and Unicode spaces specially, even in strings.
        if len(sql) > SQL_CHARACTERS_MAX or "\0" in sql or masking.has_unicode_space(sql):
            return None
        pieces, literals = _split_text(sql)
        varying = self._varying.get(pieces)
        entry = self._parsed.get(_build_key(pieces, literals, varying)) if varying else None
        count_lookup(Cache.SIMILAR_STATEMENTS, entry is not None)
        if entry is None:
            return None
        parsed, known, varying = entry
        values = [*known]
        for number, position in varying.items():
            old, new = values[number], _read_literal(literals[position])
            values[number] = old.replace(child=new) if isinstance(old, Cast) else new
        return parsed, tuple(values)


def _split_text(sql: str) -> tuple[_Pieces, list[str]]:
    parts = _LITERAL.split(sql)
    return tuple(parts[::2]), parts[1::2]


def _build_key(pieces: _Pieces, literals: Sequence[str], varying: _Varying) -> Hashable:
    fixed = [*literals]
    for position in varying.values():
        # A quote or a sign can join the characters before it, as in `!=-1`.
        fixed[position] = literals[position][0].strip(digits)
    return pieces, tuple(fixed)


def _read_literal(text: str) -> Constant:
    if text[0] == "'":
        return Constant("STRING", text[1:-1].replace("''", "'"))
    return Constant("NUMERIC" if "." in text else "INTEGER", text)


def _find_varying(literals: Sequence[str], statement: Statement, values: _Values) -> _Varying:
    # Alder's dialect may have changed the text, which shifts offsets.
    text = statement.parsed_sql
    matches = list(_LITERAL.finditer(text))
    if [match[0] for match in matches] != literals or masking.has_unicode_space(text):
        return {}
    starts: dict[int | None, int] = {
        match.start() if text.isascii() else len(text[: match.start()].encode()): position
        for position, match in enumerate(matches)
        if not text[match.start() - 1].isalpha()  # After an E, backslashes are escapes.
    }
    positions, copied = {}, set()
    for constant, offset in statement.literals:
        position = starts.pop(offset, None)
        if position is not None and _read_literal(literals[position]) == constant:
            positions[id(constant)] = position
        else:  # The parser may have copied a literal to a second place.
            copied.add(tree.named(constant, ""))
    constants = [value.child if isinstance(value, Cast) else value for value in values]
    return {
        number: positions[id(constant)]
        for number, constant in enumerate(constants)
        if id(constant) in positions and constant not in copied
    }
