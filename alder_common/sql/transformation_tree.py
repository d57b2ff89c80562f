"""Checks the syntax tree of a transformation, and adds the helper columns needed to run it.

A transformation is a SELECT, or a UNION ALL of SELECTs. Each SELECT may have expressions over
single rows of ``_input``, and ``unnest`` in the select list or in FROM. The result must not depend
on which records are in the same batch (invariant I1). So aggregates, window functions, DISTINCT,
ORDER BY, LIMIT and joins of records are rejected, with an error that names the construct.

The added columns number the records and sort the documents of each record.
"""

import itertools
from collections.abc import Iterator
from functools import cache
from typing import Final

from alder.common_errors import forbidden, over_limit
from alder.errors import AlderError, Reason
from alder.sql import duckdb_engine
from alder.sql.refused_functions import is_refused
from alder_common.syntax import nodes, tree
from alder_common.syntax.nodes import Expression, Node, Query, Select, TableRef

INPUT: Final = "_input"
LISTS_MAX: Final = 8
"""The most lists that one SELECT may ``unnest`` in its FROM."""
ROW: Final = "__row"
BRANCH: Final = "__branch"
PLACES: Final = tuple(f"__place{number}" for number in range(LISTS_MAX))
_OWN: Final = frozenset({ROW, BRANCH, *PLACES})
BRANCHES_MAX: Final = 64
"""The most SELECTs in a union."""
_UNNEST: Final = "unnest"
_CLOCKS: Final = frozenset(
    {"current_timestamp", "current_date", "current_time", "localtimestamp", "localtime"}
)
_IMPURE: Final = frozenset({"age", "version", "error"})
_MACROS: Final = frozenset(
    {"array_append", "date_add", "list_append", "list_prepend", "split_part"}
)
_GROUPS_ROWS: Final = "it groups, orders, limits or samples rows, or has DISTINCT"


def check_branches(query: Query) -> Iterator[Select]:
    """Validates a transformation and returns its SELECTs: one, or each branch of a UNION ALL.

    Raises AlderError for everything that is not allowed in a transformation.
    """
    if query.ctes:
        raise unsupported("it has a WITH clause")
    if query.has_modifiers:
        raise unsupported(_GROUPS_ROWS)
    if isinstance(query, nodes.SetOperation):
        if query.kind != "UNION" or not query.keeps_duplicates:
            raise unsupported("it has a set operation other than UNION ALL")
        for branch in query.inputs:
            yield from check_branches(branch)
        return
    if not isinstance(query, Select):
        raise unsupported("it is not a plain SELECT")
    if query.groups or query.group_sets or query.having or query.qualify or query.sample:
        raise unsupported(_GROUPS_ROWS)
    _check_tables(query)
    for clause in filter(None, [*query.items, query.where, query.source]):
        for part in tree.walk(clause):
            _check_expression(part)
    yield query


def _check_tables(select: Select) -> None:
    """Raises AlderError unless the FROM clause has the input, and then only ``unnest`` calls."""
    source, *lists = _flatten_joins(select.source)
    for table in lists:
        if not isinstance(table, nodes.TableFunction) or tree.function_name(table.call) != _UNNEST:
            raise unsupported(f"it joins something other than unnest(...) to {INPUT}")
        if not table.alias or table.sample:
            raise unsupported(
                "an unnest in its FROM has no alias; write unnest(...) AS name(column)"
            )
        for name in table.column_aliases:
            if name.lower() in _OWN:
                raise _impure(name)
    if len(lists) > LISTS_MAX:
        raise over_limit(f"a transformation may unnest at most {LISTS_MAX} lists in one FROM")
    if not isinstance(source, nodes.BaseTable) or source.qualifier or source.name != INPUT:
        raise unsupported(f"it reads something other than {INPUT}")
    if source.alias or source.sample or source.column_aliases:
        raise unsupported(f"{INPUT} has an alias, a sample or an AT clause")


def _flatten_joins(table: TableRef) -> list[TableRef]:
    """Returns the tables of a FROM clause from left to right."""
    match table:
        case nodes.Join(left, right, "INNER", "CROSS") | nodes.Join(
            left, right, "INNER" | "LEFT", "REGULAR", using=()
        ):
            return [*_flatten_joins(left), *_flatten_joins(right)]
        case nodes.Join():
            raise unsupported("it has a join other than a comma, JOIN or LEFT JOIN ... ON")
    return [table]


