"""Finds semi-join reductions, which let leaves skip rows that have no match in another table.

If a row can affect the result only when one of its columns equals a column of another table, leaves
need not read the rows whose value does not occur in that other column. Such an equality may be:

1. a term of a WHERE. The other column may belong to the same FROM, to an outer query, or to a
   scalar subquery;
2. a term of an ON, for the sides of the join whose rows need a match;
3. an ``IN (SELECT ...)``, in both directions;
4. inside an EXISTS or IN subquery that such a term requires to have a row;
5. in every branch of an OR.

A column of a subquery stands for the stored column that it selects. Its rows are skipped only if
that leaves the subquery's other rows unchanged, which a LIMIT, for example, does not.

Each reduction keeps the result for any contents of the tables. So reductions can be applied one
after another in any order, and if A can reduce B and B can reduce C, then A can reduce C. Both
columns must have the same type, so that leaves compare them as SQL does.
"""

from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping, Set
from dataclasses import dataclass
from typing import Final

from aggregator.functions.allowed import AGGREGATE_MACROS
from aggregator.reads import pushdown
from aggregator.statement import barriers, tree
from aggregator.statement.aliases import explicit
from aggregator.statement.scope import Bindings
from aggregator.statement.security import Catalog, is_scan

_COMPARABLE: Final = frozenset(
    {"VARCHAR", "BIGINT", "INTEGER", "DOUBLE", "BOOLEAN", "DATE", "TIMESTAMP"}
)
_NEED_PARTNERS: Final[Mapping[str, tuple[str, ...]]] = {
    "INNER": ("left", "right"),
    "SEMI": ("left", "right"),
    "LEFT": ("right",),
    "ANTI": ("right",),
    "RIGHT": ("left",),
}
"""For each join type, the sides whose rows affect the result only if they have a match."""
_ROW_BY_ROW: Final[Mapping[str, tuple[str, ...]]] = {
    "REGULAR": ("left", "right"),
    "CROSS": ("left", "right"),
    "ASOF": ("left",),
}
"""For each kind of join, the sides whose rows match regardless of the other rows of that side."""

_Name = tuple[str, ...]
"""A column as the statement refers to it: the alias of its table, and its name."""
_Stored = tuple[str, str]
"""A column of a collection: the name of the gathered table, and that of the column."""


