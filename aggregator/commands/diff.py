"""``DIFF (query) BETWEEN POSITION 'a' AND 'b'``: how a result changed between two positions.

Rows that are only in the result at ``a`` are `removed`; rows that are only in the result at ``b``
are `added`. If one result has n more copies of a row than the other result, the row is returned n
times. Each row lists the log records that caused the change. :mod:`aggregator.planning.diff_plan`
builds the queries, and this module compares their results in DuckDB.
"""

import dataclasses
import re
from collections.abc import Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import ClassVar, Final

import pyarrow as pa

from aggregator.commands.model import Answer, Columns, Server
from aggregator.commands.parsing import blanked, reader_after
from aggregator.engine.engine import Input
from aggregator.execution.model import Run
from aggregator.planning.diff_plan import Difference, difference, only_table
from aggregator.statement import tables_read
from aggregator.statement.named_snapshots import pin_of
from aggregator.statement.names import Names
from aggregator.statement.privileges import needs_own_privileges
from aggregator.statement.table_name import TableName
from alder.catalog.field_types import quote
from alder.catalog.positions import vectors_of_text, vectors_text
from alder.common_errors import invalid
from alder.conversion.arrow_ipc import SQL_TYPE_KEY
from alder.sql.tokens import Token
from alder.v1 import query_pb2
from alder_common.fragments.switches import copy_switches
from alder_common.syntax.nodes import BaseTable, Query
from alder_common.syntax.printing import to_sql

_FORM: Final = (
    "DIFF (SELECT ...) BETWEEN POSITION 'log/0:12' AND 'log/0:34' [OFFSETS 20], or "
    "DIFF (SELECT ...) FROM SNAPSHOT NAME [TO SNAPSHOT NAME] [OFFSETS 20]"
)
_CHANGE: Final = "CASE WHEN sum(sign) > 0 THEN 'added' ELSE 'removed' END"
_BOTH: Final = (
    "(SELECT *, 1 AS sign FROM later UNION ALL SELECT *, -1 AS sign FROM earlier) AS signed"
)
_OFFSETS: Final = (
    "list_transform(list_sort(list_transform(list_distinct(flatten(list(causes))), "
    "lambda one: {'partition': regexp_replace(one, '[0-9]+$', ''), "
    "'offset': regexp_extract(one, '[0-9]+$')::BIGINT, 'id': one})), lambda one: one.id)"
)
_UNKNOWN: Final = "NULL::VARCHAR[]"


