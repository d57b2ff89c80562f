"""``UPDATE NAME SET FIELD = ... [WHERE ...]``: appends a changed copy of each document."""

import json
import re
import time
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial, reduce
from itertools import permutations
from operator import getitem
from typing import Any, ClassVar, Final, NamedTuple

import msgspec
import numpy as np
import orjson
import pyarrow as pa
import pyarrow.compute as pc

from aggregator.commands.model import Answer, Columns, Server
from aggregator.commands.parsing import reader_after
from aggregator.commands.writes import appending, columns, delete, documents, literals
from aggregator.commands.writes.attempts import until_stored
from aggregator.commands.writes.compaction_overlap import OverlapCheck
from aggregator.commands.writes.insert import converted, fields_of, run_instead
from aggregator.commands.writes.kept_types import KeptTypes
from aggregator.execution.model import Run
from aggregator.statement.guards import Overwrite
from aggregator.statement.names import SYSTEM, SYSTEM_TYPES, Keys
from alder.auth.model import UNRESTRICTED
from alder.catalog import paths
from alder.catalog.field_types import quote
from alder.catalog.model import Collection
from alder.catalog.time_paths import AUTO, is_usual, time_sources
from alder.common_errors import invalid, unsupported
from alder.conversion import log_records
from alder.conversion.documents import Document, TypedDocument, batches
from alder.errors import AlderError, Reason
from alder.sql.tokens import Token
from alder.v1.query_pb2 import ExecuteRequest
from alder_common.catalog.sharding import Sharding
from alder_common.records.arrival_times import with_arrival
from alder_common.records.row_deletions import RowDeletion
from alder_common.syntax import tree
from alder_common.syntax.nodes import Constant, Expression, Select

_FORM: Final = "UPDATE NAME [ALIAS] SET FIELD = VALUE, ... [WHERE ...]"
_MISREAD: Final = frozenset({Reason.WRONG_TYPE, Reason.INVALID_ARGUMENT})
_PARSED_BYTES: Final = 256 << 10
_DECODER: Final = json.JSONDecoder(
    parse_float=orjson.Fragment, parse_int=orjson.Fragment, parse_constant=orjson.Fragment
)
"""Keeps the text of numbers. DuckDB's JSON functions are faster, but would round them."""


class _Plan(NamedTuple):
    """The paths to set with their targets, and the expressions to compute for each row."""

    changed: Sequence[str]
    targets: Sequence[columns.Target]
    kept: KeptTypes
    items: Sequence[Expression]


