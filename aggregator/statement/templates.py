"""Expressions from SQL templates, such as ``coalesce(a0, a1)``.

A filled template is one node of the syntax tree, whose children are its arguments. It is written
out only when the tree is printed. So the planner, which walks the tree many times, never pays for
the size of a coercion. A template has no aggregate, window, subquery or volatile function.
"""

import re
from collections.abc import Callable
from functools import lru_cache
from typing import Final, Self

from aggregator.functions.allowed import VOLATILE
from alder_common.syntax import masking, tree
from alder_common.syntax.nodes import Call, ColumnRef, Expression, Node, SqlText, Subquery, TypeName
from alder_common.syntax.parsing import parse_expression
from alder_common.syntax.printing import to_sql

_TEMPLATES_MAX: Final = 512
_ARGUMENT: Final = re.compile(r"\ba\d+\b")
_REPEATED_SIZE_MAX: Final = 320
"""A template repeats an argument of about this many characters. A larger one is evaluated once."""
_NODE_SIZE: Final = 6
_ONCE: Final = "__lv"


class Template(Expression, frozen=True):
    """The expression ``sql``, in which ``a0``, ``a1`` and so on stand for the arguments."""

    sql: str
    arguments: tuple[Expression, ...]

    @classmethod
    def fill(cls, sql: str, *arguments: Expression) -> Self:
        """Builds the node. An argument that must not be repeated is bound by a lambda.

        Nested templates would grow exponentially if each repeated its arguments, and a repeated
        ``random()`` would give different values.
        """
        uses = _uses(sql)
        repeated = (argument for at, argument in enumerate(arguments) if uses.count(f"a{at}") > 1)
        if not all(map(_can_repeat, repeated)):
            if len(arguments) == 1:
                packed, body = "a0", _ARGUMENT.sub(_ONCE, sql)
            else:
                packed = f"row({', '.join(f'a{at}' for at in range(len(arguments)))})"
                body = _ARGUMENT.sub(lambda name: f"{_ONCE}[{int(name[0][1:]) + 1}]", sql)
            sql = f"list_transform([{packed}], lambda {_ONCE}: {body})[1]"
        return cls(sql, arguments)

    def lower(self) -> Node:
        pieces, positions = split_template(self.sql)
        return SqlText(pieces, tuple([self.arguments[position] for position in positions]))


class _Cast(Template, frozen=True):
    """Its type may have a field named ``a0``, which is no argument."""


def fill_template(sql: str, *arguments: Expression) -> Expression:
    """The expression in which ``a0``, ``a1`` and so on stand for the arguments."""
    return Template.fill(sql, *arguments)


def refill_template(node: Template) -> Template:
    """Fills a template again after its arguments were replaced, perhaps by larger ones."""
    if isinstance(node, _Cast):
        return node
    return tree.named(node.fill(node.sql, *node.arguments), node.alias)


def cast(node: Expression, sql_type: str, attempt: bool = False) -> Expression:
    """A CAST to a type that DuckDB or the schema named; with ``attempt``, a TRY_CAST."""
    return _Cast(f"{'try_' * attempt}cast(a0 AS {sql_type})", (node,))


def expand(node: Template) -> Expression:
    """The same expression in plain nodes."""

    def argument(column: ColumnRef) -> Expression:
        is_argument = _ARGUMENT.fullmatch(column.names[0])
        found = node.arguments[int(column.names[0][1:])] if is_argument else column
        return tree.named(found, column.alias)

    return tree.replace_outermost(parse(node.sql), ColumnRef, argument)


def substitute(sql: str, column: Callable[[str], Expression]) -> Expression:
    """Parses an expression into plain nodes, with ``column(name)`` in place of each name."""
    parsed = parse_expression(sql)
    return tree.replace_outermost(parsed, ColumnRef, lambda name: column(name.names[0]))


@lru_cache(_TEMPLATES_MAX)
def parse(sql: str) -> Expression:
    """The tree of a template, or of one of DuckDB's macros."""
    return parse_expression(sql)


@lru_cache(_TEMPLATES_MAX)
def split_template(sql: str) -> tuple[tuple[str, ...], tuple[int, ...]]:
    """The printed text between the arguments of a template, and their positions in order."""

    def mark(column: ColumnRef) -> Expression:
        if not _ARGUMENT.fullmatch(column.names[0]):
            return column
        return SqlText((f"{masking.SECRET}{column.names[0][1:]}{masking.SECRET}",))

    parts = to_sql(tree.replace_outermost(parse(sql), ColumnRef, mark)).split(masking.SECRET)
    return tuple(parts[::2]), tuple(map(int, parts[1::2]))


@lru_cache(_TEMPLATES_MAX)
def _uses(sql: str) -> list[str]:
    return _ARGUMENT.findall(sql)


def _can_repeat(argument: Expression) -> bool:
    size, waiting = 0, list[tuple[Node, int]]([(argument, 1)])
    while waiting and size <= _REPEATED_SIZE_MAX:
        node, times = waiting.pop()
        if isinstance(node, Subquery) or tree.function_name(node) in VOLATILE:
            return False
        if isinstance(node, Template):
            size, times = size + times * len(node.sql), times * (len(_uses(node.sql)) or 1)
        elif isinstance(node, Expression) and type(node).lower is not Node.lower:
            waiting.append((node.lower(), times))
            continue
        else:
            size += times * _printed_size(node)
        waiting += [(child, times) for child in tree.children(node)]
    return size <= _REPEATED_SIZE_MAX


def _printed_size(node: Node) -> int:
    """Roughly the characters that a node adds to its children."""
    if isinstance(node, SqlText):
        return sum(map(len, node.pieces))
    if isinstance(node, Call):
        return _NODE_SIZE * (3 + len(node.arguments))
    return _NODE_SIZE * (1 + isinstance(node, TypeName))