@dataclass(frozen=True, slots=True)
class Diff:
    """Compares a query's results at two cuts, which are given as position strings.

    With ``of_snapshots``, they are names of snapshots, and an empty ``later`` is the newest cut.
    """

    always_runs: ClassVar[bool] = False
    result: ClassVar[Columns] = [("_change", "VARCHAR"), ("_offsets", "VARCHAR[]")]
    sql: str
    earlier: str
    later: str
    offsets_max: int | None = None
    of_snapshots: bool = False

    async def run(self, run: Run, server: Server) -> Answer:
        """Returns the changed rows: the query's columns, then ``_change`` and ``_offsets``."""
        if not self.of_snapshots:
            return await self._of_tree(await self._tree(run, server), run, server)
        earlier, before = await self._side(run, server, self.earlier)
        later, after = await self._side(run, server, self.later)
        if earlier == later:
            between = dataclasses.replace(self, earlier=before, later=after)
            return await between._of_tree(later, run, server)
        runner = _QueryRunner(run, server)  # A view was replaced, or the query reads the clock.
        old = await runner.rows(Difference(earlier).at(before))
        new = await runner.rows(Difference(later).at(after))
        if old.column_names != new.column_names:
            raise invalid(
                f"the query had other columns at the snapshot {self.earlier}; name those that it "
                "still has"
            )
        count = new.num_columns
        return await runner.answer(_compare_rows_sql(count, _UNKNOWN), count, new, old)

    async def _tree(self, run: Run, server: Server, snapshot: str = "") -> Query:
        sql = f"{self.sql}\nAS OF SNAPSHOT {quote(snapshot)}" if snapshot else self.sql
        query = dataclasses.replace(run, sql=sql)
        node = await server.queries.literal_tree(query)
        if query.lent_by:
            raise needs_own_privileges("DIFF", query.lent_by)
        return node

    async def _side(self, run: Run, server: Server, snapshot: str) -> tuple[Query, str]:
        """The query with the views of a snapshot but without its AS OF, and the positions."""

        def without_snapshot(table: BaseTable) -> BaseTable:
            name = TableName.decode(table.name)
            is_own = snapshot and name.snapshot == snapshot
            plain = dataclasses.replace(name, as_of=None)
            return table.replace(name=plain.encode()) if is_own else table

        node = tables_read.map_tables(await self._tree(run, server, snapshot), without_snapshot)
        tables = map(TableName.decode, tables_read.tables(node))
        names = sorted({table.name for table in tables if table.as_of is None})
        if snapshot:
            collections = [await server.queries.collection(name) for name in names]
            return node, vectors_text({one.name: pin_of(one, snapshot).at for one in collections})
        at = await server.queries.cut_of(dataclasses.replace(run), names)
        return node, vectors_text({at.collections[one].name: at.positions[one] for one in names})

    async def _of_tree(self, node: Query, run: Run, server: Server) -> Answer:
        names = await _names(node, run, server)
        aggregates = server.queries.aggregates
        found = await server.queries.in_planner(lambda: difference(node, aggregates, names))
        return await self._compare_results(found, _QueryRunner(run, server))

    async def _compare_results(self, found: Difference, runner: _QueryRunner) -> Answer:
        if found.collection is None:
            later, earlier = await self._at_both(found, runner)
            return await runner.answer(
                _compare_rows_sql(later.num_columns, _UNKNOWN), later.num_columns, later, earlier
            )
        offsets = _OFFSETS + ("" if self.offsets_max is None else f"[1:{self.offsets_max}]")
        gained = await runner.rows(found.changed(self.later, self.earlier))
        lost = await runner.rows(found.changed(self.earlier, self.later))
        if found.keys is None:
            count = gained.num_columns - 1
            return await runner.answer(_compare_rows_sql(count, offsets), count, gained, lost)
        keys = gained.num_columns - 1
        causes = pa.concat_tables([gained, lost], promote_options="permissive")
        changed = found.of_groups(causes.select(range(keys)))
        later, earlier = await self._at_both(changed, runner)
        count = later.num_columns - keys
        sql = _groups(count, keys, found.independent, offsets)
        return await runner.answer(sql, count, later, earlier, causes)

    async def _at_both(self, found: Difference, runner: _QueryRunner) -> tuple[pa.Table, pa.Table]:
        later = await runner.rows(found.at(self.later))
        return later, await runner.rows(found.at(self.earlier))


def parse(sql: str, first: Sequence[Token]) -> Diff | None:
    """Parses DIFF; returns None for other statements."""
    if [token.word or token.text for token in first[:2]] != ["DIFF", "("]:
        return None
    reader = reader_after(sql, "DIFF", _FORM)
    begin = first[1].end
    end = begin + len(reader.enclosed())
    if of_snapshots := reader.accept_all("FROM", "SNAPSHOT"):
        earlier = reader.name().lower()
        later = reader.name().lower() if reader.accept_all("TO", "SNAPSHOT") else ""
    else:
        reader.expect_all("BETWEEN", "POSITION")
        earlier = _positions(reader.text())
        reader.expect("AND")
        later = _positions(reader.text())
    offsets_max = None
    if reader.accept("OFFSETS"):
        if reader.next is None or not re.fullmatch("[0-9]{1,9}", reader.next.text):
            raise reader.unexpected("the number of offsets to list for each row")
        offsets_max = int(reader.take().text)
    reader.end()
    return Diff(blanked(sql, begin)[:end], earlier, later, offsets_max, of_snapshots)


def _positions(text: str) -> str:
    """Normalizes a position string: sorted, without spaces. Raises AlderError(INVALID_ARGUMENT)."""
    return vectors_text(vectors_of_text(text))


async def _names(node: Query, run: Run, server: Server) -> Names | None:
    """Returns the fields of the collection that a query reads.

    Returns None unless the query reads exactly one table.
    """
    if not (name := only_table(node)):
        return None
    return Names(await server.queries.schema(name, server.queries.left_s(run)))