@dataclass(frozen=True, slots=True)
class Update:
    """Sets the fields ``listed``, each a dotted name, to the first columns of ``sql``."""

    always_runs: ClassVar[bool] = False
    result: ClassVar[Columns] = appending.WRITTEN
    name: str
    listed: tuple[Keys, ...]
    sql: str

    async def run(self, run: Run, server: Server) -> Answer:
        """Returns one row with the number of rows and the position after their new versions."""
        return await until_stored(run, server, self.name, partial(self._attempt, run, server))

    async def count(self, run: Run, server: Server, collection: Collection) -> int:
        """The number of rows that the statement would change."""
        return sum((await self._records(run, server, collection)).rows)

    async def _attempt(self, run: Run, server: Server, collection: Collection) -> appending.Stored:
        records = await self._records(run, server, collection)
        if records.rows and not collection.keyed:
            await appending.allow_deletions(run, server, collection)
        return await appending.commit(run, server, collection, records)

    async def _records(self, run: Run, server: Server, collection: Collection) -> appending.Records:
        if collection.has_lake_sources and not collection.keyed:
            raise unsupported(
                f"{collection.name} follows a table and has no key, so an updated row would count "
                "twice once the table changes it; update the table instead"
            )
        query = await delete.query_of(run, server, collection, self.sql, collection.settings.merge)
        fields, request = await fields_of(run, server, collection), run.request
        plan = await self._plan(run, server, collection, query, fields)
        while True:
            run_instead(run, query, query.replace(items=[*plan.items], is_stored=True))
            try:
                rows, refusal = await delete.matching_rows(run, server, collection, self.sql), None
            except AlderError as error:
                if run.prepared is None or error.reason not in _MISREAD:
                    raise
                refusal = error
            # The rows that the query has waited for may have other fields or types.
            assert run.prepared is not None
            schema, run.request = run.prepared.at.states[collection.collection_id].schema, request
            fields, used = replace(fields, schema=schema), plan
            if (plan := await self._plan(run, server, collection, query, fields)) == used:
                break
        if refusal:
            raise refusal
        if not collection.keyed:
            await OverlapCheck(run, server, collection, self.sql).check(rows)
        changed, count = plan.changed, len(plan.changed)
        topics = [one.name for one in collection.sources if one.kind.is_external_stream]
        external = rows["_log_time"].filter(
            pc.is_in(rows["_source"], pa.array(topics, pa.string()))
        )
        newest_us = pc.max(external.cast(pa.int64())).as_py() or 0
        if collection.keyed and newest_us > time.time_ns() // 1_000:
            raise unsupported("a row has a future log time, so it would win over its update")
        values = await converted(run, server, rows.select(range(count)), changed, plan.targets)
        named = [".".join(paths.split(path)) for path in changed]
        documents.check_required(collection, values.rename_columns(named), are_whole=False)
        other_spellings = [
            (path, other)
            for path in changed
            for other in fields.other_spellings(path)
            if other not in changed
        ]
        renamed = values.rename_columns(rows.column_names[:count]).schema
        both = pa.schema([*renamed, *list(rows.schema)[count:]])
        rows = pa.Table.from_arrays([*values.columns, *rows.columns[count:]], schema=both)
        twins = await _names_in_several_cases(run, server, collection, changed, fields)
        changes = _Changes(collection, changed, plan.kept, other_spellings, twins)
        make = partial(changes.parts, rows)
        records = appending.Records(make, removed=delete.removed_rows(rows))
        await records.check(run, server, collection, with_keys=collection.keyed)
        version = collection.settings.version_path
        if version and len(rows) and any(_overlap(path, version) for path in changed):
            await _check_versions(run, server, collection, rows, records)
        return records

    async def _plan(
        self,
        run: Run,
        server: Server,
        collection: Collection,
        query: Select,
        fields: columns.Fields,
    ) -> _Plan:
        alias, count = query.source.alias, len(self.listed)
        changed = [fields.path_of(one, alias) for one in self.listed]
        _check_updatable(collection, changed)
        values, locations = query.items[:count], query.items[count:]
        for path, value in zip(changed, values, strict=True):
            _check_commas(path, value)
        [written], _, targets = literals.as_written(
            [values], list(map(fields.at, changed)), run.request.parameters
        )
        values = [*written]
        kept = KeptTypes.of(fields.schema, changed)
        system = (tree.column(SYSTEM, name) for name in ("_doc", "_time", "_log_time"))
        guards = (
            Overwrite(
                tree.column(SYSTEM, "_doc", *paths.split(path)),
                tree.named(new, ""),
                alias=f"guard {at}",
            )
            for at, (path, new) in enumerate(zip(changed, values, strict=True))
            if not tree.literal(new)
        )
        items = [*values, *locations, *system, *kept.columns(), *guards]
        return _Plan(changed, targets, kept, items)

    async def parameter_types(self, run: Run, server: Server) -> dict[str, str]:
        """The type of the field for each parameter that is a whole new value."""
        fields = await fields_of(run, server, await server.queries.collection(self.name))
        query = (await server.queries.statement(self.sql)).statement.node
        assert isinstance(query, Select)
        changed = [fields.path_of(one, query.source.alias) for one in self.listed]
        items = query.items[: len(changed)]
        return columns.parameter_types([items], list(map(fields.at, changed)))


def _check_commas(path: str, value: Expression) -> None:
    """Refuses ``SET a = 5 AND b = 6``, which would store a boolean in ``a``."""
    first, *others = tree.conjuncts(value)
    if others and isinstance(first, Constant) and first.kind not in {"BOOLEAN", "NULL"}:
        raise invalid(
            f"nothing was changed, because AND makes the new value of {path} a boolean; separate "
            "the fields after SET with commas"
        )


def _overlap(path: str, other: str) -> bool:
    """True if the paths are equal, or the second is inside the first."""
    return f"{other}.".startswith(f"{path}.")


def _check_updatable(collection: Collection, changed: Sequence[str]) -> None:
    keys = collection.key_paths
    if collection.settings.converts_records or collection.key_path in paths.RECORD_FIELDS:
        raise unsupported(
            f"the documents of {collection.name} can't be appended again, because it has a "
            "transformation, an envelope or the keys of Kafka records; use DELETE and INSERT"
        )
    for path in changed:
        is_system = path.partition(".")[0] in {*SYSTEM_TYPES, *paths.RECORD_FIELDS}
        if is_system or any(_overlap(path, key) or _overlap(key, path) for key in keys):
            raise unsupported(f"UPDATE can't change {path}; use DELETE and INSERT")
    for path, other in permutations(changed, 2):
        if _overlap(path, other):
            raise invalid(f"UPDATE sets {other} twice; set each field once")


