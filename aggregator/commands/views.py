"""Commands for views: CREATE, ALTER, REFRESH, SHOW VIEWS and SHOW CREATE VIEW."""

from collections import Counter, deque
from collections.abc import Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import ClassVar, Final

from aggregator.commands import ambiguous_names
from aggregator.commands.definitions import DEFINED, Creation, select_text, wait_for_revision
from aggregator.commands.model import Answer, Columns, Command, Server
from aggregator.commands.parsing import only_table, plain_name, reader_after
from aggregator.commands.totals import FOREVER, KeptView, describe_totals, retention_text
from aggregator.commands.writes.set_options import SetOptions
from aggregator.execution.model import Run
from aggregator.statement import privileges, views
from aggregator.statement.reader_values import with_explicit_user
from aggregator.statement.table_name import TableName
from aggregator.transactions.transaction import TRANSACTION
from alder.auth.model import Right
from alder.catalog.definitions import Definition, Version
from alder.catalog.field_types import quote
from alder.catalog.periods import parse_period
from alder.common_errors import invalid
from alder.errors import AlderError, Reason
from alder.sql.tokens import Token, tokens
from alder.v1 import catalog_pb2
from alder_common.sql.token_reader import TokenReader

_CREATE_FORM: Final = (
    "CREATE [OR REPLACE] [MATERIALIZED] VIEW [IF NOT EXISTS] NAME [(COLUMNS)] "
    "[WITH (retain = 'PERIOD')] AS SELECT ..."
)
_REFRESH_FORM: Final = "REFRESH MATERIALIZED VIEW [CONCURRENTLY] NAME"
_ALTER_FORM: Final = "ALTER VIEW NAME SET (accelerate = true or false), or SET (retain = 'PERIOD')"


@dataclass(frozen=True, slots=True)
class CreateView:
    """Creates a new version of a view. The names in ``columns`` rename the first result columns.

    A ``materialized`` view is accelerated if its query allows that. With ``retain_us``, it keeps
    its totals when the rows expire, and so does any later version; 0 keeps them forever.
    """

    always_runs: ClassVar[bool] = False
    result: ClassVar[Columns] = DEFINED
    creation: Creation
    columns: tuple[str, ...]
    sql: str
    materialized: bool = False
    retain_us: int | None = None

    async def run(self, run: Run, server: Server) -> Answer:
        """Returns one row with the name and the new version number."""
        run.sql = self.sql
        statement = await server.queries.statement(self.sql)
        if statement.parameters:
            raise invalid("a view can't have parameters; use CREATE QUERY instead")
        sql = await server.queries.in_planner(partial(with_explicit_user, self.sql))
        version, schema = await server.queries.bound(run, Version(0, sql, self.columns))
        self._check_names(schema.names)
        version = await ambiguous_names.checked(run, server, version, is_view=True)
        name = self.creation.name
        known = server.follower.snapshot.definitions.get(name)
        if self.creation.if_not_exists and known:
            return await self.creation.define(run, server, version)
        if self.retain_us is not None or (known and known.totals and self.creation.or_replace):
            # Its query is rewritten, which would change the names that it does not give.
            names = (*self.columns, *schema.names[len(self.columns) :])
            kept = KeptView(self.creation, replace(version, columns=names), self.retain_us)
            answer = await kept.define(run, server)
        else:
            answer = await self.creation.define(run, server, version)
        if self.materialized:
            return replace(
                answer, warnings=[*answer.warnings, *await self._accelerate(run, server)]
            )
        return answer

    async def _accelerate(self, run: Run, server: Server) -> list[str]:
        """Returns a warning if that fails, because the view exists and works all the same."""
        name = self.creation.name
        try:
            await AlterView(name, accelerate=True).run(run, server)
        except AlderError as error:
            if error.reason is not Reason.UNSUPPORTED:
                return [f"{name} was created, but may not be accelerated: {error.message}"]
            await AlterView(name, accelerate=False).run(run, server)  # For a replaced view.
            return [f"{name} is a plain view, which each query computes: {error.message}"]
        return []

    def _check_names(self, selected: Sequence[str]) -> None:
        if len(self.columns) > len(selected):
            raise invalid(
                f"the view {self.creation.name} has {len(self.columns)} column names, but its "
                f"SELECT has {len(selected)} columns"
            )
        names = [*self.columns, *selected[len(self.columns) :]]
        twice = [name for name, count in Counter(map(str.lower, names)).items() if count > 1]
        if twice:
            raise invalid(
                f"the view {self.creation.name} would have several columns named {twice[0]}; give "
                "them different names with AS"
            )


