"""What the places of parameters say about their types.

The engine does not tell these types, and some clients need them to encode values. A place names a
type itself, such as LIMIT, or an expression of the same type, such as the other side of `=`.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from typing import Final

from aggregator.functions.allowed import GEO, MATCH, SEARCH, WITHIN_POLYGON
from aggregator.functions.engine_functions import engine_functions
from aggregator.statement import memberships
from alder_common.syntax import tree
from alder_common.syntax.nodes import (
    Between,
    Case,
    Cast,
    Comparison,
    Conjunction,
    Cte,
    Expression,
    Function,
    Join,
    Limit,
    Node,
    NoTable,
    Operator,
    Parameter,
    Query,
    Select,
    TableRef,
    When,
)

POLYGON: Final = "POLYGON"
"""No SQL type: a text that has to spell a polygon."""
_ALIKE: Final = frozenset({"+", "-", "*", "/", "//", "%", "greatest", "least", "nullif", "ifnull"})
_PREFERRED: Final = ("VARCHAR", "DOUBLE", "BIGINT", "INTEGER", "TIMESTAMP", "DATE", "BOOLEAN")
"""Among the types that the forms of a function take at one place."""
Hint = str | Expression


@dataclass(frozen=True, slots=True)
class Place:
    """A place of a parameter. ``hint`` is its type, or a query whose only column has that type.

    ``exact``: the statement names the type, by a cast.
    """

    name: str
    hint: str | Select
    exact: bool = False


@dataclass(frozen=True, slots=True)
class _Scope:
    ctes: tuple[Cte, ...]
    table: TableRef

    def query(self, expression: Expression) -> Select:
        ctes = {cte.name.lower(): cte for cte in self.ctes}
        return Select([expression], self.table, ctes=tuple(ctes.values()))


def places(query: Query) -> list[Place]:
    """The places that say something; casts first, then those that need no query."""
    found = _places(query, _Scope((), NoTable()))
    return sorted(found, key=lambda place: (not place.exact, not isinstance(place.hint, str)))


def _places(node: Node, scope: _Scope) -> Iterator[Place]:
    if isinstance(node, Query):
        for cte in node.ctes:
            yield from _places(cte.query, scope)
            scope = replace(scope, ctes=(*scope.ctes, cte))
        node = node.replace(ctes=())
    if isinstance(node, Select):
        scope = replace(scope, table=node.source)
    if isinstance(node, Cast) and isinstance(node.child, Parameter):
        yield Place(node.child.name, Select([node.replace(child=tree.NULL)]), True)
    for part, hint in _hints(node):
        if isinstance(part, Parameter):
            yield Place(part.name, hint if isinstance(hint, str) else scope.query(hint))
    for child in tree.children(node):
        yield from _places(child, scope)


def _hints(node: Node) -> Sequence[tuple[Expression | None, Hint]]:
    """Parts of a node, each with its type or with an expression of that type."""
    match node:
        case Expression() if memberships.list_of(node):
            listed, value = tree.arguments(memberships.without_any(node))
            element = tree.operation("INDEX", listed, tree.integer(1))
            return [(value, element), (listed, tree.function(memberships.LIST, value))]
        case Select():
            return [(clause, "BOOLEAN") for clause in (node.where, node.having, node.qualify)]
        case Join() | When():
            return [(node.condition, "BOOLEAN")]
        case Limit():
            return [(node.count, "BIGINT"), (node.offset, "BIGINT")]
        case Conjunction(operands) | Operator("NOT", operands):
            return [(operand, "BOOLEAN") for operand in operands]
        case Operator("IN" | "NOT IN" | "COALESCE", operands):
            return _alike(operands)
        case Between():
            return _alike([node.value, node.low, node.high])
        case Comparison():
            return _alike([node.left, node.right])
        case Case():
            return _alike([*(branch.result for branch in node.branches), node.otherwise])
        case Function():
            return _arguments(node.name, node.arguments)
    return []


def _alike(parts: Sequence[Expression]) -> list[tuple[Expression, Hint]]:
    """Parts that have one type."""
    typed = (one for one in parts if tree.literal(one) != ("NULL", ""))
    known = next((one for one in typed if not isinstance(one, Parameter)), None)
    return [] if known is None else [(one, known) for one in parts]


def _arguments(name: str, arguments: Sequence[Expression]) -> list[tuple[Expression, Hint]]:
    if not any(isinstance(argument, Parameter) for argument in arguments):
        return []
    if name in _ALIKE:
        return _alike(arguments)
    if name == WITHIN_POLYGON:
        return [(arguments[-1], POLYGON)]
    if name in GEO or name in (MATCH, SEARCH, "||"):
        return [(one, "DOUBLE" if name in GEO else "VARCHAR") for one in arguments]
    forms = [
        one.parameters
        for one in engine_functions()
        if one.name == name and len(one.parameters) == len(arguments)
    ]
    return [
        (argument, sql_type)
        for sql_type in _PREFERRED
        for place, argument in enumerate(arguments)
        if any(form[place] == sql_type for form in forms)
    ]