async def _check_versions(
    run: Run, server: Server, collection: Collection, rows: pa.Table, new: appending.Records
) -> None:
    """Refuses copies that would lose to their rows. Only a tailer knows the order of versions."""
    in_order = pa.concat_tables(own.select(["_doc"]) for _, _, own in delete.by_partition(rows))
    old = appending.Records.of_rows(collection, in_order)
    await old.check(run, server, collection, with_keys=True)
    before, after = (np.frombuffer(one.versions, "<i8") for one in (old, new))
    if len(before) == len(after) and (after < before).any():
        raise invalid(
            f"UPDATE would lower {collection.settings.version_path}, which is the version, so it "
            "would have no effect; set a higher version"
        )


@dataclass(frozen=True, slots=True)
class _Changes:
    """Makes the records of an UPDATE.

    ``other_spellings`` pairs a changed path with one that queries read under the same name.
    ``twins`` has, for a changed top-level name, its other letter cases that are the same column.
    """

    collection: Collection
    changed: Sequence[str]
    kept: KeptTypes
    other_spellings: Sequence[tuple[str, str]]
    twins: Mapping[str, Sequence[str]]

    def parts(self, rows: pa.Table) -> Iterator[appending.Part]:
        """Without a key, the deletion of old rows precedes their copies: no cut has both."""
        for key, partition, own in delete.by_partition(rows):
            offsets = own["_offset"].to_numpy()
            for batch in map(documents.whole, batches(self._documents(own))):
                count, values, types = len(batch.values), batch.values, batch.types
                if not self.collection.keyed:
                    values = [RowDeletion(key, offsets[:count]).encode(), *values]
                    types, offsets = [None, *types], offsets[count:]
                yield appending.Part(partition, log_records.encode(values, (), types), count)

    def _documents(self, rows: pa.Table) -> Iterator[Document]:
        values = rows.select(range(len(self.changed))).rename_columns(self.changed)
        keys = list(map(paths.split, self.changed))
        for texts, declared in _in_slices(
            documents.as_documents(values), rows["_doc"].nbytes // len(rows)
        ):
            own, rows = rows.slice(0, len(texts)), rows.slice(len(texts))
            new_types = {text: self._by_path(text) for text in set(declared)}
            old, new = _decoded(own["_doc"].combine_chunks()), _decoded(texts)
            if self.collection.settings.merge:
                old = list(map(self._with_own_key, old, own["_id"].to_pylist(), strict=True))
            times_us = own["_time"].cast(pa.int64()).to_pylist()
            for before, kept, row, text, time_us in zip(
                old, self.kept.of_rows(own, old), new, declared, times_us, strict=True
            ):
                self._check_spellings(before)
                after = self._in_changed_case(before) if self.twins else before
                for path, value in zip(keys, row.values(), strict=True):
                    after = _with(after, path, value)
                types = orjson.dumps({**kept, **new_types[text]}).decode() if kept or text else ""
                if time_us is not None and self._lacks_time_field(after):
                    types = with_arrival(types, time_us)
                if self.collection.settings.merge:
                    renamed = dict.fromkeys(before.keys() - after.keys())
                    after = self._as_patch(before, after, keys) | renamed
                record = orjson.dumps(after)
                yield TypedDocument(record.decode(), types) if types else record

    def _in_changed_case(self, document: dict[str, Any]) -> dict[str, Any]:
        """Renames a document's own spelling of a changed name, which would keep the old value."""
        names = {twin: name for name, twins in self.twins.items() for twin in twins}
        names = {twin: name for twin, name in names.items() if name not in document}
        return {names.get(name, name): value for name, value in document.items()}

    def _check_spellings(self, document: dict[str, Any]) -> None:
        """Refuses a document that would keep its old value under a key with dots."""
        for path, other in self.other_spellings:
            value: Any = document
            for key in (keys := paths.split(other)):
                value = value.get(key) if isinstance(value, dict) else None
            if value is not None:
                name = ".".join(map(quote, keys))
                raise invalid(
                    f"nothing was changed, because a document has {path} under the key {name}, "
                    f"which would keep its old value; set {name} too"
                )

    def _lacks_time_field(self, document: Mapping[str, Any]) -> bool:
        """True if the copy's ``_time`` would be its time of arrival."""
        if self.collection.time_path != AUTO:
            return not self.collection.time_path
        return all(document[key] is None for key in filter(is_usual, document))

    def _with_own_key(self, document: dict[str, Any], key: str) -> dict[str, Any]:
        """A patch removes null members, also from an object that is the key. Puts them back."""
        if Sharding.of(self.collection).is_paired:
            key = orjson.loads(key)[self.collection.key_path]
        if not key.startswith("{"):
            return document
        keys = paths.split(self.collection.key_path)
        is_object = isinstance(reduce(getitem, keys, document), dict)
        return _with(document, keys, _DECODER.decode(key)) if is_object else document

    def _by_path(self, declared: str) -> dict[str, str]:
        """The new values were converted with their whole paths as keys."""
        types = {}
        for path, tag in orjson.loads(declared or "{}").items():
            changed, *inside = paths.split(path)
            types[".".join([changed, *map(paths.escape, inside)])] = tag
        return types

    def _as_patch(
        self, before: dict[str, Any], after: dict[str, Any], keys: Sequence[list[str]]
    ) -> dict[str, Any]:
        collection = self.collection
        needed = *collection.required_paths, collection.time_path
        times = time_sources(collection.time_path, after)
        sent = [*map(paths.split, filter(None, (*needed, *times))), *keys]
        return {key: _patch(before.get(key), after[key]) for key, *_ in sent if key in after}


