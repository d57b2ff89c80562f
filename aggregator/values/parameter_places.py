"""What the places of parameters say about their types.

The engine does not tell these types, and some clients need them to encode values. A place names a
type itself, such as LIMIT, or an expression of the same type, such as the other side of `=`.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from typing import Final

from aggregator.functions.allowed import GEO, MATCH, SEARCH, WITHIN_POLYGON
from aggregator.functions.engine_functions import engine_functions
from aggregator.statement import memberships, tree

POLYGON: Final = "POLYGON"
"""No SQL type: a text that has to spell a polygon."""
_ALIKE: Final = frozenset({"+", "-", "*", "/", "//", "%", "greatest", "least", "nullif", "ifnull"})
_PREFERRED: Final = ("VARCHAR", "DOUBLE", "BIGINT", "INTEGER", "TIMESTAMP", "DATE", "BOOLEAN")
"""Among the types that the forms of a function take at one place."""
_CONDITIONS: Final = ("where_clause", "having", "qualify", "condition", "when_expr")
Hint = str | tree.Node


@dataclass(frozen=True, slots=True)
class Place:
    """A place of a parameter. ``hint`` is its type, or a query whose only column has that type.

    ``exact``: the statement names the type, by a cast.
    """

    name: str
    hint: Hint
    exact: bool = False


@dataclass(frozen=True, slots=True)
class _Scope:
    ctes: tuple[tree.Node, ...]
    table: tree.Node

    def query(self, expression: tree.Node) -> tree.Node:
        ctes = {entry["key"].lower(): entry for entry in self.ctes}
        return {**tree.select([expression], self.table), "cte_map": {"map": [*ctes.values()]}}


def places(query: tree.Node) -> list[Place]:
    """The places that say something; casts first, then those that need no query."""
    found = _places(query, _Scope((), tree.empty_table()))
    return sorted(found, key=lambda place: (not place.exact, not isinstance(place.hint, str)))


def _places(node: tree.Node, scope: _Scope) -> Iterator[Place]:
    if "cte_map" in node:
        for entry in node["cte_map"]["map"]:
            yield from _places(entry["value"]["query_node"], scope)
            scope = replace(scope, ctes=(*scope.ctes, entry))
        node = {**node, "cte_map": None}
        scope = replace(scope, table=node.get("from_table", scope.table))
    if tree.is_kind(node, "CAST") and _is_parameter(node["child"]):
        null = {**node, "child": tree.constant("NULL_LITERAL", "")}
        yield Place(node["child"]["identifier"], tree.select([null], tree.empty_table()), True)
    for part, hint in _hints(node):
        if part is not None and _is_parameter(part):
            yield Place(part["identifier"], hint if isinstance(hint, str) else scope.query(hint))
    for child in tree.children(node):
        yield from _places(child, scope)


def _hints(node: tree.Node) -> Iterator[tuple[tree.Node | None, Hint]]:
    """Parts of a node, each with its type or with an expression of that type."""
    yield from ((node.get(key), "BOOLEAN") for key in _CONDITIONS)
    if memberships.list_of(node) is not None:
        listed, value = tree.arguments(memberships.without_any(node))
        yield value, tree.operation("ARRAY_EXTRACT", listed, tree.constant("INTEGER", "1"))
        yield listed, tree.function(memberships.LIST, value)
    elif node.get("type") == "LIMIT_MODIFIER":
        yield from ((node[key], "BIGINT") for key in ("limit", "offset"))
    elif node.get("type") in ("CONJUNCTION_AND", "CONJUNCTION_OR", "OPERATOR_NOT"):
        yield from ((child, "BOOLEAN") for child in node["children"])
    elif node.get("type") in ("COMPARE_IN", "COMPARE_NOT_IN", "OPERATOR_COALESCE"):
        yield from _alike(node["children"])
    elif node.get("type") == "COMPARE_BETWEEN":
        yield from _alike([node["input"], node["lower"], node["upper"]])
    elif node.get("class") == "COMPARISON":
        yield from _alike([node["left"], node["right"]])
    elif node.get("class") == "CASE":
        yield from _alike([*(one["then_expr"] for one in node["case_checks"]), node["else_expr"]])
    elif node.get("class") == "FUNCTION":
        yield from _arguments(str(node["function_name"]).lower(), tree.arguments(node))


def _alike(parts: Sequence[tree.Node]) -> list[tuple[tree.Node, Hint]]:
    """Parts that have one type."""
    typed = (one for one in parts if tree.literal(one) != ("NULL_LITERAL", ""))
    known = next((one for one in typed if not _is_parameter(one)), None)
    return [] if known is None else [(one, known) for one in parts]


def _arguments(name: str, arguments: Sequence[tree.Node]) -> list[tuple[tree.Node, Hint]]:
    if not any(map(_is_parameter, arguments)):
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


def _is_parameter(node: tree.Node) -> bool:
    return node.get("class") == "PARAMETER"
