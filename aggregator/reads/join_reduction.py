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
from collections.abc import Iterable, Iterator, Mapping, Sequence, Set
from dataclasses import dataclass
from typing import Final

from aggregator.functions.allowed import AGGREGATE_MACROS
from aggregator.reads import pushdown
from aggregator.statement import barriers
from aggregator.statement.aliases import resolve_term
from aggregator.statement.barriers import Barrier
from aggregator.statement.scope import Bindings
from aggregator.statement.security import Catalog, is_scan
from alder_common.syntax import tree
from alder_common.syntax.nodes import (
    BaseTable,
    Comparison,
    Cte,
    DerivedTable,
    Expression,
    Join,
    Node,
    NoTable,
    Or,
    Query,
    Select,
    SetOperation,
    Subquery,
    TableRef,
    Window,
)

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


def reductions(query: Query, bindings: Bindings) -> tuple[Reduction, ...]:
    """Finds all possible semi-join reductions in a statement whose names are resolved.

    A table that the statement reads more than once is never reduced. Rows that a security barrier
    may hide never reduce a table outside it: whether a reader's condition on that table fails on
    some row would reveal whether a hidden row has its key.
    """
    nodes = tree.walk(query)
    finder = _Finder(nodes, bindings)
    places = Counter(node.name for node in nodes if isinstance(node, BaseTable))
    sources: dict[_Stored, set[_Stored]] = defaultdict(set)
    for node in nodes:
        for target, source in finder.of_node(node):
            kind = finder.type_of(target)
            if places[target[0]] == 1 and kind == finder.type_of(source) and kind in _COMPARABLE:
                sources[target].add(source)
    hiding = [
        tables_in(node)
        for node in nodes
        if isinstance(node, Barrier) and not _hides_on_leaves(node.query, bindings)
    ]
    return tuple(
        Reduction(*target, *source)
        for target in sorted(sources)
        for source in sorted(_reachable(target, sources))
        if source[0] != target[0]
        and all(target[0] in tables for tables in hiding if source[0] in tables)
    )


def tables_in(query: Query) -> set[str]:
    """The names of the tables that a query reads."""
    return {node.name for node in tree.walk(query) if isinstance(node, BaseTable)}


def _reachable(start: _Stored, sources: Mapping[_Stored, Set[_Stored]]) -> set[_Stored]:
    found, waiting = set[_Stored](), [start]
    while waiting:
        new = sources.get(waiting.pop(), frozenset()) - found
        found |= new
        waiting += new
    return found


def _hides_on_leaves(query: Query, bindings: Bindings) -> bool:
    """True if the query of a barrier shows all rows that pass its pushed-down conditions."""
    reference = pushdown.lone_reference(query, bindings)
    if not (reference and isinstance(query, Select)) or query.has_modifiers or not is_scan(query):
        return False
    return all(pushdown.only_alias(one, {reference.alias}) for one in tree.conjuncts(query.where))


