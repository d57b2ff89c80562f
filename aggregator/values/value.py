"""Values of a statement, and how each is read as a number, a text or a time.

A mixed value has *parts*: expressions of which at most one is not NULL in a row, by the kind in
which the value was sent. So each row is read by itself.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from aggregator.statement import tree
from aggregator.values.families import Family
from aggregator.values.templates import Templates
from alder.sql.text_times import Spellings, key_sql

_NUMBER_OF_TEXT: Final = (
    "CASE WHEN isfinite(try_cast(a0 AS DOUBLE)) AND NOT contains(a0, '_') "
    "THEN try_cast(a0 AS DOUBLE) END"
)
_INTEGER_OF_TEXT: Final = (
    "CASE WHEN regexp_full_match(a0, '[+-]?[0-9]+([.]0)?') THEN try_cast(a0 AS HUGEINT) END"
)
_TIME_OF_TEXT: Final = (
    "CASE WHEN a0 LIKE '____-__-__%' THEN CAST(try_cast("
    "CASE length(a0) WHEN 13 THEN a0 || ':00' ELSE a0 END AS TIMESTAMPTZ) AS TIMESTAMP) END"
)
"""The engine reads more as times: words such as `epoch`; and it does not read an hour alone."""
_JSON_TEXT: Final = (
    "CASE WHEN starts_with(a0, '{') OR starts_with(a0, '[') THEN CAST(a0 AS VARCHAR) "
    "ELSE a0 ->> '$' END"
)
"""The engine would write objects and lists anew, without the spaces that they were sent with."""
_JSON_NUMBER: Final = (
    "CASE WHEN json_type(a0) IN ('BIGINT', 'UBIGINT', 'DOUBLE') "
    "THEN try_cast(a0 ->> '$' AS DOUBLE) END"
)
_JSON_STRING: Final = "CASE WHEN json_type(a0) = 'VARCHAR' THEN a0 ->> '$' END"
_JSON_REST: Final = "CASE WHEN json_type(a0) IN ('BOOLEAN', 'ARRAY', 'OBJECT') THEN a0 ->> '$' END"
_EQUAL_DOUBLE: Final = (
    "CASE WHEN a0 = trunc(a0) AND abs(a0) < 1e18 THEN CAST(CAST(a0 AS BIGINT) AS VARCHAR) "
    "ELSE CAST(a0 AS VARCHAR) END"
)
_EQUAL_JSON: Final = (
    f"CASE json_type(a0) WHEN 'DOUBLE' THEN {_EQUAL_DOUBLE.replace('a0', 'CAST(a0 AS DOUBLE)')} "
    "ELSE a0 ->> '$' END"
)
_TO_JSON: Final = "CAST(to_json(a0) AS JSON)"
_DISTINCT: Final = "CAST(CASE WHEN a0 IS NULL THEN a1 ELSE to_json(a0) END AS JSON)"


@dataclass(frozen=True, slots=True)
class Parts:
    """A mixed value by the kind in which it was sent.

    ``text`` is that of every kind. ``numbers`` and ``times`` have one expression for each stored
    type, and ``rest`` is the text of what is neither a number nor text.
    """

    text: tree.Node
    numbers: tuple[tree.Node, ...] = ()
    times: tuple[tree.Node, ...] = ()
    string: tree.Node | None = None
    rest: tree.Node | None = None


@dataclass(frozen=True, slots=True)
class Value:
    """A bound expression and the family of its type.

    ``parts``: of a mixed value, and of a number whose path has integers and floats. ``equal``: of
    these and of plain columns of numbers, a text that is the same for equal numbers. ``literal``:
    the text in quotes that it is. ``whole``: it is one expression, which its text tells all of.
    """

    node: tree.Node
    family: Family
    parts: Parts | None = None
    equal: tree.Node | None = None
    literal: str | None = None
    whole: bool = False

    @property
    def mixed(self) -> bool:
        """True if the values differ in their kinds."""
        return self.family in {Family.MIXED, Family.JSON}


class Readings:
    """Reads values as what a place asks for."""

    def __init__(self, templates: Templates) -> None:
        self._fill = templates.filled

    def whole(self, node: tree.Node, family: Family) -> Value:
        """A value of which only the expression is known; a mixed one is taken apart as JSON."""
        if family not in {Family.MIXED, Family.JSON}:
            return Value(node, family)
        json = node if family is Family.JSON else tree.cast(node, "JSON")
        parts = Parts(
            text=self.json_text(json),
            numbers=(self._fill(_JSON_NUMBER, json),),
            string=self._fill(_JSON_STRING, json),
            rest=self._fill(_JSON_REST, json),
        )
        return Value(node, family, parts, self._fill(_EQUAL_JSON, json), whole=True)

    def number(self, value: Value) -> tree.Node:
        """The value as a number; NULL where it is none and spells none."""
        numbers = () if value.parts is None else value.parts.numbers
        return self._read(value, _NUMBER_OF_TEXT, numbers, "DOUBLE")

    def integer(self, value: Value) -> tree.Node:
        """The value as an integer of any size; NULL where it is none."""
        return self._fill(_INTEGER_OF_TEXT, self.text(value))

    def json(self, value: Value) -> tree.Node:
        """The value as JSON."""
        return self.distinct(value) if value.mixed else self._fill(_TO_JSON, value.node)

    def text(self, value: Value) -> tree.Node:
        """The value as text."""
        if value.parts is not None:
            return value.parts.text
        return value.node if value.family is Family.TEXT else tree.cast(value.node, "VARCHAR")

    def json_text(self, json: tree.Node) -> tree.Node:
        """The text of a JSON value: that of a string has no quotes, objects stay as sent."""
        return self._fill(_JSON_TEXT, json)

    def time(self, value: Value) -> tree.Node:
        """The value as a TIMESTAMP in UTC; NULL where it is no time and spells none."""
        times = () if value.parts is None else value.parts.times
        return self._read(value, _TIME_OF_TEXT, times, "TIMESTAMP")

    def boolean(self, value: Value) -> tree.Node:
        """The value as a boolean; NULL where it is none."""
        return tree.cast(self.text(value), "BOOLEAN", attempt=True)

    def ranks(self, value: Value) -> list[tree.Node]:
        """What mixed values are ordered by: numbers first, then text, then the rest."""
        parts = value.parts
        if parts is None:
            return [value.node]
        return [
            self.number(value),
            *(one for one in (parts.string, parts.rest) if one is not None),
        ]

    def sort_key(self, text: tree.Node, spellings: Spellings) -> tree.Node:
        """What a string is ordered by: the canonical form of a time, or else the string."""
        return self._fill(f"coalesce({key_sql('a0', spellings)}, a0)", text)

    def is_null(self, value: Value) -> tree.Node:
        """True where there is no value."""
        return tree.operation("OPERATOR_IS_NULL", value.node)

    def distinct(self, value: Value) -> tree.Node:
        """The JSON of a mixed value, which is the same for equal values only."""
        if value.parts is None or value.equal is None:
            return value.node
        if value.parts.string is None:
            return tree.cast(value.equal, "JSON")
        return self._fill(_DISTINCT, value.parts.string, value.equal)

    def equal_double(self, node: tree.Node) -> tree.Node:
        """The text of a float, which is that of an integer where it is one."""
        return self._fill(_EQUAL_DOUBLE, node)

    def _read(
        self, value: Value, of_text: str, typed: Sequence[tree.Node], sql_type: str
    ) -> tree.Node:
        """The value as this type; ``typed``: its parts that are cast, ``of_text`` reads texts."""
        if value.family is Family.TEXT:
            return self._fill(of_text, value.node)
        if not value.mixed or value.parts is None:
            return value.node
        if value.whole:
            return self._fill(of_text, value.parts.text)
        found = [tree.cast(one, sql_type) for one in typed]
        if value.parts.string is not None:
            found.append(self._fill(of_text, value.parts.string))
        return tree.first_of(found or [tree.cast(tree.constant("NULL_LITERAL", ""), sql_type)])
