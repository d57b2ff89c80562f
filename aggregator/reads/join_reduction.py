"""Finds semi-join reductions, which let leaves skip rows that have no match in another table.

If a row can affect the result only when one of its columns equals a column of another table, leaves
need not send the rows whose value does not occur in that other column. Such an equality may be:

1. a term of a WHERE, for tables that no outer join fills with NULLs. The other column may belong to
   another table of the same FROM, or to an outer query;
2. a term of an ON, for the sides of the join whose rows need a match;
3. an ``IN (SELECT ...)``.

Skipping such rows does not change the result, so the other table may itself be reduced first. Both
columns must have the same type, so that leaves compare them as SQL does.
"""

from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final

from aggregator.reads.pushdown import kept_whole
from aggregator.statement import tree
from aggregator.statement.scope import Bindings

_COMPARABLE: Final = frozenset(
    {"VARCHAR", "BIGINT", "INTEGER", "DOUBLE", "BOOLEAN", "DATE", "TIMESTAMP"}
)
_LEFT_NEEDS_PARTNER: Final = frozenset({"INNER", "RIGHT", "SEMI"})
_RIGHT_NEEDS_PARTNER: Final = frozenset({"INNER", "LEFT", "SEMI", "ANTI"})


@dataclass(frozen=True, slots=True)
class Reduction:
    """A semi-join reduction: leaves may skip the rows of ``target`` that have no join partner.

    A row is needed only if its value in ``column`` occurs in ``source_column`` of the table
    ``source``.
    """

    target: str
    column: str
    source: str
    source_column: str


def reductions(query: tree.Node, bindings: Bindings) -> tuple[Reduction, ...]:
    """Finds all possible semi-join reductions in a statement whose names are resolved.

    A table that the statement reads more than once is never reduced.
    """
    finder = _Finder(bindings)
    found: dict[Reduction, None] = {}
    places: Counter[str] = Counter()
    for node in tree.walk(query):
        if node.get("type") == "BASE_TABLE":
            places[node["table_name"]] += 1
        if node.get("type") == "SELECT_NODE" and node["sample"] is None:
            whole = kept_whole(node["from_table"], finder.aliases)
            for condition in tree.conjuncts(node["where_clause"]):
                found |= dict.fromkeys(finder.of_condition(condition, whole))
        if node.get("type") == "JOIN" and node["ref_type"] == "REGULAR":
            whole = finder.needing_partners(node)
            for condition in tree.conjuncts(node["condition"]):
                found |= dict.fromkeys(finder.of_condition(condition, whole))
    return tuple(one for one in found if places[one.target] == 1)


class _Finder:
    """Finds the semi-join reductions in the conditions of one statement."""

    def __init__(self, bindings: Bindings) -> None:
        self._bindings = bindings
        self.aliases = {reference.alias for reference in bindings.references}

    def needing_partners(self, join: tree.Node) -> set[str]:
        """Returns the tables of a join whose rows affect the result only if they have a match."""
        found: set[str] = set()
        if join["join_type"] in _LEFT_NEEDS_PARTNER:
            found |= kept_whole(join["left"], self.aliases)
        if join["join_type"] in _RIGHT_NEEDS_PARTNER:
            found |= kept_whole(join["right"], self.aliases)
        return found

    def of_condition(self, condition: tree.Node, whole: set[str]) -> Iterator[Reduction]:
        """Yields the semi-join reductions that follow from one equality or ``IN (SELECT ...)``.

        ``whole``: the tables whose rows affect the result only if they meet the condition.
        """
        if condition.get("type") == "COMPARE_EQUAL":
            yield from self._of_pair(condition["left"], condition["right"], whole)
            yield from self._of_pair(condition["right"], condition["left"], whole)
        elif condition.get("type") == "SUBQUERY" and condition["subquery_type"] == "ANY":
            items = condition["subquery"]["node"].get("select_list", [])
            if condition["comparison_type"] == "COMPARE_EQUAL" and len(items) == 1:
                yield from self._of_pair(condition["child"], items[0], whole)

    def _of_pair(
        self, needing: tree.Node, other: tree.Node, whole: set[str]
    ) -> Iterator[Reduction]:
        target = self._bindings.field_at(needing)
        source = self._bindings.field_at(other)
        if target is None or source is None or target[0] is source[0]:
            return
        kind = target[1].sql_type
        if target[0].alias in whole and kind == source[1].sql_type and kind in _COMPARABLE:
            column, source_column = needing["column_names"][1], other["column_names"][1]
            yield Reduction(target[0].table, column, source[0].table, source_column)
