"""Leads from the text of a statement to its shape: parses and checks it, and expands its views.

A text is parsed once for all values of its shape. Views and the calls that read the user's name and
claims are replaced once for each shape too, so all values and all users share these results.
"""

from collections.abc import Callable, Hashable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from itertools import chain, count, islice
from typing import Final, cast

from msgspec import Struct, structs

from aggregator.functions.allowed import SEARCH
from aggregator.planning.planning_threads import PlanningThreads
from aggregator.planning.prepared import PreparedStatements
from aggregator.planning.shapes import Argument, Shape, build_shape
from aggregator.planning.similar_statements import SimilarStatements
from aggregator.postgres.syntax import in_postgres_dialect, with_extensions
from aggregator.statement import (
    dialect,
    exact_claims,
    memberships,
    open_pivots,
    parameters,
    published,
    reader_values,
    tables_read,
    views,
)
from aggregator.statement.open_pivots import OpenPivot
from aggregator.statement.placeholders import describe_value
from alder.auth.model import Identity
from alder.catalog.definitions import Version
from alder_common.lru import LruCache
from alder_common.sql.postgres_dialect import without_prefix
from alder_common.syntax import tree
from alder_common.syntax.nodes import Expression, Function, Node, Parameter, Pivot, Query
from alder_common.syntax.parsing import Statement
from alder_common.syntax.printing import to_sql
from alder_common.telemetry.metrics import Cache

_STATEMENTS_MAX: Final = 256
_ENTRY_BYTES: Final = 32 << 10
"""A statement counts as one more cache entry for each such part of its shape."""
_ELEMENTS_MAX: Final = 1_000
"""The values of a shared plan are checked and filled in on the event loop."""


class ParsedStatement(Struct, frozen=True):
    """A parsed and checked statement, as a ``shape`` and its ``values``, and the tables it reads.

    ``accelerated``: the statement reads a view whose partials leaves cache. ``open_pivot``: a PIVOT
    whose values must be queried first. ``barriers``: the views that are security barriers for the
    user who runs the statement. ``reader``: that user's value for each of the statement's
    ``reader_uses``. ``other_parameters``: the ``parameters`` that remain in the shape.
    ``searched_parameters``: those of them in which a value is sought, as in ``x = ANY($1)``.
    """

    sql: str
    parameters: frozenset[str]
    shape: Shape
    values: tuple[Expression, ...]
    tables: tuple[str, ...]
    open_pivot: OpenPivot | None
    reader_uses: tuple[reader_values.Use, ...]
    other_parameters: tuple[str, ...]
    searched_parameters: tuple[str, ...]
    calls_search: bool
    accelerated: bool = False
    barriers: frozenset[str] = frozenset()
    reader: tuple[tuple[reader_values.Use, reader_values.Value], ...] = ()

    @property
    def statement(self) -> Statement:
        """The tree with its values. It is built each time, because a cached plan needs no tree."""
        return Statement(self.sql, self.shape.fill(self.values), self.parameters)

    @property
    def key(self) -> Hashable:
        """Equal for statements with the same meaning, which their SQL text does not show."""
        return self.shape.key, self.values, self.accelerated, self.barriers, self.reader

    @property
    def weight(self) -> int:
        """The number of cache entries that the statement counts as."""
        return 1 + max(self.shape.size, len(self.sql)) // _ENTRY_BYTES