@dataclass(frozen=True, slots=True)
class AlterView:
    """Turns a view's acceleration on or off. Leaves store the partials of an accelerated view."""

    always_runs: ClassVar[bool] = False
    result: ClassVar[Columns] = [("name", "VARCHAR"), ("accelerated", "BOOLEAN")]
    name: str
    accelerate: bool

    async def run(self, run: Run, server: Server) -> Answer:
        """Applies the setting, and returns one row with the view's name and the new setting.

        The command does not wait for the partials: the leaves compute them in the background.
        """
        await server.queries.views([self.name])
        view = views.view_of(self.name, server.follower.snapshot)
        if view is None:
            raise AlderError(
                Reason.UNKNOWN_COLLECTION,
                f"{self.name} is a collection; ALTER VIEW works only on views",
            )
        if self.accelerate:
            await server.accelerator.check(view, server.queries.left_s(run))
        request = catalog_pb2.AccelerateRequest(name=view.name, accelerate=self.accelerate)
        response = await server.catalog.accelerate(request, timeout_s=server.queries.left_s(run))
        await wait_for_revision(server, run, response.revision)
        if self.accelerate and TRANSACTION.get() is None:  # Otherwise that follows the commit.
            await server.accelerator.keep(view, server.queries.left_s(run))
        return Answer.of_rows(self.result, [(view.name, self.accelerate)])


@dataclass(frozen=True, slots=True)
class RetainTotals:
    """Changes how long a view keeps its totals, which is the retention of their collection."""

    always_runs: ClassVar[bool] = False
    result: ClassVar[Columns] = [("name", "VARCHAR")]
    name: str
    retain_us: int

    async def run(self, run: Run, server: Server) -> Answer:
        """Returns one row with the view's name."""
        view = (await server.queries.views([self.name])).get(self.name)
        if view is None or view.stored is None:
            raise invalid(
                f"{self.name} keeps no totals; use ALTER TABLE for a collection, or CREATE OR "
                "REPLACE MATERIALIZED VIEW ... WITH (retain = ...)"
            )
        request = catalog_pb2.AlterCollectionRequest(retain_us=self.retain_us)
        altered = await SetOptions(view.stored.collection, False, request).run(run, server)
        return replace(Answer.of_rows(self.result, [(view.name,)]), warnings=altered.warnings)


@dataclass(frozen=True, slots=True)
class RefreshView:
    """``REFRESH MATERIALIZED VIEW``, which does nothing because every view is always current."""

    always_runs: ClassVar[bool] = True
    result: ClassVar[Columns] = [("name", "VARCHAR")]
    name: str

    async def run(self, run: Run, server: Server) -> Answer:
        """Returns one row with the view's name."""
        if (view := (await server.queries.views([self.name])).get(self.name)) is None:
            raise AlderError(
                Reason.UNKNOWN_COLLECTION,
                f"{self.name} is a collection; REFRESH works only on views",
            )
        return Answer.of_rows(self.result, [(view.name,)])


@dataclass(frozen=True, slots=True)
class ShowViews:
    """Lists the newest version of each view, and how many of its partials are precomputed."""

    always_runs: ClassVar[bool] = True
    result: ClassVar[Columns] = [
        ("name", "VARCHAR"), ("version", "INTEGER"), ("reads", "VARCHAR[]"),
        ("accelerated", "BOOLEAN"), ("segments_ready", "BIGINT"), ("segments_total", "BIGINT"),
        ("sql", "VARCHAR"), ("retain", "VARCHAR"), ("uncounted", "BIGINT"),
    ]  # fmt: skip

    async def run(self, run: Run, server: Server) -> Answer:
        """Returns one row per view."""
        rows = []
        for _, one in sorted(server.follower.snapshot.definitions.items()):
            if one.is_view and run.rights.sees(one.name):
                progress = await _progress(one, server, server.queries.left_s(run))
                newest = one.newest
                shown = privileges.may_see_text(run.rights, one.name, newest)
                reads, sql = (list(newest.reads), newest.sql) if shown else (None, None)
                kept = await describe_totals(run, server, one) if shown else (None, None)
                rows.append((one.name, newest.number, reads, one.accelerate, *progress, sql, *kept))
        return Answer.of_rows(self.result, rows)


