"""COLUMNS(…), which stands for one expression per column, and `*COLUMNS(…)` for arguments.

The columns are chosen here, because DuckDB does not see the user's names. If they are chosen by a
regular expression, list or lambda, DuckDB evaluates that over a list of the names.
"""

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final

from aggregator.binding.expressions import Expressions
from aggregator.binding.scope import Scope
from aggregator.binding.select_list import Item, default_name, expand
from aggregator.statement import tree
from aggregator.statement.syntax import Parser
from alder.common_errors import unsupported
from alder.errors import AlderError, Reason

_ONE: Final = "one"
_LIKES: Final = frozenset({"~~", "!~~", "~~*", "!~~*", "~~~", "regexp_full_match"})
_CHOOSING: Final = _LIKES | {
    "contains", "ends_with", "len", "length", "list_apply", "list_filter", "list_value", "lower",
    "prefix", "regexp_matches", "starts_with", "struct_extract", "struct_pack", "substr",
    "substring", "suffix", "upper",
}  # fmt: skip
"""Functions that may choose columns: only quick ones, since they can't be interrupted."""
_CHOOSING_CLASSES: Final = frozenset(
    {"STAR", "COLUMN_REF", "CONSTANT", "COMPARISON", "CONJUNCTION", "OPERATOR", "BETWEEN"}
)


@dataclass(frozen=True, slots=True)
class Columns:
    """Replaces COLUMNS(…) in the expressions of one scope."""

    scope: Scope
    expressions: Expressions

    @property
    def parser(self) -> Parser:
        """The parser, which also evaluates the choice of columns."""
        return self.expressions.context.parser

    def repeated(self, node: tree.Node) -> list[tuple[str, tree.Node]]:
        """The expression once for each column that its COLUMNS means, with names for the results.

        Without COLUMNS, just the expression without a name. Raises AlderError: UNKNOWN_COLUMN if no
        column is meant, UNSUPPORTED for two different COLUMNS in one expression.
        """
        if not any(part.get("type") == "STAR" for part in tree.walk(node)):
            return [("", node)]
        unpacked = self._unpacked(node)
        stars = {tree.identity(star): star for star in _stars(unpacked)}
        if not stars:
            if unpacked == node:
                return [("", node)]
            return [(str(node["alias"] or default_name(node, self.parser)), unpacked)]
        if len(stars) > 1:
            raise unsupported("several different COLUMNS(…) in one expression are not supported")
        (star,) = stars.values()
        return [
            (self._name(node, column), _replaced(unpacked, column)) for column in self._chosen(star)
        ]

    def _name(self, node: tree.Node, column: Item) -> str:
        alias, name = str(node.get("alias") or ""), column.name
        pattern = tree.literal(node["expr"]) if node["type"] == "STAR" and node["expr"] else None
        if alias and pattern is not None:
            return self.parser.regexp_replaced(name, pattern[1], alias)
        return alias or name

    def _unpacked(self, node: tree.Node) -> tree.Node:
        """The expression in which each ``*COLUMNS(…)`` is replaced by arguments."""
        if node.get("type") == "SUBQUERY":
            return node
        made = tree.mapped(node, self._unpacked)
        if any(map(_is_unpack, node.get("children") or [])):
            made["children"] = [
                entry
                for child in node["children"]
                for entry in (
                    [one.node for one in self._chosen(child["children"][0])]
                    if _is_unpack(child)
                    else [self._unpacked(child)]
                )
            ]
        if any(_is_unpack(entry["expression"]) for entry in node.get("arguments") or []):
            named = str(node["function_name"]).lower() == "struct_pack"
            made["arguments"] = [
                argument
                for entry in node["arguments"]
                for argument in (
                    self._arguments(entry["expression"], named)
                    if _is_unpack(entry["expression"])
                    else [tree.mapped(entry, self._unpacked)]
                )
            ]
        return made

    def _arguments(self, unpack: tree.Node, named: bool) -> list[tree.Node]:
        return [
            {"name": column.name if named else "", "expression": column.node}
            for column in self._chosen(unpack["children"][0])
        ]

    def _chosen(self, star: tree.Node) -> list[Item]:
        choice = _choice(star)
        if choice is None:
            return self._candidates(star)
        _check_choice(choice)
        base = next((one for one in tree.walk(choice) if one.get("type") == "STAR"), tree.star())
        candidates = self._candidates(base)
        names = [column.name for column in candidates]
        chosen = {name.lower() for name in self.parser.chosen(choice, names)}
        unknown = chosen - {name.lower() for name in names}
        found = [column for column in candidates if column.name.lower() in chosen]
        if unknown or not found:
            what = min(unknown) if unknown else self.parser.expression_text(star)
            raise AlderError(Reason.UNKNOWN_COLUMN, f"there is no column {what} among those of *")
        return found

    def _candidates(self, star: tree.Node) -> list[Item]:
        return expand({**star, "columns": False}, self.scope, self.expressions)


def _stars(node: tree.Node) -> Iterator[tree.Node]:
    """Each COLUMNS(…) of an expression, without those of its subqueries."""
    if _is_columns(node):
        yield node
    elif node.get("type") != "SUBQUERY":
        for child in tree.children(node):
            yield from _stars(child)


def _is_columns(node: tree.Node) -> bool:
    """True for COLUMNS(…) and for ``* LIKE …``, which chooses columns as well."""
    if node.get("type") != "FUNCTION" or str(node["function_name"]) not in _LIKES:
        return node.get("type") == "STAR" and bool(node["columns"])
    first = tree.arguments(node)[0]
    return first.get("type") == "STAR" and not first["columns"]


def _is_unpack(node: tree.Node) -> bool:
    return node.get("type") == "OPERATOR_UNPACK"


def _choice(star: tree.Node) -> tree.Node | None:
    """The expression over ``*``, the list of all names, that chooses columns; None for all."""
    if star["type"] == "STAR":
        choice: tree.Node | None = star["expr"]
        if choice is None or tree.literal(choice) is None:
            return choice
        return _filter(tree.star(), tree.function("regexp_matches", tree.column(_ONE), choice))
    all_columns, pattern = tree.arguments(star)
    like = tree.function(star["function_name"], tree.column(_ONE), pattern)
    return _filter(all_columns, {**like, "is_operator": star["is_operator"]})


def _filter(star: tree.Node, condition: tree.Node) -> tree.Node:
    return tree.function("list_filter", star, tree.lambda_of(_ONE, condition))


def _check_choice(choice: tree.Node) -> None:
    """Raises AlderError(UNSUPPORTED) for functions that may take long."""
    for part in tree.walk(choice):
        kind = str(part.get("class") or "")
        allowed = kind in _CHOOSING_CLASSES
        if kind == "FUNCTION":
            allowed = str(part["function_name"]).lower() in _CHOOSING
        if kind == "LAMBDA":
            allowed = not any(one.get("type") == "LAMBDA" for one in tree.walk(part["expr"]))
        if kind and not allowed:
            raise unsupported(
                "COLUMNS(…) takes a regular expression, a list of names or a lambda that compares "
                "names"
            )


def _replaced(node: tree.Node, column: Item) -> tree.Node:
    if node.get("type") == "SUBQUERY":
        return node
    if _is_columns(node):
        return column.node
    return tree.mapped(node, lambda child: _replaced(child, column))
