"""Parses and checks statements, expands their views, and caches the results by SQL text."""

from collections.abc import Callable, Hashable, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import Final

from aggregator.planning.planning_threads import PlanningThreads
from aggregator.planning.shapes import Shape, build_shape
from aggregator.planning.similar_statements import SimilarStatements
from aggregator.postgres.syntax import in_postgres_dialect, with_extensions
from aggregator.statement import (
    dialect,
    open_pivots,
    published,
    reader_values,
    security,
    tables_read,
    views,
)
from aggregator.statement.open_pivots import OpenPivot
from alder.auth.model import Identity
from alder.catalog.definitions import Version
from alder_common.lru import LruCache
from alder_common.sql.postgres_dialect import without_prefix
from alder_common.syntax import tree
from alder_common.syntax.nodes import Node, Parameter, Pivot, Query
from alder_common.syntax.parsing import Statement
from alder_common.syntax.printing import to_sql

_STATEMENTS_MAX: Final = 256
_ENTRY_BYTES: Final = 32 << 10
"""A statement counts as one more cache entry for each such part of its shape."""


@dataclass(frozen=True, slots=True)
class ParsedStatement:
    """A parsed and checked statement, with the tables that it reads.

    ``shape``: the statement without its WHERE values, for the plan cache. ``accelerated``: the
    statement reads a view whose partials leaves cache. ``open_pivot``: a PIVOT whose values must be
    queried first. ``barriers``: the views that are security barriers for the user who runs the
    statement. ``reader``: that user's value for each of the statement's ``reader_uses``.
    ``other_parameters``: the parameters that remain in the shape.
    """

    statement: Statement
    shape: Shape
    tables: tuple[str, ...]
    open_pivot: OpenPivot | None
    reader_uses: tuple[reader_values.Use, ...]
    reads_clock: bool
    other_parameters: tuple[str, ...]
    accelerated: bool = False
    barriers: frozenset[str] = frozenset()
    reader: tuple[tuple[reader_values.Use, reader_values.Value], ...] = ()

    @property
    def key(self) -> Hashable:
        """Equal for statements with the same meaning, which their SQL text does not show."""
        return self.shape.key, self.shape.values, self.accelerated, self.barriers, self.reader

    @property
    def weight(self) -> int:
        """The number of cache entries that the statement counts as."""
        return 1 + max(self.shape.size, len(self.statement.sql)) // _ENTRY_BYTES