@dataclass(frozen=True, slots=True)
class ShowCreateView:
    """Shows the CREATE statement of a view, or of a version such as ``v@2``."""

    always_runs: ClassVar[bool] = True
    result: ClassVar[Columns] = [("name", "VARCHAR"), ("version", "INTEGER"), ("sql", "VARCHAR")]
    name: str

    async def run(self, run: Run, server: Server) -> Answer:
        """Returns one row with the name, the version number and the statement."""
        privileges.require_any(
            run.rights, TableName.decode(self.name).name, server.follower.snapshot
        )
        found = (await server.queries.views([self.name])).get(self.name)
        if found is None:
            raise AlderError(
                Reason.UNKNOWN_COLLECTION,
                f"{self.name} is a collection, not a view; use DESCRIBE to see its columns",
            )
        version = found.version
        if not privileges.may_see_text(run.rights, found.name, version):
            run.rights.require(Right.DEFINE, found.name)
        names = f" ({', '.join(map(quote, version.columns))})" if version.columns else ""
        sql = f"CREATE VIEW {found.name}{names} AS {version.sql}"
        if found.stored:
            retain = retention_text(found.stored.retain_us)
            head = f"CREATE MATERIALIZED VIEW {found.name}{names} WITH (retain = '{retain}')"
            sql = f"{head} AS {version.sql}"
        return Answer.of_rows(self.result, [(found.name, version.number, sql)])


def parse(sql: str, first: Sequence[Token]) -> Command | None:
    """Parses the commands of this module; returns None for other statements."""
    match [token.word for token in first]:
        case ["SHOW", "VIEWS", *_]:
            reader_after(sql, "SHOW VIEWS").end()
            return ShowViews()
        case ["SHOW", "CREATE", "VIEW", *_]:
            return ShowCreateView(only_table(sql, "SHOW CREATE VIEW"))
        case ["ALTER", "VIEW", *_] | ["ALTER", "MATERIALIZED", "VIEW", *_]:
            return _alter_view(sql)
        case ["REFRESH", *_]:
            sql = _without_data_clause(sql)
            reader = reader_after(sql, "REFRESH MATERIALIZED VIEW", _REFRESH_FORM)
            reader.accept("CONCURRENTLY")
            name = plain_name(reader)
            reader.end()
            return RefreshView(name)
    if begun := Creation.parse(sql, first, "MATERIALIZED VIEW", _CREATE_FORM):
        creation, reader = begun
        columns, retain_us = reader.names(), None
        if reader.accept("WITH"):
            reader.expect_all("(", "RETAIN")
            retain_us = _read_retention(reader)
        select = _without_data_clause(select_text(reader))
        return CreateView(creation, tuple(columns), select, True, retain_us)
    if begun := Creation.parse(sql, first, "VIEW", _CREATE_FORM):
        creation, reader = begun
        columns = reader.names()
        return CreateView(creation, tuple(columns), select_text(reader))
    return None


def _without_data_clause(sql: str) -> str:
    """Removes PostgreSQL's final ``WITH [NO] DATA``. A view has its rows in either case."""
    last = list(deque((one for one in tokens(sql) if one.text != ";"), maxlen=3))
    for clause in (["WITH", "DATA"], ["WITH", "NO", "DATA"]):
        if [one.word for one in last[-len(clause) :]] == clause:
            return sql[: last[-len(clause)].begin].rstrip()
    return sql


def _read_retention(reader: TokenReader) -> int:
    """Consumes what follows the word ``retain``, including the closing parenthesis."""
    reader.expect("=")
    try:
        retain_us = 0 if (text := reader.text()).lower() == FOREVER else parse_period(text)
    except ValueError as error:
        raise invalid(f"the option retain is invalid: {error}, or '{FOREVER}'") from None
    if not retain_us and text.lower() != FOREVER:
        raise invalid(f"retain can't be 0; give a period, or '{FOREVER}'")
    reader.expect(")")
    return retain_us


def _alter_view(sql: str) -> AlterView | RetainTotals:
    reader = reader_after(sql, "ALTER", _ALTER_FORM)
    reader.accept("MATERIALIZED")
    reader.expect("VIEW")
    name = reader.name()
    reader.expect_all("SET", "(")
    if reader.expect("ACCELERATE", "RETAIN") == "RETAIN":
        command = RetainTotals(name, _read_retention(reader))
        reader.end()
        return command
    reader.expect("=")
    accelerate = reader.expect("TRUE", "FALSE") == "TRUE"
    reader.expect(")")
    reader.end()
    return AlterView(name, accelerate)


async def _progress(
    view: Definition, server: Server, left_s: float
) -> tuple[int | None, int | None]:
    """Returns a view's acceleration progress: the number of segments that are ready, and the total.

    Both are None if the view is not accelerated, or if its leaves can't report their progress.
    """
    if not view.accelerate:
        return None, None
    try:
        progress = await server.accelerator.keep(view, left_s)
    except AlderError:
        return None, None
    return progress.segments_ready, progress.segments_total
