"""The commands ``SHOW TABLES`` and ``DESCRIBE NAME``, which list collections and columns."""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import ClassVar

from aggregator.commands.model import Answer, Columns, Command, Server
from aggregator.commands.parsing import only_table, reader_after
from aggregator.execution.model import Run
from aggregator.execution.recent_inserts import has_reached, unindexed_warning
from aggregator.gather.routing import Route
from aggregator.reads.plan import State
from aggregator.statement import member_schema
from aggregator.statement.names import SYSTEM_TYPES, Names
from alder.catalog.field_types import quote
from alder.catalog.model import PRIVATE
from alder.conversion.arrow_ipc import SQL_TYPE_KEY
from alder.sql.tokens import Token
from alder_common.sql import declared_types
from alder_common.sql.inner_strings import structure_key
from alder_common.sql.integer_widths import numbers_key


@dataclass(frozen=True, slots=True)
class ShowTables:
    """Lists the collections by name."""

    always_runs: ClassVar[bool] = True
    result: ClassVar[Columns] = [
        ("name", "VARCHAR"), ("key_path", "VARCHAR"), ("time_path", "VARCHAR"),
        ("shard_by_path", "VARCHAR"), ("shards", "INTEGER"), ("sources", "VARCHAR[]"),
    ]  # fmt: skip

    async def run(self, run: Run, server: Server) -> Answer:
        """Returns one row per collection. Path settings that are not set are NULL."""
        rows = [
            (
                one.name,
                one.key_path or None,
                one.time_path or None,
                one.shard_by_path or None,
                len(one.shards),
                [source.shown_url for source in one.sources],
            )
            for name, one in sorted(server.follower.snapshot.collections.items())
            if run.rights.sees(name) and PRIVATE not in name
        ]
        return Answer.of_rows(self.result, rows)


@dataclass(frozen=True, slots=True)
class Describe:
    """Lists the columns of a collection or view as SQL sees them."""

    always_runs: ClassVar[bool] = True
    result: ClassVar[Columns] = [
        ("column_name", "VARCHAR"), ("column_type", "VARCHAR"), ("physical_types", "VARCHAR[]"),
    ]  # fmt: skip
    name: str

    async def run(self, run: Run, server: Server) -> Answer:
        """Returns one row per column or member of a list. The system columns come last."""
        if await server.queries.views([self.name]):
            run.sql = f"SELECT * FROM {quote(self.name)}"
            schema = await server.queries.columns(run)
            return Answer.of_rows(
                self.result, ((one.name, one.metadata[SQL_TYPE_KEY].decode(), []) for one in schema)
            )
        queries, warnings = server.queries, list[str]()
        inserted = queries.inserts.position(await queries.collection(self.name))

        async def columns(route: Route, state: State) -> list[tuple[str, str, list[str]]]:
            if not has_reached(state, inserted):
                warnings[:] = [unindexed_warning(self.name)]
            fields = state.schema.fields
            keys = {path: structure_key(path) for path, tags in fields.items() if "json" in tags}
            keys = {} if state.schema.overflow else keys
            names = Names(state.schema)
            entries = names.by_path()
            numbers = [numbers_key(path) for path, entry in entries if entry.may_round]
            known = None
            if wanted := [*keys.values(), *numbers]:
                known = await queries.scatter.spellings_of(route, wanted, queries.left_s(run))
            found = []
            for path, entry in entries:
                if known and entry.may_round:
                    entry = entry.unrounded(known.paths[numbers_key(path)])
                sql_type = declared_types.result_of(names.conversion(entry))
                sql_type = sql_type or entry.common_decimal or entry.sql
                found.append((path, sql_type.strip('"'), sorted(fields[path])))
                if known is not None and path in keys:
                    found += member_schema.described(known.paths[keys[path]], path)
            return found

        rows = await queries.on_replicas(self.name, queries.left_s(run), columns)
        rows += [(name, sql_type, []) for name, sql_type in SYSTEM_TYPES.items()]
        return replace(Answer.of_rows(self.result, rows), warnings=warnings)


def parse(sql: str, first: Sequence[Token]) -> Command | None:
    """Parses SHOW TABLES and DESCRIBE NAME; returns None otherwise, also for DESCRIBE SELECT."""
    match [token.word for token in first]:
        case ["SHOW", "TABLES" | "COLLECTIONS" as what, *_]:
            reader_after(sql, f"SHOW {what}").end()
            return ShowTables()
        case ["DESCRIBE" | "DESC", "SELECT" | "WITH" | "FROM" | "VALUES", *_]:
            return None
        case ["DESCRIBE" | "DESC" as verb, *_]:
            return Describe(only_table(sql, verb))
    return None
