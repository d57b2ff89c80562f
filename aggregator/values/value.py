"""A bound expression together with its type."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field

from aggregator.statement import tree
from aggregator.values.types import Kind, Type


@dataclass(frozen=True, slots=True, eq=False)
class Value:
    """An expression as DuckDB's syntax tree, its type, and cheaper ways to read it.

    ``parts``: a path with values of several types has a stored column for each type. These are the
    columns by SQL type; at most one of them is not NULL in a row. ``member``: returns a member of
    an object or struct without reading the whole; None if it has no such member. ``literal``: the
    text, if the expression is a string literal. ``as_interval``: the difference of two values that
    may be numbers or times is a number, unless its context needs this expression instead.
    """

    node: tree.Node
    type: Type
    parts: Mapping[str, tree.Node] = field(default_factory=dict)
    member: "Callable[[str], Value | None] | None" = None
    literal: str | None = None
    as_interval: tree.Node | None = None

    @property
    def kind(self) -> Kind:
        """The kind of the value's type."""
        return self.type.kind

    def moved(self, move: Callable[[tree.Node], tree.Node]) -> "Value":
        """The same value in another scope. ``move`` returns how that scope reads an expression."""
        inner = self.member

        def member(key: str) -> Value | None:
            found = inner and inner(key)
            return found and found.moved(move)

        parts = {sql: move(part) for sql, part in self.parts.items()}
        as_interval = self.as_interval and move(self.as_interval)
        return Value(move(self.node), self.type, parts, inner and member, None, as_interval)
