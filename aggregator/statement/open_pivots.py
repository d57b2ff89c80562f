"""PIVOT statements that do not list the values that become columns ("open" pivots).

DuckDB's parser would turn such a PIVOT into two statements, one of which creates a type. So
``ON type`` is first rewritten to ``ON (type) IN ('…')`` with a placeholder for the values. Before
the statement is planned, a query at the same cut finds the values of each PIVOT. Inner PIVOTs come
first, because a PIVOT may read the result of another PIVOT. As in DuckDB, values are compared and
sorted as strings, and NULL does not become a column.

``IN (SELECT …)`` becomes ``IN ('…', (SELECT …))``. The subquery stays in the tree, so its
privileges are checked and its views are expanded like those of any other.
"""

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from itertools import pairwise
from typing import Final

from aggregator.statement import tables_read, templates
from alder.common_errors import over_limit, unsupported
from alder.sql.tokens import Kind, Token, tokens
from alder_common.syntax import tree
from alder_common.syntax.nodes import (
    BaseTable,
    Cte,
    DerivedTable,
    Expression,
    Node,
    Pivot,
    PivotEntry,
    Query,
    RecursiveUnion,
    Select,
    Star,
    Subquery,
    TableRef,
)

VALUES_MAX: Final = 1_000
PLACEHOLDER: Final = "\ue000 values of a PIVOT"
NOTHING: Final = "\ue000 no value"
NO_COLUMNS: Final = (
    "a PIVOT has no columns, because it found no values and has nothing to group by; list the "
    "values with ON … IN (…), or add a column to group by"
)
_MAY_NEED_REWRITE: Final = re.compile(r"\bPIVOT(_WIDER)?\b", re.IGNORECASE)
_PIVOT: Final = frozenset({"PIVOT", "PIVOT_WIDER"})
_AFTER_ON: Final = frozenset(
    {"USING", "GROUP", "ORDER", "LIMIT", "OFFSET", "UNION", "EXCEPT", "INTERSECT"}
)
_IN_SUBQUERY: Final = re.compile(r"IN (\( )+(SELECT |WITH |FROM |TABLE |VALUES \()")
_IN_ORDER: Final = (
    "(SELECT * EXCLUDE (__position) FROM "
    "(SELECT COLUMNS(*)::VARCHAR, row_number() OVER () AS __position FROM source) "
    f"GROUP BY ALL ORDER BY min(__position) LIMIT {VALUES_MAX + 1})"
)
_UNORDERED: Final = f"(SELECT COLUMNS(*)::VARCHAR FROM source GROUP BY ALL LIMIT {VALUES_MAX + 1})"
_OPENING: Final = frozenset({"(", "[", "{"})
_CLOSING: Final = frozenset({")", "]", "}"})


@dataclass(frozen=True, slots=True)
class OpenPivot:
    """A PIVOT whose values are not known yet. ``values_query`` is the query that fetches them.

    ``is_ordered``: the user's subquery has chosen the order of the values.
    """

    node: Pivot
    place: int
    values_query: Select
    is_ordered: bool


def with_placeholders(sql: str) -> str:
    """Adds an IN list with a placeholder to every PIVOT statement that has no IN list."""
    if _MAY_NEED_REWRITE.search(sql) is None:
        return sql
    made, done = [], 0
    for offset, text in sorted(_insertions(list(tokens(sql)))):
        made += [sql[done:offset], text]
        done = offset
    return "".join([*made, sql[done:]])


def first_open(node: Node) -> OpenPivot | None:
    """Finds the PIVOT whose values must be queried next; None if every PIVOT has its values.

    The query for its values includes the enclosing CTEs. Otherwise the name of a CTE could resolve
    to a collection, which would be read without a privilege check. Raises AlderError(UNSUPPORTED)
    if the PIVOT reads the recursive CTE that contains it.
    """
    ctes = node.ctes if isinstance(node, Query) else ()
    for number, cte in enumerate(ctes):
        if found := first_open(cte.query):
            return _after(ctes[:number], found)
    for child in tree.children(node):
        if not isinstance(child, Cte) and (found := first_open(child)):
            if isinstance(node, RecursiveUnion) and child is node.step:
                _check_not_recursive(found, node.name)
            return _after(ctes, found)
    if isinstance(node, Pivot):
        for place, column in enumerate(node.columns):
            if any(tree.string_value(entry.expression) == PLACEHOLDER for entry in column.entries):
                return _open_pivot(node, place)
    return None


def with_values(query: Query, pivot: OpenPivot, values: Sequence[str | None]) -> Query:
    """Fills in the values of a PIVOT. Raises AlderError(LIMIT) if there are too many."""
    found = list(dict.fromkeys(value for value in values if value is not None))
    if not pivot.is_ordered:
        found.sort(key=str.encode)
    if len(values) > VALUES_MAX:
        raise over_limit(
            f"PIVOT would create more than {VALUES_MAX} columns; list the values with ON … IN (…)"
        )
    columns = list(pivot.node.columns)
    [expression] = columns[pivot.place].expressions
    columns[pivot.place] = columns[pivot.place].replace(
        expressions=(tree.cast(expression, "VARCHAR"),),
        entries=tuple(PivotEntry(_literal(value)) for value in found or [NOTHING]),
    )
    filled = pivot.node.replace(columns=tuple(columns))
    closed = filled if found else _without_values(filled)
    return tree.replace_all(query, Pivot, lambda node: closed if node is pivot.node else node)