@dataclass(slots=True)
class _QueryRunner:
    """Runs the queries of one DIFF, and sums their scan statistics and times."""

    run: Run
    server: Server
    reads: list[query_pb2.CollectionRead] = field(default_factory=list)
    references: list[query_pb2.ReferenceRead] = field(default_factory=list)
    warnings: Sequence[str] = ()

    async def rows(self, node: Query) -> pa.Table:
        """Runs the query in this syntax tree and returns its result."""
        sql = await self.server.queries.in_planner(partial(to_sql, node))
        request = query_pb2.ExecuteRequest(time_zone=self.run.zone)
        copy_switches(self.run.request, request)
        inner = dataclasses.replace(
            self.run, request=request, sql=sql, plan_us=0, scatter_us=0, finish_us=0
        )
        inner.node, inner.has_expanded_views = node, True
        answered = await self.server.queries.answer(inner)
        self.run.plan_us += inner.plan_us
        self.run.scatter_us += inner.scatter_us
        self.run.finish_us += inner.finish_us
        self.reads += answered.reads()
        self.references += answered.references()
        self.warnings = self.warnings or answered.prepared.at.all_warnings
        return answered.result

    async def answer(
        self,
        sql: str,
        columns: int,
        later: pa.Table,
        earlier: pa.Table,
        causes: pa.Table | None = None,
    ) -> Answer:
        """Compares the results ``earlier`` and ``later``, and returns the rows that changed.

        ``sql`` is the comparison, from :func:`_compare_rows_sql` or :func:`_groups`. The output
        has the column names of ``later``, followed by ``_change`` and ``_offsets``.
        """
        keys = 0 if causes is None else causes.num_columns - 1
        inputs = [
            _input("later", later, columns, keys),
            _input("earlier", earlier, columns, keys),
            *([] if causes is None else [_input("changes", causes, 0, keys)]),
        ]
        result = await self.server.queries.combined(sql, inputs, self.run.zone)
        own = [later.schema.field(place).name for place in range(columns)]
        fields = [
            entry.with_name(name)
            for entry, name in zip(result.schema, [*own, "_change", "_offsets"], strict=True)
        ]
        rows = pa.Table.from_arrays(result.columns, schema=pa.schema(fields))
        return Answer(rows, "", self.reads, self.references, self.warnings)


def _input(name: str, table: pa.Table, columns: int, keys: int) -> Input:
    """Wraps a table as DuckDB input, with the column names that the comparison SQL expects.

    These are c0, c1, ... for result columns, k0, k1, ... for group keys, and ``causes``.
    """
    names = [*(f"c{n}" for n in range(columns)), *(f"k{n}" for n in range(keys)), "causes"]
    names = names[: table.num_columns]
    types = [(entry.metadata or {}).get(SQL_TYPE_KEY, b"").decode() for entry in table.schema]
    return Input(name, tuple(zip(names, types, strict=True)), table.rename_columns(names))


def _listed(letter: str, count: int) -> list[str]:
    return [f"{letter}{number}" for number in range(count)]


def _compare_rows_sql(columns: int, offsets: str) -> str:
    """Builds the SQL that compares two query results row by row.

    ``offsets`` is the SQL expression that lists the log records that caused a row's change.
    """
    names = ", ".join(_listed("c", columns))
    counted = (
        f"SELECT {names}, sum(sign) AS more, {_CHANGE} AS change, {offsets} AS offsets "
        f"FROM {_BOTH} GROUP BY {names} HAVING sum(sign) <> 0"
    )
    return _repeat_rows_sql(counted, names, f"{names}, change DESC")


def _groups(columns: int, keys: int, independent: bool, offsets: str) -> str:
    """Builds the SQL that compares two results of a query with groups.

    For each changed group, the SQL lists the log records that changed any row of the group.
    ``independent`` means that no group's result depends on another group; groups without a changed
    row are then left out.
    """
    names, by = ", ".join(_listed("c", columns)), _listed("k", keys)
    all_names = ", ".join([*by, names])
    grouped = f" GROUP BY {', '.join(by)}" if by else ""
    same = " AND ".join(f"one.{key} IS NOT DISTINCT FROM why.{key}" for key in by) or "true"
    join = "JOIN" if independent else "LEFT JOIN"
    counted = (
        f"SELECT one.*, coalesce(why.offsets, []) AS offsets FROM (SELECT {all_names}, "
        f"sum(sign) AS more, {_CHANGE} AS change FROM {_BOTH} GROUP BY {all_names} "
        f"HAVING sum(sign) <> 0) AS one {join} (SELECT {', '.join([*by, ''])}{offsets} AS offsets "
        f"FROM changes{grouped}) AS why ON {same}"
    )
    return _repeat_rows_sql(counted, names, ", ".join([*by, "change DESC", names]))


def _repeat_rows_sql(counted: str, names: str, order: str) -> str:
    """Builds SQL that repeats each changed row once for every copy that was added or removed."""
    return (
        f"SELECT {names}, change, offsets FROM ({counted}) AS found, "
        f"LATERAL range(abs(more)::BIGINT) AS times ORDER BY {order}"
    )
