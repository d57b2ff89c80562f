"""Limits functions that can make huge values from small arguments, such as `repeat('x', 1e9)`.

The engine limits the memory of tables, but not that of a single value while it is made, and a
single call can't be interrupted. So the argument that sets the size is wrapped in a CASE that fails
if the size is beyond :data:`alder_common.sql.size_bounds.VALUES_MAX`. This holds in fragments as
well.
"""

from collections.abc import Mapping
from typing import Final

from aggregator.statement import templates
from alder_common.sql.size_bounds import TOO_LARGE, VALUES_MAX
from alder_common.syntax import tree
from alder_common.syntax.nodes import Function, Node, TableFunction

_NUMBER: Final = (
    "coalesce(try_cast({0}::VARCHAR AS DOUBLE), epoch_us(try_cast({0}::VARCHAR AS {1})))"
)
_FIRST, _SECOND = (_NUMBER.format(name, "TIMESTAMP") for name in ("a0", "a1"))
_STEP: Final = _NUMBER.format("a2", "INTERVAL")
_SIZES: Final[Mapping[str, tuple[int, Mapping[int, str]]]] = {
    "repeat": (1, {2: "a1::DOUBLE * length(a0::VARCHAR)"}),
    "lpad": (1, {3: "a1::DOUBLE"}),
    "rpad": (1, {3: "a1::DOUBLE"}),
    "bitstring": (1, {2: "a1::DOUBLE"}),
    "list_resize": (1, {2: "a1::DOUBLE", 3: "a1::DOUBLE"}),
    "array_resize": (1, {2: "a1::DOUBLE", 3: "a1::DOUBLE"}),
    "range": (
        0,
        {
            1: "a0::DOUBLE",
            2: f"abs({_SECOND} - {_FIRST})",
            3: f"abs(({_SECOND} - {_FIRST}) / nullif({_STEP}, 0))",
        },
    ),
}
_ALIKE: Final = {"generate_series": "range"}
BOUNDED: Final = frozenset({*_SIZES, *_ALIKE})


def limit_sizes[N: Node](root: N) -> N:
    """The tree in which such calls fail if their result would be too large."""

    def bound_calls(node: Node) -> Node:
        if isinstance(node, TableFunction):
            # In a FROM these functions give rows one by one, so they need no limit.
            return node.replace(call=tree.map_children(node.call, bound_calls))
        node = tree.map_children(node, bound_calls)
        return _bound_call(node) if isinstance(node, Function) else node

    if not tree.calls(root, BOUNDED):
        return root
    root = tree.replace_outermost(root, Node, bound_calls)
    tree.walk(root)  # Nested calls double at each level; this fails before any copying.
    return root


def _bound_call(call: Function) -> Function:
    position, sizes = _SIZES.get(_ALIKE.get(call.name, call.name), (0, {}))
    arguments = [*call.arguments]
    if size := sizes.get(len(arguments)):
        sql = f"CASE WHEN {size} > {VALUES_MAX} THEN error('{TOO_LARGE}') ELSE a{position} END"
        arguments[position] = templates.substitute(sql, lambda name: call.arguments[int(name[1])])
    return call.replace(arguments=tuple(arguments))