def _literal(value: str) -> Expression:
    """A value for the IN list. The cast distinguishes a stored string from the placeholder."""
    constant = tree.string(value)
    return tree.cast(constant, "VARCHAR") if value == PLACEHOLDER else constant


def _without_values(pivot: Pivot) -> TableRef:
    """Rewrites a PIVOT that has no values to a subquery that returns only its group columns.

    DuckDB's PIVOT needs at least one value, so it gets a dummy value whose columns are then
    removed.
    """
    is_dummy = tree.function("contains", tree.column("name"), tree.string(NOTHING))
    is_group = tree.operation("NOT", is_dummy)
    groups = tree.function("list_filter", Star(), tree.lambda_of("name", is_group))
    query = Select(
        [Star(is_columns=True, choice=groups)], pivot.replace(alias="", column_aliases=())
    )
    return DerivedTable(query, alias=pivot.alias, column_aliases=pivot.column_aliases)


def _after(ctes: tuple[Cte, ...], pivot: OpenPivot) -> OpenPivot:
    """Adds an enclosing WITH clause to the query that fetches the values of a PIVOT."""
    if not ctes:
        return pivot
    query = pivot.values_query
    if query.ctes:
        query = Select([Star()], DerivedTable(query))
    return replace(pivot, values_query=query.replace(ctes=ctes))


def _check_not_recursive(pivot: OpenPivot, cte: str) -> None:
    if cte.lower() in map(str.lower, tables_read.tables(pivot.values_query)):
        raise unsupported(
            f"a PIVOT that queries its values can't read the recursive CTE {cte} from within that "
            "CTE; list the values with ON … IN (…)"
        )


def _open_pivot(pivot: Pivot, place: int) -> OpenPivot:
    column = pivot.columns[place]
    if len(column.expressions) != 1:
        raise unsupported("a PIVOT on several expressions needs a list of literals after IN")
    listed = column.entries[-1].expression
    if not isinstance(listed, Subquery):
        item = tree.named(tree.cast(column.expressions[0], "VARCHAR"), "value")
        query = tree.select([item], pivot.source, groups=tree.positions(1))
        return OpenPivot(pivot, place, query.replace(limit=tree.limit(VALUES_MAX + 1)), False)
    is_ordered, source = bool(listed.query.orders), DerivedTable(listed.query)
    template = templates.parse(_IN_ORDER if is_ordered else _UNORDERED)
    query = tree.find_all(Select, tree.replace_outermost(template, BaseTable, lambda _: source))[0]
    return OpenPivot(pivot, place, query, is_ordered)


def _insertions(words: Sequence[Token]) -> Iterator[tuple[int, str]]:
    """Yields the texts that add the placeholders to a statement, with their offsets."""
    for place, token in enumerate(words):
        if token.word in _PIVOT and _begins_statement(words, place):
            yield from _pivot_insertions(words, place + 1)


def _begins_statement(words: Sequence[Token], place: int) -> bool:
    """True for a PIVOT statement; False for a PIVOT clause that follows a table in FROM."""
    before = words[place - 1] if place else None
    if before is not None and not (before.kind is Kind.SIGN and before.text in "()"):
        return False
    if place + 1 < len(words) and words[place + 1].text == "(":
        inner, _ = _level(words, place + 2)
        return all(words[one].word != "FOR" for one in inner)
    return True


def _level(words: Sequence[Token], begin: int) -> tuple[list[int], int]:
    """Scans tokens from ``begin`` to the end of the enclosing brackets or of the statement.

    Returns the indexes of the tokens that are not inside further brackets, and the index at which
    the scan ended.
    """
    found: list[int] = []
    depth = 0
    for place in range(begin, len(words)):
        sign = words[place].text if words[place].kind is Kind.SIGN else ""
        if depth == 0 and (sign == ";" or sign in _CLOSING):
            return found, place
        if depth == 0:
            found.append(place)
        depth += (sign in _OPENING) - (sign in _CLOSING)
    return found, len(words)


def _pivot_insertions(words: Sequence[Token], place: int) -> list[tuple[int, str]]:
    level, end = _level(words, place)
    on = next((one for one in level if words[one].word == "ON"), None)
    if on is None:
        return []
    listed = [one for one in level if one > on]
    end = next((one for one in listed if words[one].word in _AFTER_ON), end)
    commas = [one for one in listed if one < end and words[one].text == ","]
    found = []
    for begin, after in pairwise([on, *commas, end]):
        item = [one for one in listed if begin < one < after]
        if item and all(words[one].word != "IN" for one in item):
            found.append((words[begin + 1].begin, "("))
            found.append((words[after - 1].end, f") IN ('{PLACEHOLDER}')"))
        elif item and _IN_SUBQUERY.match(
            " ".join(one.word or one.text for one in words[item[-1] - 1 : after])
        ):
            found.append((words[item[-1]].end, f"'{PLACEHOLDER}', ("))
            found.append((words[after - 1].end, ")"))
    return found
