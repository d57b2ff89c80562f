"""Expressions from SQL templates, such as ``coalesce(a0, a1)``.

A filled template is one node of the syntax tree, whose children are its arguments. It is written
out only when the tree is printed. So the planner, which walks the tree many times, never pays for
the size of a coercion. A template has no aggregate, window, subquery or volatile function.
"""

import re
from collections.abc import Callable
from functools import lru_cache
from typing import Any, Final

from aggregator.functions.allowed import VOLATILE
from aggregator.statement import tree

TEMPLATE: Final = "TEMPLATE"
_TEMPLATES_MAX: Final = 512
_ARGUMENT: Final = re.compile(r"\ba\d\b")
_REPEATED_SIZE_MAX: Final = 320
"""A template repeats an argument of about this many characters. A larger one is evaluated once."""
_NODE_SIZE: Final = 6
_ONCE: Final = "__lv"
_Paths = dict[str | int, "_Paths"]
"""The keys that lead from the root of a tree to the arguments in it."""


def filled(sql: str, *arguments: tree.Node) -> tree.Node:
    """The expression in which ``a0``, ``a1`` and so on stand for the arguments.

    Nested templates would grow exponentially if each repeated its arguments, and a repeated
    ``random()`` would give different values. So such arguments are bound by a lambda.
    """
    uses = _uses(sql)
    if any(uses.count(f"a{at}") > 1 and not _can_repeat(one) for at, one in enumerate(arguments)):
        if len(arguments) == 1:
            packed, body = "a0", _ARGUMENT.sub(_ONCE, sql)
        else:
            packed = f"row({', '.join(f'a{at}' for at in range(len(arguments)))})"
            body = _ARGUMENT.sub(lambda one: f"{_ONCE}[{int(one[0][1]) + 1}]", sql)
        sql = f"list_transform([{packed}], lambda {_ONCE}: {body})[1]"
    return _node(sql, *arguments)


def refilled(node: tree.Node) -> tree.Node:
    """A node whose children were replaced. A template must again avoid repeating large ones."""
    if node.get("type") != TEMPLATE or node.get("is_cast"):
        return node
    return node | tree.named(filled(node["sql"], *node["children"]), node["alias"])


def cast(node: tree.Node, sql_type: str, attempt: bool = False) -> tree.Node:
    """A CAST to a type that DuckDB or the schema named; with ``attempt``, a TRY_CAST."""
    return {**_node(f"{'try_' * attempt}cast(a0 AS {sql_type})", node), "is_cast": True}


def _node(sql: str, *arguments: tree.Node) -> tree.Node:
    return {"class": TEMPLATE, "type": TEMPLATE, "alias": "", "sql": sql, "children": [*arguments]}


@lru_cache(_TEMPLATES_MAX)
def _uses(sql: str) -> list[str]:
    return _ARGUMENT.findall(sql)


def _can_repeat(node: tree.Node) -> bool:
    size, waiting = 0, [(node, 1)]
    while waiting and size <= _REPEATED_SIZE_MAX:
        part, times = waiting.pop()
        if part.get("type") == "SUBQUERY" or tree.function_name(part) in VOLATILE:
            return False
        sql = part["sql"] if part.get("type") == TEMPLATE else ""
        size += times * (len(sql) or _NODE_SIZE)
        waiting += [(child, times * (len(_uses(sql)) or 1)) for child in tree.children(part)]
    return size <= _REPEATED_SIZE_MAX


class Templates:
    """Parses each template once, and writes filled templates out. Not thread-safe."""

    def __init__(self, parse: Callable[[str], tree.Node]) -> None:
        """``parse`` returns the tree of a SELECT."""

        @lru_cache(_TEMPLATES_MAX)
        def parsed(sql: str) -> tuple[tree.Node, _Paths | None]:
            node = parse(f"SELECT {sql}")["select_list"][0]
            return node, _paths(node)

        self._parsed = parsed

    def parsed(self, sql: str) -> tree.Node:
        """The tree of an expression."""
        return self._parsed(sql)[0]

    def written_out(self, node: tree.Node) -> tree.Node:
        """The tree in which each template is replaced by its expression."""
        if node.get("type") != TEMPLATE:
            return tree.mapped(node, self.written_out)
        body, paths = self._parsed(node["sql"])
        arguments = [self.written_out(one) for one in node["children"]]
        return tree.named(body if paths is None else _filled(body, paths, arguments), node["alias"])


def _paths(value: object) -> _Paths | None:
    if isinstance(value, dict) and _ARGUMENT.fullmatch(value.get("column_names", [""])[0]):
        return {}
    if not isinstance(value, dict | list):
        return None
    entries = value.items() if isinstance(value, dict) else enumerate(value)
    return {key: found for key, one in entries if (found := _paths(one)) is not None} or None


def _filled(part: Any, paths: _Paths, arguments: list[tree.Node]) -> Any:
    """Copies only the nodes and lists above an argument; the others are shared."""
    if not paths:
        return arguments[int(part["column_names"][0][1])]
    made = part.copy()
    for key, inner in paths.items():
        made[key] = _filled(part[key], inner, arguments)
    return made
