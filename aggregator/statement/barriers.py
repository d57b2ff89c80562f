"""Security barriers: a reader's expressions must not meet the rows that a view keeps from them.

Otherwise ``WHERE CAST(name AS INTEGER) > 0`` would fail with a hidden name in its error, and the
mere failure would tell that a hidden row meets some condition. The SELECT of such a view is marked.
The planner may still merge it with the reader's, but guards each condition that can fail; what is
not merged is sealed, so that the engine moves no condition into it.
"""

import json
import re
from collections.abc import Iterable, Sequence
from typing import Final

from aggregator.statement import tree
from alder.errors import AlderError, Reason

# Keys of nodes; the engine ignores those that it does not know.
_BARRIER: Final = "barrier"
_GUARD: Final = "guard"
_PLAN_NAME: Final = re.compile(r'"(__[cgtv]_*\d\w*)"', re.IGNORECASE)
_ALL_ROWS: Final = 1 << 61


def marked(query: tree.Node) -> tree.Node:
    """The query as a barrier."""
    return {**query, _BARRIER: True}


def is_marked(query: tree.Node) -> bool:
    """True for a barrier."""
    return _BARRIER in query


def guarded(own: Sequence[tree.Node], conditions: Sequence[tree.Node]) -> list[tree.Node]:
    """The conditions, evaluated only for rows that meet a view's ``own``. AND has no order."""
    first, then = tree.conjunction([*own]), tree.conjunction([*conditions])
    if first is None or then is None:
        return [*conditions]
    # After WHEN, the engine skips parts of AND and OR as in a WHERE; after THEN it does not.
    met = tree.when(then, tree.constant("BOOLEAN", "true"))
    return [{**tree.when(first, met), _GUARD: True}]


def is_guarded(condition: tree.Node) -> bool:
    """True for a condition that :func:`guarded` has made."""
    return _GUARD in condition


def unguarded(conditions: Iterable[tree.Node]) -> list[tree.Node]:
    """The conditions without guards, for indexes: no value makes a lookup fail."""
    found: list[tree.Node] = []
    for one in conditions:
        if is_guarded(one):
            met = one["case_checks"][0]["then_expr"]
            found += tree.conjuncts(met["case_checks"][0]["when_expr"])
        else:
            found.append(one)
    return found


def sealed(query: tree.Node) -> tree.Node:
    """The query with a LIMIT around each barrier inside, below which no condition can move."""

    def seal(node: tree.Node) -> tree.Node:
        inner = tree.mapped(node, seal)
        if not is_marked(node):
            return inner
        table = tree.subquery_table(inner, "")
        return tree.select([tree.star()], table, modifiers=[tree.limit(_ALL_ROWS)])

    return tree.mapped(query, seal) if any(map(is_marked, tree.walk(query))) else query


def check_names(queries: Sequence[tree.Node]) -> None:
    """Raises AlderError(FORBIDDEN) for a name that plans give to what is behind a barrier."""
    found = _PLAN_NAME.search(json.dumps(queries))
    if found is not None:
        raise AlderError(Reason.FORBIDDEN, f"the name {found[1]} is reserved here; choose another")


def check_functions(queries: Sequence[tree.Node]) -> None:
    """Raises AlderError(FORBIDDEN) for a call that tells hidden rows' range or a view's text."""
    for part in (part for query in queries for part in tree.walk(query)):
        name = str(part.get("function_name")).lower()
        if name == "alias":
            raise AlderError(Reason.FORBIDDEN, "alias() is not available here; write the name")
        if name == "bitstring_agg" and len(part["arguments"]) < 2:
            raise AlderError(Reason.FORBIDDEN, "write bitstring_agg(VALUE, MIN, MAX) here")