@dataclass(frozen=True, slots=True, order=True)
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

    A table that the statement reads more than once is never reduced. Rows that a security barrier
    may hide never reduce a table outside it: whether a reader's condition on that table fails on
    some row would reveal whether a hidden row has its key.
    """
    nodes = list(tree.walk(query))
    finder = _Finder(nodes, bindings)
    places = Counter(node["table_name"] for node in nodes if node.get("type") == "BASE_TABLE")
    sources: dict[_Stored, set[_Stored]] = defaultdict(set)
    for node in nodes:
        for target, source in finder.of_node(node):
            kind = finder.type_of(target)
            if places[target[0]] == 1 and kind == finder.type_of(source) and kind in _COMPARABLE:
                sources[target].add(source)
    hiding = [
        tables_in(node)
        for node in nodes
        if barriers.is_marked(node) and not _hides_on_leaves(node, bindings)
    ]
    return tuple(
        Reduction(*target, *source)
        for target in sorted(sources)
        for source in sorted(_reachable(target, sources))
        if source[0] != target[0]
        and all(target[0] in tables for tables in hiding if source[0] in tables)
    )


def tables_in(query: tree.Node) -> set[str]:
    """The names of the tables that a query reads."""
    return {node["table_name"] for node in tree.walk(query) if node.get("type") == "BASE_TABLE"}


def _reachable(start: _Stored, sources: Mapping[_Stored, Set[_Stored]]) -> set[_Stored]:
    found, waiting = set[_Stored](), [start]
    while waiting:
        new = sources.get(waiting.pop(), frozenset()) - found
        found |= new
        waiting += new
    return found


def _hides_on_leaves(barrier: tree.Node, bindings: Bindings) -> bool:
    """True if a security barrier shows all rows that pass its pushed-down conditions."""
    reference = pushdown.lone_reference(barrier, bindings)
    if reference is None or barrier["modifiers"] or not is_scan(barrier):
        return False
    conditions = tree.conjuncts(barrier["where_clause"])
    return all(pushdown.only_alias(one, {reference.alias}) for one in conditions)


class _Finder:
    """Finds the direct semi-join reductions of one statement, as pairs of target and source."""

    def __init__(self, nodes: list[tree.Node], bindings: Bindings) -> None:
        self._bindings = bindings
        self._tables = {one.alias: one.table for one in bindings.references}
        self._outputs: dict[_Name, tuple[tree.Node, int]] = {}
        """For each column of a subquery or CTE, its query and its position in the select list."""
        ctes = {node["key"]: node["value"]["query_node"] for node in nodes if _is_cte(node)}
        for node in nodes:
            if node.get("type") == "SUBQUERY" and "column_name_alias" in node:
                self._add_outputs(node, node["subquery"]["node"])
            elif node.get("type") == "BASE_TABLE" and node["table_name"] in ctes:
                self._add_outputs(node, ctes[node["table_name"]])

    def _add_outputs(self, table: tree.Node, query: tree.Node) -> None:
        first = query["children"][0] if query["type"] == "SET_OPERATION_NODE" else query
        own = [item["alias"] for item in first.get("select_list", ())]
        for position, name in enumerate(table["column_name_alias"] or own):
            self._outputs[table["alias"], name] = query, position

    def type_of(self, column: _Stored | None) -> str:
        """The SQL type of a stored column; "" for None."""
        field = column and self._bindings.field_of(column[1])
        return field.sql_type if field else ""

    def of_node(self, node: tree.Node) -> Iterator[tuple[_Stored, _Stored]]:
        """Yields the reductions that follow from the WHERE of a SELECT, or the ON of a join."""
        if node.get("type") == "SELECT_NODE" and node["sample"] is None:
            condition, tables = node["where_clause"], [node["from_table"]]
        elif node.get("type") == "JOIN" and node["ref_type"] == "REGULAR":
            sides = _NEED_PARTNERS.get(node["join_type"], ())
            condition, tables = node["condition"], [node[side] for side in sides]
        else:
            return
        for name, source in self._required(condition):
            for table in tables:
                yield from ((target, source) for target in self._targets(name, table))
        for term in tree.conjuncts(condition):
            if _is_in(term) and (outer := self._origin(term["child"])):
                yield from ((one, outer) for one in self._inputs(term["subquery"]["node"], 0))

    def _required(self, condition: tree.Node | None) -> set[tuple[_Name, _Stored]]:
        """Pairs of a column and a stored column that has its value whenever a condition is true."""
        found: set[tuple[_Name, _Stored]] = set()
        for term in tree.conjuncts(condition):
            pairs = []
            if term["type"] == "COMPARE_EQUAL":
                pairs = [(term["left"], term["right"]), (term["right"], term["left"])]
            elif term["type"] == "CONJUNCTION_OR":
                found |= set.intersection(*map(self._required, term["children"]))
            elif term.get("subquery_type") in {"EXISTS", "ANY"}:
                query = term["subquery"]["node"]
                pairs = [(term["child"], query["select_list"][0])] if _is_in(term) else []
                for inner in _conditions_for_a_row(query):
                    found |= self._required(inner)
            for column, other in pairs:
                if (name := _name(column)) and (source := self._origin(other)):
                    found.add((name, source))
        return found

    def _origin(self, value: tree.Node) -> _Stored | None:
        """The stored column that has all non-NULL values of an expression, if there is one."""
        name = _name(value)
        if name and name[0] in self._tables:
            return self._tables[name[0]], name[1]
        if value.get("subquery_type") == "SCALAR":
            query, position = value["subquery"]["node"], 0
        elif name in self._outputs:
            query, position = self._outputs[name]
        else:
            return None
        is_select = query["type"] == "SELECT_NODE"
        return self._origin(query["select_list"][position]) if is_select else None

    def _targets(self, name: _Name, table: tree.Node) -> list[_Stored]:
        """The stored columns by which a FROM clause can be narrowed to some values of ``name``.

        Skipping the stored rows with other values leaves the clause's rows with these values as
        they are. An outer join may return more rows in which the column is NULL.
        """
        if table["sample"] is not None:
            return []
        if table["type"] == "JOIN":
            sides = _ROW_BY_ROW.get(table["ref_type"], ())
            return [one for side in sides for one in self._targets(name, table[side])]
        if table["alias"] != name[0]:
            return []
        if name[0] in self._tables:
            return [(self._tables[name[0]], name[1])]
        is_subquery = table["type"] == "SUBQUERY" and name in self._outputs
        return self._inputs(*self._outputs[name]) if is_subquery else []

    def _inputs(self, query: tree.Node, position: int) -> list[_Stored]:
        """Like :meth:`_targets`, for the column of a query at a position."""
        if query["type"] == "SELECT_NODE":
            name = _name(query["select_list"][position])
            if not name or not _is_partitioned_by(query, name):
                return []
            return self._targets(name, query["from_table"])
        if query["type"] != "SET_OPERATION_NODE" or query["modifiers"]:
            return []
        # Inputs of different types are cast, and are then compared in another way.
        items = [child["select_list"][position] for child in query["children"]]
        if len({self.type_of(self._origin(item)) for item in items}) > 1:
            return []
        return [one for child in query["children"] for one in self._inputs(child, position)]


def _name(node: tree.Node | None) -> _Name:
    """The alias and name of a column reference; () for any other node."""
    names = node.get("column_names", ()) if node else ()
    return tuple(names) if len(names) == 2 else ()


def _is_cte(node: tree.Node) -> bool:
    return type(node.get("value")) is dict and "query_node" in node["value"]


def _is_in(term: tree.Node) -> bool:
    """True for ``value IN (SELECT column ...)``."""
    if term.get("subquery_type") != "ANY" or term["comparison_type"] != "COMPARE_EQUAL":
        return False
    return len(term["subquery"]["node"].get("select_list", ())) == 1


def _own_parts(query: tree.Node) -> tree.Node:
    """The parts of a SELECT that are computed from its filtered rows."""
    return {**query, "from_table": None, "where_clause": None, "cte_map": None}


def _is_partitioned_by(query: tree.Node, name: _Name) -> bool:
    """True if a SELECT's rows for one value of a column depend only on the input with that value.

    A SELECT with GROUP BY can select a column only if it is a key.
    """
    groups = list(range(len(query["group_expressions"])))
    if query["sample"] is not None or query["group_sets"] not in ([], [groups]):
        return False
    windows = (one for one in tree.walk(_own_parts(query)) if one.get("class") == "WINDOW")
    partitions = [window["partitions"] for window in windows]
    for modifier in query["modifiers"]:
        if modifier["type"] not in {"ORDER_MODIFIER", "DISTINCT_MODIFIER"}:
            return False
        if targets := modifier.get("distinct_on_targets"):
            partitions.append([explicit(one, query["select_list"]) for one in targets])
    return all(name in map(_name, keys) for keys in partitions)


def _conditions_for_a_row(query: tree.Node) -> Iterator[tree.Node | None]:
    """Yields the conditions that some input must meet for a query to return a row."""
    if query["type"] != "SELECT_NODE":
        return
    if query["group_sets"]:
        has_total = not all(query["group_sets"])
    else:
        aggregates = Catalog.of_engine().aggregates | AGGREGATE_MACROS
        has_total = bool(query["having"]) or tree.calls(_own_parts(query), aggregates)
    if has_total:
        return
    yield query["where_clause"]
    tables = [query["from_table"]]
    for table in tables:
        if table.get("join_type") == "INNER" and table["ref_type"] in {"REGULAR", "CROSS"}:
            yield table["condition"]
            tables += [table["left"], table["right"]]