def has_unnest(branch: Select) -> bool:
    """True if a SELECT can return several rows for one row of its input."""
    return count_lists(branch) > 0 or any(tree.calls(item, {_UNNEST}) for item in branch.items)


def count_lists(branch: Select) -> int:
    """Counts the ``unnest`` calls in the FROM clause of a validated SELECT."""
    return len(_flatten_joins(branch.source)) - 1


def add_order_columns(query: Query, lists_max: int) -> Query:
    """Returns the syntax tree with extra output columns that define the order of the documents.

    The columns are the record's index, the number of the SELECT within a union, and the element's
    position in each unnested list.
    """
    numbers = itertools.count()

    def extend_branch(branch: Select) -> Select:
        ordinals = [
            tree.column(table.alias, (*table.column_aliases[1:], "ordinality")[0])
            for table in _flatten_joins(branch.source)[1:]
        ]
        ordinals += [tree.integer(0)] * (lists_max - len(ordinals))
        own = [tree.column(ROW), tree.named(tree.integer(next(numbers)), BRANCH)]
        own += map(tree.named, ordinals, PLACES, strict=False)
        source = tree.replace_outermost(
            branch.source, nodes.TableFunction, lambda table: table.replace(with_ordinality=True)
        )
        return branch.replace(items=[*branch.items, *own], source=source)

    return tree.replace_outermost(query, Select, extend_branch)


def cut_at_nul(node: Node) -> Node:
    """Ends the strings and names of one node at their first NUL character.

    A new transformation can't contain a NUL. In a stored one, the text after it has no effect on
    the documents, and replays must make the same documents.
    """

    def cut_texts(*texts: str) -> tuple[str, ...]:
        return tuple(text.partition("\0")[0] for text in texts)

    match node:
        case nodes.Constant():
            node = node.replace(text=cut_texts(node.text)[0])
        case nodes.ColumnRef():
            node = node.replace(names=cut_texts(*node.names))
        case nodes.Function():
            node = node.replace(labels=cut_texts(*node.labels))
        case nodes.TypeName():
            node = node.replace(name=cut_texts(node.name)[0])
        case nodes.Collate():
            node = node.replace(collation=cut_texts(node.collation)[0])
        case TableRef():
            node = node.replace(column_aliases=cut_texts(*node.column_aliases))
    if isinstance(node, Expression | TableRef):
        return node.replace(alias=cut_texts(node.alias)[0])
    return node


def _check_expression(part: Node) -> None:
    match part:
        case nodes.Subquery():
            raise unsupported("it has a subquery")
        case nodes.Window():
            raise unsupported("it has a window function")
        case nodes.Star():
            raise unsupported("it has a *; list the fields that the document should have")
        case nodes.Parameter():
            raise unsupported("it has a parameter")
        case nodes.Function(name) if part.qualifier or part.export_state:
            raise forbidden(f"call {name} by its plain name, without a schema or EXPORT_STATE")
        case nodes.Function(name) if name != _UNNEST and name not in _functions():
            raise _impure(name)
        case nodes.ColumnRef([*_, name]) if name.lower() in _CLOCKS | _OWN:
            raise _impure(name)


@cache
def _functions() -> frozenset[str]:
    """Names of the scalar functions whose result depends only on their arguments."""
    with duckdb_engine.connect() as connection:
        rows = connection.execute(
            "SELECT lower(function_name) FROM duckdb_functions() WHERE function_type = 'scalar' "
            "GROUP BY ALL HAVING bool_or(stability = 'CONSISTENT') "
            "AND NOT bool_or(stability = 'VOLATILE')"
        ).fetchall()
    names = {name for (name,) in rows if not is_refused(name)}
    return frozenset(names - _IMPURE | _MACROS)


def unsupported(why: str) -> AlderError:
    return AlderError(
        Reason.UNSUPPORTED,
        f"a transformation is one SELECT of expressions FROM {INPUT}, optionally with unnest and "
        f"WHERE, or a UNION ALL of such SELECTs; {why}",
    )


def _impure(name: str) -> AlderError:
    return forbidden(
        f"{name} is not available to a transformation, which may call scalar functions whose "
        "result depends on their arguments alone"
    )