async def _names_in_several_cases(
    run: Run, server: Server, collection: Collection, changed: Sequence[str], fields: columns.Fields
) -> dict[str, list[str]]:
    """For each changed top-level name, the others that queries read as the same column."""
    names, twins = {paths.split(path)[0] for path in fields.schema.fields}, {}
    for name in {paths.split(path)[0] for path in changed}:
        if others := [one for one in names if one != name and one.lower() == name.lower()]:
            sql = f"SELECT * FROM {quote(collection.name)} LIMIT 0"
            probe = Run(run.query_id, ExecuteRequest(), sql, run.deadline_s, rights=UNRESTRICTED)
            listed = (await server.queries.answer(probe)).result.column_names
            if sum(one.lower() == name.lower() for one in listed) == 1:
                twins[name] = others
    return twins


def _in_slices(
    converted_rows: Iterator[tuple[pa.Array, list[str]]], document_bytes: int
) -> Iterator[tuple[pa.Array, list[str]]]:
    """Limits how many old documents are parsed at a time, because they may be large."""
    step = max(1, _PARSED_BYTES // max(1, document_bytes))
    for texts, types in converted_rows:
        for begin in range(0, len(texts), step):
            yield texts[begin : begin + step], types[begin : begin + step]


def _decoded(texts: pa.Array) -> list[dict[str, Any]]:
    """Parses documents, all in one call."""
    if pc.max(pc.binary_length(texts := texts.cast(pa.string()))).as_py() > _PARSED_BYTES:
        return list(map(_decode_large, texts.cast(pa.binary()).to_pylist()))
    parsed: list[dict[str, Any]] = _DECODER.decode(f"[{','.join(texts.to_pylist())}]")
    return parsed


def _decode_large(text: bytes) -> Any:
    """Keeps long lists as text: their elements can't be set, and would take 50 times the memory.

    Lists of strings are parsed, because :class:`KeptTypes` may compare them.
    """
    if len(text) > _PARSED_BYTES and re.match(rb"\s*\{", text):
        members = msgspec.json.decode(text, type=dict[str, msgspec.Raw])
        return {key: _decode_large(bytes(value)) for key, value in members.items()}
    if len(text) > _PARSED_BYTES and re.match(rb"\[\s*[-\d\[{]", text):
        return orjson.Fragment(text)
    return _DECODER.decode(text.decode())


def _with(parent: object, keys: Sequence[str], value: object, depth: int = 0) -> dict[str, Any]:
    """A copy of an object with a new value at a path. Missing objects on the way are created."""
    if not isinstance(parent, dict | None):
        raise invalid(
            f"UPDATE can't set {paths.join(keys)}, because {paths.join(keys[:depth])} is not an "
            "object in one of the rows; leave that row out, or set the whole field"
        )
    members, key = parent or {}, keys[depth]
    is_last = depth + 1 == len(keys)
    return {**members, key: value if is_last else _with(members.get(key), keys, value, depth + 1)}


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
    listed: list[Keys] = []
    items: list[str] = []
    while reader.accept(",") if items else reader.expect("SET"):
        parts = [reader.name()]
        while reader.expect("=", ".") == ".":
            parts.append(reader.name())
        listed.append(tuple(parts))
        items.append(f'{delete.expression(reader, ",", "WHERE")} AS "new value {len(items)}"')
    return Update(name, tuple(listed), delete.selection(reader, table, items))
