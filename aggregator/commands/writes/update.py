"""``UPDATE NAME SET COLUMN = ... [WHERE ...]``: appends a changed copy of each document."""

import json
import re
import time
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any, ClassVar, Final

import orjson
import pyarrow as pa
import pyarrow.compute as pc

from aggregator.commands.model import Answer, Columns, Server
from aggregator.commands.parsing import reader_after
from aggregator.commands.writes import appending, columns, delete
from aggregator.commands.writes.insert import field_types
from aggregator.execution.model import Run
from aggregator.statement.names import SYSTEM_TYPES
from alder.catalog import paths
from alder.catalog.field_types import EMPTY_LIST, quote
from alder.catalog.model import LOG_SOURCE, Collection
from alder.catalog.schema import Schema
from alder.client import documents
from alder.common_errors import unsupported
from alder.contract import log_records
from alder.contract.row_deletions import RowDeletion
from alder.sql.tokens import Token

_FORM: Final = "UPDATE NAME [ALIAS] SET COLUMN = VALUE, ... [WHERE ...]"
_NOT_IN_JSON: Final = re.compile(r"date|time|decimal|binary")
_DECODER: Final = json.JSONDecoder(
    parse_float=orjson.Fragment, parse_int=orjson.Fragment, parse_constant=orjson.Fragment
)
"""Keeps the text of numbers. DuckDB's JSON functions are faster, but would round them."""


@dataclass(frozen=True, slots=True)
class Update:
    """Sets the fields ``listed`` to the first columns of ``sql``."""

    always_runs: ClassVar[bool] = False
    result: ClassVar[Columns] = appending.WRITTEN
    name: str
    listed: tuple[str, ...]
    sql: str

    async def run(self, run: Run, server: Server) -> Answer:
        """Returns one row with the number of rows and the position after their new versions."""
        collection = await server.queries.collection(self.name)
        known = await field_types(run, server, collection)
        names = columns.target_names(self.listed, known, len(self.listed))
        _check_updatable(collection, names)
        found = await delete.matching_rows(run, server, collection, self.sql, ["_doc", "_log_time"])
        rows = found.rows
        external = rows["_log_time"].filter(pc.not_equal(rows["_source"], LOG_SOURCE))
        newest_us = pc.max(external.cast(pa.int64())).as_py() or 0
        if collection.keyed and newest_us > time.time_ns() // 1_000:
            raise unsupported("a row has a future log time, so it would win over its update")
        values = rows.select(range(len(names)))
        for name, field in zip(names, values.schema, strict=True):
            if not known.get(name) and pa.types.is_decimal(field.type):
                known[name] = "DOUBLE" if field.type.scale else columns.ANY_NUMBER
        values = await appending.converted(run, server, values, names, known)
        appending.check_required(collection, values, are_whole=False)
        schema = await server.queries.schema(collection.name, server.queries.left_s(run))
        changes = _Changes(collection, names, _kept_types(schema, names))
        if rows.num_rows and not collection.keyed:
            await appending.allow_deletions(run, server, collection)
        rows = pa.table([*values.columns, *rows.columns[len(names) :]], names=rows.column_names)
        answer = await appending.append_parts(
            run, server, collection, changes.parts(rows), len(rows)
        )
        return replace(answer, warnings=[*found.warnings, *answer.warnings])

    async def parameter_types(self, run: Run, server: Server) -> dict[str, str]:
        """The type of the field for each parameter that is a whole new value."""
        known = await field_types(run, server, await server.queries.collection(self.name))
        items = (await server.queries.statement(self.sql)).statement.node["select_list"]
        return columns.parameter_types([items[: len(self.listed)]], self.listed, known)


def _top_key(path: str) -> str:
    return paths.split(path)[0] if path else ""