class _Finder:
    """Finds the direct semi-join reductions of one statement, as pairs of target and source."""

    def __init__(self, nodes: list[Node], bindings: Bindings) -> None:
        self._bindings = bindings
        self._tables = {one.alias: one.table for one in bindings.references}
        self._outputs: dict[_Name, tuple[Query, int]] = {}
        """For each column of a subquery or CTE, its query and its position in the select list."""
        ctes = {node.name: node.query for node in nodes if isinstance(node, Cte)}
        for node in nodes:
            if isinstance(node, DerivedTable):
                self._add_outputs(node, node.query)
            elif isinstance(node, BaseTable) and node.name in ctes:
                self._add_outputs(node, ctes[node.name])

    def _add_outputs(self, table: TableRef, query: Query) -> None:
        items = _items(query.inputs[0] if isinstance(query, SetOperation) else query)
        for position, name in enumerate(table.column_aliases or [item.alias for item in items]):
            self._outputs[table.alias, name] = query, position

    def type_of(self, column: _Stored | None) -> str:
        """The SQL type of a stored column; "" for None."""
        field = column and self._bindings.field_of(column[1])
        return field.sql_type if field else ""

    def of_node(self, node: Node) -> Iterator[tuple[_Stored, _Stored]]:
        """Yields the reductions that follow from the WHERE of a SELECT, or the ON of a join."""
        if isinstance(node, Select) and node.sample is None:
            condition, tables = node.where, [node.source]
        elif isinstance(node, Join) and node.form == "REGULAR":
            condition, tables = node.condition, _sides(node, _NEED_PARTNERS.get(node.kind, ()))
        else:
            return
        for name, source in self._find_required(condition):
            for table in tables:
                yield from ((target, source) for target in self._targets(name, table))
        for term in tree.conjuncts(condition):
            if isinstance(term, Subquery) and (outer := self._origin(_tested_by_in(term))):
                yield from ((target, outer) for target in self._inputs(term.query, 0))

    def _find_required(self, condition: Expression | None) -> set[tuple[_Name, _Stored]]:
        """Pairs of a column and a stored column that has its value whenever a condition is true."""
        found: set[tuple[_Name, _Stored]] = set()
        for term in tree.conjuncts(condition):
            pairs = []
            match term:
                case Comparison("=", left, right):
                    pairs = [(left, right), (right, left)]
                case Or(operands):
                    found |= set.intersection(*map(self._find_required, operands))
                case Subquery("EXISTS" | "ANY", query):
                    pairs = [(value, _items(query)[0])] if (value := _tested_by_in(term)) else []
                    for inner in _conditions_for_a_row(query):
                        found |= self._find_required(inner)
            for column, other in pairs:
                if (name := _name(column)) and (source := self._origin(other)):
                    found.add((name, source))
        return found

    def _origin(self, value: Expression | None) -> _Stored | None:
        """The stored column that has all non-NULL values of an expression, if there is one."""
        name = _name(value)
        if name and name[0] in self._tables:
            return self._tables[name[0]], name[1]
        if isinstance(value, Subquery) and value.kind == "SCALAR":
            query, position = value.query, 0
        elif name in self._outputs:
            query, position = self._outputs[name]
        else:
            return None
        return self._origin(items[position]) if (items := _items(query)) else None

    def _targets(self, name: _Name, table: TableRef) -> list[_Stored]:
        """The stored columns by which a FROM clause can be narrowed to some values of ``name``.

        Skipping the stored rows with other values leaves the clause's rows with these values as
        they are. An outer join may return more rows in which the column is NULL.
        """
        if table.sample is not None:
            return []
        if isinstance(table, Join):
            sides = _sides(table, _ROW_BY_ROW.get(table.form, ()))
            return [stored for side in sides for stored in self._targets(name, side)]
        if table.alias != name[0]:
            return []
        if name[0] in self._tables:
            return [(self._tables[name[0]], name[1])]
        is_subquery = isinstance(table, DerivedTable) and name in self._outputs
        return self._inputs(*self._outputs[name]) if is_subquery else []

    def _inputs(self, query: Query, position: int) -> list[_Stored]:
        """Like :meth:`_targets`, for the column of a query at a position."""
        query = barriers.look_inside(query)
        if isinstance(query, Select):
            name = _name(query.items[position])
            return (
                self._targets(name, query.source)
                if name and _is_partitioned_by(query, name)
                else []
            )
        if not isinstance(query, SetOperation) or query.has_modifiers:
            return []
        # Inputs of different types are cast, and are then compared in another way.
        if len({self.type_of(self._origin(_items(part)[position])) for part in query.inputs}) > 1:
            return []
        return [stored for part in query.inputs for stored in self._inputs(part, position)]


def _sides(join: Join, names: Iterable[str]) -> list[TableRef]:
    return [join.left if name == "left" else join.right for name in names]


def _name(node: Expression | None) -> _Name:
    """The alias and name of a column reference; () for any other node."""
    names = tree.names_of(node)
    return names if len(names) == 2 else ()


def _items(query: Query) -> Sequence[Expression]:
    """The select list of a query; empty unless it is a SELECT."""
    query = barriers.look_inside(query)
    return query.items if isinstance(query, Select) else ()


def _tested_by_in(term: Expression) -> Expression | None:
    """The value in ``value IN (SELECT column ...)``; None for any other condition."""
    is_in = isinstance(term, Subquery) and term.operator == "=" and len(_items(term.query)) == 1
    return term.operand if isinstance(term, Subquery) and is_in else None


def _own_parts(query: Select) -> Select:
    """The parts of a SELECT that are computed from its filtered rows."""
    return query.replace(source=NoTable(), where=None, ctes=())


def _is_partitioned_by(query: Select, name: _Name) -> bool:
    """True if a SELECT's rows for one value of a column depend only on the input with that value.

    A SELECT with GROUP BY can select a column only if it is a key.
    """
    if query.sample or query.has_grouping_sets or query.limit:
        return False
    windows = tree.find_all(Window, _own_parts(query))
    partitions = list[Sequence[Expression | None]](window.partitions for window in windows)
    if query.distinct:
        partitions.append([resolve_term(target, query.items) for target in query.distinct])
    return all(name in map(_name, keys) for keys in partitions)


def _conditions_for_a_row(query: Query) -> Iterator[Expression | None]:
    """Yields the conditions that some input must meet for a query to return a row."""
    query = barriers.look_inside(query)
    if not isinstance(query, Select):
        return
    if query.group_sets:
        has_total = not all(query.group_sets)
    else:
        aggregates = Catalog.of_engine().aggregates | AGGREGATE_MACROS
        has_total = bool(query.having) or tree.calls(_own_parts(query), aggregates)
    if has_total:
        return
    yield query.where
    tables = [query.source]
    for table in tables:
        if isinstance(table, Join) and table.kind == "INNER" and table.form in {"REGULAR", "CROSS"}:
            yield table.condition
            tables += [table.left, table.right]
