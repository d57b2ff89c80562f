"""``ALTER TABLE NAME ADD COLUMN ...`` and ``ALTER COLUMN ... TYPE``, which declare columns.

A declared type applies when values are read, so it also covers the rows that exist already.
Only the type of a key needs a rebuild (:mod:`aggregator.commands.writes.key_change`).
"""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import ClassVar, Final, NamedTuple

from aggregator.commands.definitions import wait_for_revision
from aggregator.commands.model import Answer, Columns, Server
from aggregator.commands.parsing import plain_name, reader_after
from aggregator.commands.writes.create import (
    CONSTRAINTS,
    declared_types,
    length_of,
    read_type,
    select_types,
)
from aggregator.commands.writes.key_change import finish_key_change
from aggregator.execution.model import Run
from aggregator.statement.privileges import resolved
from alder.catalog import paths
from alder.catalog.model import Collection
from alder.common_errors import invalid, unsupported
from alder.errors import AlderError, Reason
from alder.sql.tokens import Token
from alder.v1.catalog_pb2 import AddColumnsRequest
from alder_common.catalog.schema import Schema

_FORM: Final = (
    "ALTER TABLE [IF EXISTS] NAME ADD [COLUMN] [IF NOT EXISTS] NAME TYPE, "
    "ALTER [COLUMN] NAME TYPE TYPE, ..."
)


async def table_to_alter(
    server: Server, name: str, if_exists: bool, for_views: str
) -> Collection | None:
    """Finds the table of ALTER TABLE. ``for_views`` is the statement to use for a view."""
    try:
        return await server.queries.collection(name)
    except AlderError as error:
        snapshot = server.follower.snapshot
        if resolved(name, snapshot) in snapshot.definitions:
            raise invalid(f"{name} is not a table; use {for_views}") from None
        if error.reason is Reason.UNKNOWN_COLLECTION and if_exists:
            return None
        raise


class Change(NamedTuple):
    """A column to declare. ``is_altered``: it must exist as a column or as a field.

    ``takes_any``: it is altered to VARIANT, and so no longer has a declared type.
    """

    name: str
    if_not_exists: bool
    is_altered: bool
    takes_any: bool = False
    length_max: int = 0


@dataclass(frozen=True, slots=True)
class AddColumns:
    """Declares columns, either all of them or none. ``sql`` is a query with their types."""

    always_runs: ClassVar[bool] = False
    result: ClassVar[Columns] = [("name", "VARCHAR")]
    name: str
    if_exists: bool
    columns: tuple[Change, ...]
    sql: str

    async def run(self, run: Run, server: Server) -> Answer:
        """Returns one row with the table's name; none if IF EXISTS finds no table."""
        collection = await table_to_alter(server, self.name, self.if_exists, "CREATE OR REPLACE")
        if collection is None:
            return Answer.of_rows(self.result, [])
        settings, schema, warnings = collection.settings, Schema(), []
        if settings.converts_records:
            warnings.append(
                f"{collection.name} has a transformation or an envelope, so declared columns "
                "apply only to the records that you insert, and queries don't see them"
            )
        else:
            schema = await server.queries.schema(collection.name, server.queries.left_s(run))
        request = AddColumnsRequest(
            collection=collection.name, collection_id=collection.collection_id
        )
        declared = {one.name.lower() for one in settings.columns}
        fields = {paths.split(path)[0] for path in schema.fields}
        types = await declared_types(run, server, self.sql)
        for change, sql_type in zip(self.columns, types, strict=True):
            name = paths.matching(change.name, fields) or change.name
            is_declared = name.lower() in declared
            if change.is_altered and not (is_declared or name in fields or schema.overflow):
                raise AlderError(
                    Reason.UNKNOWN_COLUMN,
                    f"{collection.name} has no column {name}; declare it with ADD COLUMN",
                )
            if is_declared and change.if_not_exists:
                continue
            declared.add(name.lower())
            # The controller refuses to add a column twice.
            listed = request.altered if is_declared and change.is_altered else request.columns
            listed.add(
                name=name,
                sql_type="" if change.takes_any else sql_type,
                length_max=change.length_max,
            )
        if request.columns or request.altered:
            added = await server.catalog.add_columns(request, timeout_s=server.queries.left_s(run))
            await wait_for_revision(server, run, added.revision)
            if added.rebuild_id:
                await finish_key_change(run, server, collection, added.rebuild_id)
        return replace(Answer.of_rows(self.result, [(collection.name,)]), warnings=warnings)


def parse(sql: str, first: Sequence[Token]) -> AddColumns | None:
    """Parses ALTER TABLE ... ADD or ALTER; returns None for other statements."""
    words = [token.word for token in first[:2]]
    if words not in (["ALTER", "TABLE"], ["ALTER", "COLLECTION"]):
        return None
    reader = reader_after(sql, " ".join(words), _FORM)
    if_exists = reader.accept_all("IF", "EXISTS")
    name = plain_name(reader)
    if not (verb := reader.accept("ADD", "ALTER")):
        return None
    columns, types = [], []
    while True:
        reader.accept("COLUMN")
        if_not_exists = verb == "ADD" and reader.accept_all("IF", "NOT", "EXISTS")
        if not (word := reader.accept(*CONSTRAINTS)):
            columns.append(Change(reader.name(), if_not_exists, verb == "ALTER"))
            if verb == "ALTER":
                reader.accept_all("SET", "DATA")
                reader.expect("TYPE")
            types.append(read_type(reader))
            columns[-1] = columns[-1]._replace(length_max=length_of(types[-1]))
            if verb == "ALTER" and types[-1].strip().upper() == "VARIANT":
                columns[-1] = columns[-1]._replace(takes_any=True)
            reader.accept("NULL")
        if word := word or reader.accept(*CONSTRAINTS):
            what = {"NOT": "NOT NULL", "PRIMARY": "PRIMARY KEY"}.get(word, word)
            raise unsupported(
                f"ALTER TABLE ... {verb} does not support {what}; give only a name and a type"
            )
        if not types[-1]:
            raise reader.unexpected("a type")
        if not reader.accept(","):
            break
        verb = reader.expect("ADD", "ALTER")
    reader.end()
    return AddColumns(name, if_exists, tuple(columns), select_types(types))