class StatementCache:
    """Parses statements, with caching. Use it on one event loop only."""

    def __init__(self, threads: PlanningThreads) -> None:
        self._threads = threads
        self._statements: LruCache[str, ParsedStatement] = LruCache(_STATEMENTS_MAX)
        self._similar: SimilarStatements[ParsedStatement] = SimilarStatements(_STATEMENTS_MAX)
        self._expanded: LruCache[Hashable, ParsedStatement] = LruCache(_STATEMENTS_MAX)
        self._filled: LruCache[Hashable, ParsedStatement] = LruCache(_STATEMENTS_MAX)

    def knows(self, sql: str) -> bool:
        """True if a statement with this text is cached, or can be made from a similar one."""
        return sql in self._statements or self._from_similar(sql) is not None

    async def statement(self, sql: str) -> ParsedStatement:
        """Parses and checks a statement.

        Raises AlderError: SYNTAX, UNSUPPORTED, LIMIT, FORBIDDEN.
        """
        parsed = self._statements.get(sql) or self._from_similar(sql)
        if parsed is None:
            parsed = await self._threads.run(lambda: self._parse(sql))
            self._statements.put(sql, parsed, parsed.weight)
            if parsed.open_pivot is None:
                self._similar.add(sql, parsed.statement, parsed.shape, parsed)
        return parsed

    async def expand_views(self, parsed: ParsedStatement, pinned: views.Views) -> ParsedStatement:
        """Returns the statement with each view name replaced by the pinned version of that view.

        Raises AlderError: LIMIT, and the errors of :meth:`statement`.
        """
        if not pinned:
            return parsed
        key = parsed.key, frozenset(pinned.items())
        if found := self._expanded.get(key):
            return found
        texts = [view.version.sql for view in pinned.values()]
        trees = {sql: (await self.statement(sql)).statement.node for sql in texts}

        def expand() -> ParsedStatement:
            made = _parsed_statement(views.expand_views(parsed.statement, pinned, trees))
            accelerated = any(view.accelerate for view in pinned.values())
            barriers = frozenset(view.name for view in pinned.values() if view.barrier)
            return replace(made, accelerated=accelerated, barriers=barriers)

        return await self._build(self._expanded, key, expand)

    async def for_reader(self, parsed: ParsedStatement, reader: Identity) -> ParsedStatement:
        """Fills in the reader's user name and claims. The views must be expanded already."""
        if not parsed.reader_uses:
            return parsed
        values = {use: reader_values.value_of(use, reader) for use in parsed.reader_uses}

        def fill() -> ParsedStatement:
            node = reader_values.fill_reader_values(parsed.statement.node, values)
            made = _parsed_statement(replace(parsed.statement, node=node))
            return replace(_derive(made, parsed), reader=tuple(values.items()))

        return await self._build(self._filled, (parsed.key, tuple(values.values())), fill)

    async def attach_bindings(self, parsed: ParsedStatement, version: Version) -> ParsedStatement:
        """Attaches the stored name bindings of a view or saved query to its parsed SELECT.

        The bindings ensure that the names in the SELECT keep their meaning when fields are added
        later.
        """
        key, node = (parsed.key, version), parsed.statement.node
        return await self._build(
            self._expanded, key, lambda: _of_tree(published.attach_bindings(node, version))
        )

    async def of_tree(self, node: Query) -> ParsedStatement:
        """Builds a ParsedStatement from a syntax tree derived from an already checked statement."""
        return await self._threads.run(lambda: _of_tree(node))

    async def values_query(self, pivot: OpenPivot, parsed: ParsedStatement) -> ParsedStatement:
        """Returns the query that fetches the values for a PIVOT without an IN list."""
        return await self._threads.run(lambda: _of_tree(pivot.values_query, parsed))

    async def with_values(
        self, pivot: OpenPivot, parsed: ParsedStatement, values: Sequence[str | None]
    ) -> ParsedStatement:
        """Fills in the values of a PIVOT without an IN list. Raises AlderError(LIMIT)."""
        fill = partial(open_pivots.with_values, parsed.statement.node, pivot, values)
        return await self._threads.run(lambda: _of_tree(fill(), parsed))

    async def _build(
        self,
        cache: LruCache[Hashable, ParsedStatement],
        key: Hashable,
        build: Callable[[], ParsedStatement],
    ) -> ParsedStatement:
        found = cache.get(key)
        if found is None:
            found = await self._threads.run(build)
            cache.put(key, found, found.weight)
        return found

    def _parse(self, sql: str) -> ParsedStatement:
        """Parses one SELECT and checks the functions that it calls."""
        statement = dialect.parse_dialect(sql)
        if without_prefix(sql) is None:
            node = with_extensions(statement.node, sql)
        else:
            node = in_postgres_dialect(statement.node)
        nodes = tree.walk(node)
        self._threads.functions.check(nodes)
        return _parsed_statement(replace(statement, node=node), nodes)

    def _from_similar(self, sql: str) -> ParsedStatement | None:
        similar = self._similar.find(sql)
        if similar is None:
            return None
        known, values = similar
        statement = Statement(sql, known.shape.fill(values), known.statement.parameters)
        parsed = replace(known, statement=statement, shape=replace(known.shape, values=values))
        self._statements.put(sql, parsed, parsed.weight)
        return parsed


def _parsed_statement(statement: Statement, nodes: Sequence[Node] = ()) -> ParsedStatement:
    """Collects what later steps need to know. ``nodes``: all of the tree's, if they are at hand."""
    query = statement.node
    nodes = nodes or tree.walk(query)
    kinds, shape = set(map(type, nodes)), build_shape(query)
    return ParsedStatement(
        statement,
        shape,
        tuple(tables_read.tables(query)),
        open_pivots.first_open(query) if Pivot in kinds else None,
        reader_values.uses(nodes) if "current_" in statement.sql.lower() else (),
        security.reads_clock(nodes),
        tuple(sorted(tree.parameters(shape.node))) if Parameter in kinds else (),
    )


def _of_tree(node: Query, source: ParsedStatement | None = None) -> ParsedStatement:
    """``source``: the statement that was rewritten to this tree."""
    made = _parsed_statement(Statement(to_sql(node), node, tree.parameters(node)))
    return _derive(made, source) if source else made


def _derive(made: ParsedStatement, source: ParsedStatement) -> ParsedStatement:
    """Gives a rewritten statement the properties of its source that its tree does not show."""
    return replace(
        made, accelerated=source.accelerated, barriers=source.barriers, reader=source.reader
    )