def _check_updatable(collection: Collection, names: Sequence[str]) -> None:
    settings = collection.settings
    if settings.transform_sql or settings.envelope or collection.key_path in paths.RECORD_FIELDS:
        raise unsupported(
            f"the documents of {collection.name} can't be appended again, because it has a "
            "transformation, an envelope or the keys of Kafka records; use DELETE and INSERT"
        )
    if fixed := {_top_key(collection.key_path), *SYSTEM_TYPES}.intersection(names):
        raise unsupported(f"UPDATE can't change {min(fixed)}; use DELETE and INSERT")


def _kept_types(schema: Schema, changed: Sequence[str]) -> dict[str, str]:
    """The types to declare for the other fields, because their JSON does not show them."""
    kept = {}
    for path, tags in schema.fields.items():
        own = set(tags) - {EMPTY_LIST}
        is_typed = any(map(_NOT_IN_JSON.search, own))
        is_of_record = path.partition(".")[0] in paths.RECORD_FIELDS
        if is_of_record or not (is_typed or own == {"float"}) or _top_key(path) in changed:
            continue
        if len(own) > 1 or "binary" in min(own):
            key = quote(_top_key(path))
            raise unsupported(
                f"UPDATE can't restore the type of {path} from a document's JSON; set it too, as "
                f"in SET {key} = {key}, or use DELETE and INSERT"
            )
        kept[path] = min(own)
    return kept


@dataclass(frozen=True, slots=True)
class _Changes:
    """Makes the records of an UPDATE."""

    collection: Collection
    names: Sequence[str]
    kept_types: Mapping[str, str]

    def parts(self, rows: pa.Table) -> Iterator[appending.Part]:
        """Without a key, one message has both the new documents and the deletion of the old."""
        for key, partition, own in delete.by_partition(rows):
            offsets = own["_offset"].to_numpy()
            for batch in map(appending.whole, documents.batches(self._documents(own))):
                count, values, types = len(batch.values), batch.values, batch.types
                if not self.collection.keyed:
                    values = [*values, RowDeletion(key, offsets[:count]).encode()]
                    types, offsets = [*types, None], offsets[count:]
                yield appending.Part(partition, log_records.encode(values, (), types), count)

    def _documents(self, rows: pa.Table) -> Iterator[documents.Document]:
        values = rows.select(range(len(self.names))).rename_columns(self.names)
        old = rows["_doc"]
        for texts, declared in appending.as_documents(values):
            types = orjson.dumps({**self.kept_types, **orjson.loads(declared or "{}")}).decode()
            for before, new in zip(old[: len(texts)].to_pylist(), texts.to_pylist(), strict=True):
                text = orjson.dumps(
                    self._changed(_DECODER.decode(before), _DECODER.decode(new.decode()))
                )
                yield text if types == "{}" else documents.TypedDocument(text.decode(), types)
            old = old[len(texts) :]

    def _changed(self, before: dict[str, Any], new: dict[str, Any]) -> dict[str, Any]:
        collection = self.collection
        if not collection.settings.merge:
            return before | new
        needed = collection.key_path, collection.settings.version_path, collection.time_path
        kept = {key: before[key] for key in map(_top_key, needed) if key in before}
        return kept | {key: _patch(before.get(key), value) for key, value in new.items()}


def _patch(before: object, after: object) -> object:
    """The merge patch that replaces one value by another."""
    if not (isinstance(before, dict) and isinstance(after, dict)):
        return after
    return dict.fromkeys(before) | {key: _patch(before.get(key), one) for key, one in after.items()}


def parse(sql: str, first: Sequence[Token]) -> Update | None:
    """Parses UPDATE; returns None for other statements."""
    if [token.word for token in first[:1]] != ["UPDATE"]:
        return None
    reader = reader_after(sql, "UPDATE", _FORM)
    name, table = delete.table_of(reader)
    listed: list[str] = []
    items: list[str] = []
    while reader.accept(",") if items else reader.expect("SET"):
        listed.append(reader.name())
        reader.expect("=")
        items.append(f'{delete.expression(reader, ",", "WHERE")} AS "new value {len(items)}"')
    return Update(name, tuple(listed), delete.selection(reader, table, items))
