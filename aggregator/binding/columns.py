"""COLUMNS(…), which stands for one expression per column, and `*COLUMNS(…)` for arguments.

The columns are chosen here, because DuckDB does not see the user's names. If they are chosen by a
regular expression, list or lambda, DuckDB evaluates that over a list of the names.
"""

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final, TypeGuard

from aggregator.binding.expressions import Expressions
from aggregator.binding.scope import Scope
from aggregator.binding.select_list import Item, default_name, expand
from alder.common_errors import unsupported
from alder.errors import AlderError, Reason
from alder_common.syntax import tree
from alder_common.syntax.nodes import (
    Between,
    Call,
    ColumnRef,
    Comparison,
    Conjunction,
    Constant,
    Expression,
    Function,
    Lambda,
    Node,
    Operator,
    Star,
    Subquery,
)
from alder_common.syntax.printing import to_sql

_ONE: Final = "one"
_LIKES: Final = frozenset({"~~", "!~~", "~~*", "!~~*", "~~~", "regexp_full_match"})
_CHOOSING: Final = _LIKES | {
    "contains", "ends_with", "len", "length", "list_apply", "list_filter", "list_value", "lower",
    "prefix", "regexp_matches", "starts_with", "struct_extract", "struct_pack", "substr",
    "substring", "suffix", "upper",
}  # fmt: skip
"""Functions that may choose columns: only quick ones, since they can't be interrupted."""


@dataclass(frozen=True, slots=True)
class Columns:
    """Replaces COLUMNS(…) in the expressions of one scope."""

    scope: Scope
    expressions: Expressions

    def repeat_for_columns(self, node: Expression) -> list[tuple[str, Expression]]:
        """The expression once for each column that its COLUMNS means, with names for the results.

        Without COLUMNS, just the expression without a name. Raises AlderError: UNKNOWN_COLUMN if no
        column is meant, UNSUPPORTED for two different COLUMNS in one expression.
        """
        if not tree.contains(node, Star):
            return [("", node)]
        unpacked = self._unpack_columns(node)
        stars = {tree.identity(star): star for star in _stars(unpacked)}
        if not stars:
            if unpacked is node:
                return [("", node)]
            return [(node.alias or default_name(node), unpacked)]
        if len(stars) > 1:
            raise unsupported("several different COLUMNS(…) in one expression are not supported")
        (star,) = stars.values()
        return [
            (self._name(node, column), _replace_star(unpacked, column))
            for column in self._chosen(star)
        ]

    def _name(self, node: Expression, column: Item) -> str:
        pattern = tree.literal(node.choice) if isinstance(node, Star) else None
        if node.alias and pattern is not None:
            return self.expressions.context.evaluator.regexp_replaced(
                column.name, pattern[1], node.alias
            )
        return node.alias or column.name

    def _unpack_columns(self, node: Expression) -> Expression:
        """The expression in which each ``*COLUMNS(…)`` is replaced by arguments."""
        if isinstance(node, Subquery):
            return node
        node = tree.map_operands(node, self._unpack_columns)
        if not isinstance(node, Call | Operator | Conjunction):
            return node
        given = node.arguments if isinstance(node, Call) else node.operands
        if not any(tree.operands(operand, "UNPACK") for operand in given):
            return node
        labels = isinstance(node, Call) and node.labels
        is_named, items = tree.function_name(node) == "struct_pack", list[tuple[str, Expression]]()
        for label, operand in zip(labels or [""] * len(given), given, strict=True):
            if stars := tree.operands(operand, "UNPACK"):
                items += [(item.name * is_named, item.node) for item in self._chosen(stars[0])]
            else:
                items.append((label, operand))
        operands = tuple(operand for _, operand in items)
        if isinstance(node, Call):
            return node.replace(
                arguments=operands, labels=tree.labels_of(name for name, _ in items)
            )
        return node.replace(operands=operands)

    def _chosen(self, star: Expression) -> list[Item]:
        choice = _choice(star)
        _check_choice(choice or tree.TRUE)
        base = next(iter(tree.find_all(Star, choice or star)), Star())
        candidates = expand(base.replace(is_columns=False), self.scope, self.expressions)
        if choice is None:
            return candidates
        names = [column.name for column in candidates]
        chosen = {name.lower() for name in self.expressions.context.evaluator.chosen(choice, names)}
        unknown = chosen - {name.lower() for name in names}
        found = [column for column in candidates if column.name.lower() in chosen]
        if unknown or not found:
            what = min(unknown) if unknown else to_sql(star)
            raise AlderError(Reason.UNKNOWN_COLUMN, f"there is no column {what} among those of *")
        return found


def _stars(node: Node) -> Iterator[Expression]:
    """Each COLUMNS(…) of an expression, without those of its subqueries."""
    if _is_columns(node):
        yield node
    elif not isinstance(node, Subquery):
        for child in tree.children(node):
            yield from _stars(child)


def _is_columns(node: Node) -> TypeGuard[Expression]:
    """True for COLUMNS(…) and for ``* LIKE …``, which chooses columns as well."""
    match node:
        case Function(name, [Star(is_columns=False), *_]):
            return name in _LIKES
    return isinstance(node, Star) and node.is_columns


def _choice(star: Expression) -> Expression | None:
    """The expression over ``*``, the list of all names, that chooses columns; None for all."""
    match star:
        case Star(choice=Constant() as pattern):
            return _filter(Star(), tree.function("regexp_matches", tree.column(_ONE), pattern))
        case Star(choice=choice):
            return choice
        case Function(name, [columns, pattern], is_operator=is_operator):
            return _filter(
                columns, Function(name, (tree.column(_ONE), pattern), is_operator=is_operator)
            )
    raise unsupported("only COLUMNS(…) can be unpacked into arguments")


def _filter(star: Expression, condition: Expression) -> Expression:
    return tree.function("list_filter", star, tree.lambda_of(_ONE, condition))


def _check_choice(choice: Expression) -> None:
    """Raises AlderError(UNSUPPORTED) for functions that may take long."""
    for part in tree.find_all(Expression, choice):
        if isinstance(part, Lambda):
            allowed = not tree.contains(part.body, Lambda)
        else:
            kinds = Star, ColumnRef, Constant, Comparison, Conjunction, Operator, Between
            allowed = isinstance(part, kinds) or tree.function_name(part) in _CHOOSING
        if not allowed:
            raise unsupported(
                "COLUMNS(…) takes a regular expression, a list of names or a lambda that compares "
                "names"
            )


def _replace_star(node: Expression, column: Item) -> Expression:
    if isinstance(node, Subquery):
        return node
    if _is_columns(node):
        return column.node
    return tree.map_operands(node, lambda child: _replace_star(child, column))