class StatementCache:
    """Parses statements, with caching. Use it on one event loop only."""

    def __init__(self, threads: PlanningThreads) -> None:
        self.threads: Final = threads
        self.prepared: Final = PreparedStatements()
        self._statements: LruCache[str, ParsedStatement] = LruCache(
            _STATEMENTS_MAX, Cache.STATEMENTS
        )
        self._similar: SimilarStatements[ParsedStatement] = SimilarStatements(_STATEMENTS_MAX)

    def known(self, sql: str) -> ParsedStatement | None:
        """The statement if its text is cached, or can be made from a similar one."""
        return self._statements.peek(sql) or self._from_similar(sql)

    async def statement(self, sql: str) -> ParsedStatement:
        """Parses and checks a statement.

        Raises AlderError: SYNTAX, UNSUPPORTED, LIMIT, FORBIDDEN.
        """
        if known := self._statements.get(sql) or self._from_similar(sql):
            return known
        statement, parsed = await self.threads.run(lambda: self._parse(sql))
        self._statements.put(sql, parsed, parsed.weight)
        if parsed.open_pivot is None:
            self._similar.add(sql, statement, parsed.values, parsed)
        return parsed

    async def expand_views(self, parsed: ParsedStatement, pinned: views.Views) -> ParsedStatement:
        """Returns the statement with each view name replaced by the pinned version of that view.

        Raises AlderError: LIMIT, and the errors of :meth:`statement`.
        """
        if not pinned:
            return parsed
        key = frozenset(pinned.items())
        if (expanded := self._rewritten(parsed, key)) is None:
            texts = [text for view in pinned.values() for text in view.texts]
            selects = {sql: await self.statement(sql) for sql in texts}

            def expand(statement: Statement) -> Statement:
                trees = {sql: select.statement.node for sql, select in selects.items()}
                return views.expand_views(statement, pinned, trees)

            expanded = await self._build(parsed, key, partial(_rewrite_shape, parsed, expand))
        accelerated = any(view.accelerate for view in pinned.values())
        barriers = frozenset([view.name for view in pinned.values() if view.barrier])
        return await self._apply(expanded, parsed, parsed.values, accelerated, barriers)

    async def for_reader(self, parsed: ParsedStatement, reader: Identity) -> ParsedStatement:
        """Adds the reader's user name and claims to the values. The views must be expanded."""
        if not parsed.reader_uses:
            return parsed
        own = tuple([(use, reader_values.value_of(use, reader)) for use in parsed.reader_uses])
        strings = [reader_values.strings_of(value) for _, value in own]
        sizes = tuple([None if one is None else len(one) for one in strings])
        texts = {
            Argument(number): tree.string_value(string) or ""
            for number, string in enumerate(chain(*filter(None, strings)), len(parsed.values))
        }
        ambiguous = frozenset(one for one, text in texts.items() if exact_claims.is_ambiguous(text))
        times = frozenset(one for one in ambiguous if exact_claims.looks_like_time(texts[one]))

        def fill(statement: Statement) -> Statement:
            arguments = map(Argument, count(len(parsed.values)))
            values = {
                use: None if size is None else [*islice(arguments, size)]
                for use, size in zip(parsed.reader_uses, sizes, strict=True)
            }
            node = reader_values.fill_reader_values(statement.node, values)
            if ambiguous:
                node = exact_claims.compare_exactly(node, ambiguous, times)
            return replace(statement, node=node)

        key = sizes, ambiguous, times
        filled = self._rewritten(parsed, key) or await self._build(
            parsed, key, partial(_rewrite_shape, parsed, fill)
        )
        arguments = [*parsed.values, *chain(*filter(None, strings))]
        return await self._apply(
            filled, parsed, arguments, parsed.accelerated, parsed.barriers, own
        )

    async def with_elements(
        self, parsed: ParsedStatement, given: Mapping[str, Expression]
    ) -> ParsedStatement:
        """Adds the elements of searched lists to the values, so that equal lengths share a plan."""
        lists = {
            name: elements
            for name in parsed.searched_parameters
            if memberships.is_list(given[name])
            and (elements := tree.arguments(given[name]))
            and len(elements) <= _ELEMENTS_MAX
            and all(map(describe_value, elements))
        }
        if not lists:
            return parsed

        def fill(statement: Statement) -> Statement:
            arguments = map(Argument, count(len(parsed.values)))
            values: dict[str, Expression] = {name: Parameter(name) for name in given}
            for name, elements in lists.items():
                values[name] = tree.function(memberships.LIST, *islice(arguments, len(elements)))
            return replace(statement, node=parameters.fill_parameters(statement.node, values))

        key = tuple([(name, len(elements)) for name, elements in lists.items()])
        filled = self._rewritten(parsed, key) or await self._build(
            parsed, key, partial(_rewrite_shape, parsed, fill)
        )
        arguments = [*parsed.values, *chain(*lists.values())]
        return await self._apply(
            filled, parsed, arguments, parsed.accelerated, parsed.barriers, parsed.reader
        )

    async def attach_bindings(self, parsed: ParsedStatement, version: Version) -> ParsedStatement:
        """Attaches the stored name bindings of a view or saved query to its parsed SELECT.

        The bindings ensure that the names in the SELECT keep their meaning when fields are added
        later.
        """
        key = parsed.key, version
        return self._rewritten(parsed, key) or await self._build(
            parsed, key, lambda: _of_tree(published.attach_bindings(parsed.statement.node, version))
        )

    async def of_tree(self, node: Query) -> ParsedStatement:
        """Builds a ParsedStatement from a syntax tree derived from an already checked statement."""
        return await self.threads.run(lambda: _of_tree(node))

    async def values_query(self, pivot: OpenPivot, parsed: ParsedStatement) -> ParsedStatement:
        """Returns the query that fetches the values for a PIVOT without an IN list."""
        return await self.threads.run(lambda: _of_tree(pivot.values_query, parsed))

    async def with_values(
        self, pivot: OpenPivot, parsed: ParsedStatement, values: Sequence[str | None]
    ) -> ParsedStatement:
        """Fills in the values of a PIVOT without an IN list. Raises AlderError(LIMIT)."""
        fill = partial(open_pivots.with_values, parsed.statement.node, pivot, values)
        return await self.threads.run(lambda: _of_tree(fill(), parsed))

    def _rewritten(self, source: ParsedStatement, key: Hashable) -> ParsedStatement | None:
        found = self.prepared[source.shape.key].get(key, Cache.EXPANDED_STATEMENTS)
        return cast("ParsedStatement | None", found)

    async def _build(
        self, source: ParsedStatement, key: Hashable, build: Callable[[], ParsedStatement]
    ) -> ParsedStatement:
        made = await self.threads.run(build)
        self.prepared[source.shape.key].put(key, made, made.weight)
        return made

    async def _apply(
        self,
        rewritten: ParsedStatement,
        source: ParsedStatement,
        arguments: Sequence[Expression],
        accelerated: bool,
        barriers: frozenset[str],
        reader: tuple[tuple[reader_values.Use, reader_values.Value], ...] = (),
    ) -> ParsedStatement:
        """The statement of one query, from the result of :func:`_rewrite_shape` for its shape."""
        values = [
            arguments[one.number] if isinstance(one, Argument) else one for one in rewritten.values
        ]
        made = structs.replace(
            rewritten,
            sql=source.sql + rewritten.sql,
            parameters=source.parameters,
            values=tuple(values),
            accelerated=accelerated,
            barriers=barriers,
            reader=reader,
        )
        if made.open_pivot is None:
            return made
        # The query for the values of the PIVOT is a part of the tree, and needs the real values.
        return await self.threads.run(lambda: _derive(_parsed_statement(made.statement), made))

    def _parse(self, sql: str) -> tuple[Statement, ParsedStatement]:
        """Parses one SELECT and checks the functions that it calls."""
        statement = dialect.parse_dialect(sql)
        dialect.check_precisions(sql)
        if without_prefix(sql) is None:
            node = with_extensions(statement.node, sql)
        else:
            node = in_postgres_dialect(statement.node)
        nodes = tree.walk(node)
        self.threads.functions.check(nodes)
        return statement, _parsed_statement(replace(statement, node=node), nodes)

    def _from_similar(self, sql: str) -> ParsedStatement | None:
        similar = self._similar.find(sql)
        if similar is None:
            return None
        known, values = similar
        parsed = structs.replace(known, sql=sql, values=values)
        self._statements.put(sql, parsed, parsed.weight)
        return parsed


