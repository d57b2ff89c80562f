"""A bound expression together with its type."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cache

from aggregator.statement.placeholders import Placeholder
from aggregator.values.subtrees import Subtree
from aggregator.values.types import NULL, Kind, Type
from alder.catalog.sql_types import SqlType
from alder_common.syntax.nodes import Expression


@dataclass(frozen=True, slots=True, eq=False)
class Value:
    """An expression as a syntax tree, its type, and cheaper ways to read it.

    ``parts``: a path with values of several types has a stored column for each type. These are the
    columns by SQL type; at most one of them is not NULL in a row. ``member``: returns a member of
    an object or struct without reading the whole; None if it has no such member. ``literal``: the
    text, if the expression is a string literal. ``as_interval``: the difference of two values that
    may be numbers or times is a number, unless its context needs this expression instead.
    ``as_days``: likewise, an interval between dates in strings as a number of days.
    ``source``: a cheaper value that this one was converted from without loss. ``ratio``: an
    integer and a positive divisor whose quotient this number is. ``exact``: the forms of a computed
    number in which integers and decimals keep their types. ``omission``: for a column of `*`, the
    message in the rows that have a field without a column. ``narrowed``: returns one
    column with the mixed values as numbers or as times; None if strings would have to be parsed.

    ``bits``: returns the most bits that an integer among the values has.

    The others are for values in stored lists. ``typed``: the value in the SQL type ``type.scalar``.
    ``elements``: returns the member columns of a list's elements; None if there are none.
    ``present``: an expression that is NULL where the value is NULL.

    ``stored`` is set for a field of a collection; read it through :attr:`subtree`.
    """

    node: Expression
    type: Type
    parts: Mapping[SqlType, Expression] = field(default_factory=dict)
    member: Callable[[str], Value | None] | None = None
    literal: str | None = None
    as_interval: Expression | None = None
    as_days: Expression | None = None
    typed: Expression | None = None
    elements: Callable[[], Elements | None] | None = None
    present: Expression | None = None
    ratio: tuple[Value, int] | None = None
    source: Value | None = None
    stored: Subtree | None = None
    exact: Exact | None = None
    bits: Callable[[], int] | None = None
    omission: Expression | None = None
    narrowed: Callable[[Kind], Expression | None] | None = None

    @property
    def subtree(self) -> Subtree | None:
        """The stored fields that make up the value, unless it has been changed since."""
        return self.stored if self.stored and self.stored.node is self.node else None

    @property
    def kind(self) -> Kind:
        """The kind of the value's type."""
        return self.type.kind

    @property
    def is_string_literal(self) -> bool:
        """True for a string literal, and for a placeholder that stands for one."""
        return self.literal is not None or (
            isinstance(self.node, Placeholder) and self.node.is_string
        )

    def moved(self, move: Callable[[Expression], Expression]) -> Value:
        """The same value in another scope. ``move`` returns how that scope reads an expression."""
        inner = self.member

        def member(key: str) -> Value | None:
            found = inner and inner(key)
            return found and found.moved(move)

        def elements() -> Elements | None:
            found = self.elements and self.elements()
            return found and Elements(found.source.moved(move), found.read)

        def narrowed(kind: Kind) -> Expression | None:
            found = self.narrowed and self.narrowed(kind)
            return found and move(found)

        return Value(
            narrowed=self.narrowed and narrowed,
            parts={sql: move(part) for sql, part in self.parts.items()},
            as_interval=self.as_interval and move(self.as_interval),
            as_days=self.as_days and move(self.as_days),
            node=(node := move(self.node)),
            type=self.type,
            member=inner and member,
            typed=self.typed and move(self.typed),
            elements=self.elements and elements,
            present=self.present and move(self.present),
            stored=self.subtree and self.subtree.moved(move, node),
            exact=self.exact and self.exact.moved(move),
            bits=self.bits,
            omission=self.omission and move(self.omission),
        )


@dataclass(frozen=True, slots=True)
class Exact:
    """The exact forms of a number (:mod:`aggregator.values.exact_numbers`).

    ``read`` returns the value where it is an integer, then where it is an integer or a decimal;
    either may be missing. ``is_complete``: no floats or strings are among the stored values.
    ``has_decimals``: stored decimals are. ``is_wide``: so are integers that a DOUBLE would round.
    ``is_inexact``: an integer has met a decimal such as 0.1, so the DOUBLE may be a little off.
    """

    read: Callable[[], Sequence[Value]]
    is_complete: bool = False
    has_decimals: bool = False
    is_wide: bool = False
    is_inexact: bool = False

    def moved(self, move: Callable[[Expression], Expression]) -> Exact:
        """The same forms in another scope."""
        return replace(self, read=cache(lambda: [one.moved(move) for one in self.read()]))


@dataclass(frozen=True, slots=True)
class Elements:
    """How to read the elements of a list.

    ``source`` is a list of the same length. ``read`` makes an element from the expression for the
    corresponding element of ``source``, and reads nothing else.
    """

    source: Value
    read: Callable[[Expression], Value]

    @classmethod
    def of(cls, listed: Value, stored: bool = True) -> Elements:
        """From member columns if there are any and ``stored`` allows it, else from the list."""
        found = listed.elements() if stored and listed.elements else None
        return found or cls(listed, lambda node: Value(node, listed.type.element or NULL))

    def over(self, node: Expression) -> Elements:
        """The elements of a list that has some of the elements of ``source``."""
        return Elements(Value(node, self.source.type), self.read)
