"""Finds the collections and views that a statement reads: the names in FROM that are not CTEs."""

from collections.abc import Callable, Iterable, Mapping
from dataclasses import replace
from functools import partial

from aggregator.statement.names import did_you_mean, nearest_of
from aggregator.statement.table_name import AsOf, TableName
from alder.catalog.model import PRIVATE, Collection
from alder.common_errors import unsupported
from alder.errors import AlderError, Reason
from alder_common.rpc.caller import IDENTITY
from alder_common.syntax import tree
from alder_common.syntax.nodes import BaseTable, Node, Query, RecursiveUnion, TableRef


def tables(query: Query) -> list[str]:
    """The distinct table names in a query's FROM clauses, without CTEs, in order of appearance."""
    return list(dict.fromkeys(table.name for table in nodes(query)))


def nodes(query: Query) -> list[BaseTable]:
    """The nodes that read a collection or view."""
    found: list[BaseTable] = []

    def keep(table: BaseTable) -> TableRef:
        found.append(table)
        return table

    map_tables(query, keep)
    return found


def collections_of(
    names: Iterable[str], catalog: Mapping[str, Collection]
) -> dict[str, Collection]:
    """Maps each name, an encoded :class:`TableName`, to its collection.

    An exact match is preferred; otherwise a name that differs only in case is used, if there is
    just one. Raises AlderError: UNKNOWN_COLLECTION, or UNSUPPORTED if the name of a collection has
    a version.
    """
    return {name: _collection_of(TableName.decode(name), catalog) for name in names}


def unknown_collection(name: str, catalog: Iterable[str]) -> AlderError:
    """The error for an unknown collection. It suggests only names that the caller may see."""
    visible = (known for known in catalog if PRIVATE not in known and IDENTITY.get().sees(known))
    hint = did_you_mean(nearest_of(name, visible))
    return AlderError(Reason.UNKNOWN_COLLECTION, f"there is no collection {name!r}{hint}")


def map_tables(query: Query, change: Callable[[BaseTable], TableRef]) -> Query:
    """Applies ``change`` to each table in a FROM clause that is not a CTE."""

    def visit(node: Node, ctes: frozenset[str]) -> Node:
        if isinstance(node, BaseTable):
            return node if not node.qualifier and _is_cte(node.name, ctes) else change(node)
        entries: dict[int, Node] = {}
        for cte in node.ctes if isinstance(node, Query) else ():
            _check_cte_name(cte.name)
            entries[id(cte)] = tree.map_children(cte, partial(visit, ctes=ctes))
            ctes |= {cte.name.lower()}

        def visit_child(child: Node) -> Node:
            if isinstance(node, RecursiveUnion) and child is node.step:
                return visit(child, ctes | {node.name.lower()})
            return entries.get(id(child)) or visit(child, ctes)

        return tree.map_children(node, visit_child)

    return tree.replace_outermost(query, Query, partial(visit, ctes=frozenset()))


def read_at(query: Query, as_of: AsOf) -> Query:
    """Adds the given AS OF to each table of the query that has no AS OF yet."""

    def at(table: BaseTable) -> TableRef:
        name = TableName.decode(table.name)
        return table if name.as_of else table.replace(name=replace(name, as_of=as_of).encode())

    return map_tables(query, at)


def _check_cte_name(name: str) -> None:
    if name.lower().isascii() and not name.isascii():
        # DuckDB folds case only for ASCII, so it would look up one of its own tables instead.
        raise unsupported(f"the CTE name {name} is not supported; use only ASCII characters")


def _collection_of(table: TableName, catalog: Mapping[str, Collection]) -> Collection:
    found = catalog.get(table.name)
    if found is None:
        lower = table.name.lower()
        alike = [entry for known, entry in catalog.items() if known.lower() == lower]
        if len(alike) != 1:
            raise unknown_collection(table.name, catalog)
        found = alike[0]
    if table.version is not None:
        raise unsupported(
            f"{found.name} is a collection, and only views have versions; write {found.name} AS "
            "OF POSITION '...' to read an earlier state"
        )
    return found


def _is_cte(written: str, ctes: frozenset[str]) -> bool:
    """True if the name is a CTE. Raises AlderError(UNSUPPORTED) if it has a version or AS OF."""
    if written.lower() in ctes:
        return True
    name = TableName.decode(written)
    if name.name != written and name.name.lower() in ctes:
        raise unsupported(
            f"{name.name} is a CTE, so it can't have a version or an AS OF; write AS OF after the "
            "tables inside the CTE, or at the end of the statement"
        )
    return False