def _parsed_statement(
    statement: Statement, nodes: Sequence[Node] = (), is_rewritten: bool = False
) -> ParsedStatement:
    """Collects what later steps need to know. ``nodes``: all of the tree's, if they are at hand."""
    query = statement.node
    nodes = nodes or tree.walk(query)
    kinds, (shape, values) = set(map(type, nodes)), build_shape(query, is_rewritten)
    lists = map(memberships.list_of, nodes) if Parameter in kinds else ()
    return ParsedStatement(
        statement.sql,
        statement.parameters,
        shape,
        values,
        tuple(tables_read.tables(query)),
        open_pivots.first_open(query) if Pivot in kinds else None,
        reader_values.uses(nodes) if "current_" in statement.sql.lower() else (),
        tuple(sorted(tree.parameters(shape.node))) if Parameter in kinds else (),
        tuple(sorted({one.name for one in lists if isinstance(one, Parameter)})),
        SEARCH in [node.name for node in nodes if isinstance(node, Function)],
    )


def _rewrite_shape(
    source: ParsedStatement, rewrite: Callable[[Statement], Statement]
) -> ParsedStatement:
    """Rewrites a statement with arguments in place of its values, so that the result has none.

    The ``sql`` of the result is only what the rewrite has appended to the text.
    """
    arguments = [*map(Argument, range(len(source.values)))]
    statement = rewrite(structs.replace(source, values=tuple(arguments)).statement)
    made = _parsed_statement(statement, is_rewritten=True)
    return structs.replace(made, sql=statement.sql.removeprefix(source.sql))


def _of_tree(node: Query, source: ParsedStatement | None = None) -> ParsedStatement:
    """``source``: the statement that was rewritten to this tree."""
    made = _parsed_statement(Statement(to_sql(node), node, tree.parameters(node)))
    return _derive(made, source) if source else made


def _derive(made: ParsedStatement, source: ParsedStatement) -> ParsedStatement:
    """Gives a rewritten statement the properties of its source that its tree does not show."""
    return structs.replace(
        made, accelerated=source.accelerated, barriers=source.barriers, reader=source.reader
    )
