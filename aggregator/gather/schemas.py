"""Caches the schemas that leaves sent, so that a leaf resends its schema only after a change.

A leaf's schema version is a change counter. Two versions can be compared only for the same shards
on the same leaf, and only if none of these shards was reopened in between. A query may read other
replicas each time, so this module keeps its own schema version for each collection. That version
changes only when the columns change. The plan cache is keyed by that version.
"""

import itertools
import zlib
from collections import defaultdict
from collections.abc import Hashable, Sequence, Set
from dataclasses import dataclass, field, replace
from functools import lru_cache, reduce
from typing import Final

from alder.catalog.model import Collection, CollectionSettings, DeclaredColumn
from alder.catalog.pins import Pin
from alder.catalog.table_copy import TableCopy
from alder.v1 import catalog_pb2, leaf_pb2
from alder_common.catalog.schema import FirstSeen, Schema
from alder_common.lru import LruCache
from alder_common.telemetry.metrics import Cache

ROUTES_MAX: Final = 8
"""The maximum number of entries in each schema cache.

A leaf's cache has one entry per set of shards. A collection's cache has one entry per combination
of leaves.
"""
_PINNED_MAX: Final = 64
_WITH_OWN_MAX: Final = 32
_LAST: Final = FirstSeen(1 << 62, "", 0, 0, 0)


@dataclass(frozen=True, slots=True, eq=False)
class LeafSchema:
    """The schema of some shards on a leaf. ``openings`` changes when a replica is reopened."""

    schema: Schema
    openings: tuple[int, ...]


def schema_in(answer: leaf_pb2.PositionsResponse, known: LeafSchema | None) -> LeafSchema | None:
    """Returns the schema that applies to a leaf's positions response.

    That is the schema in the response, or the cached schema ``known`` if the leaf omitted the
    schema because it had not changed. Returns None if the leaf omitted the schema but a replica has
    been reopened, because the same version number may then mean a different schema.
    """
    openings = tuple(one.opening for one in answer.shards)
    sent = answer.schema
    if known is None or sent.fields or sent.version not in (0, known.schema.version):
        return LeafSchema(Schema.from_proto(sent), openings)
    return known if known.openings == openings else None


@dataclass(slots=True)
class _CollectionState:
    by_leaf: defaultdict[str, LruCache[tuple[int, ...], LeafSchema]] = field(
        default_factory=lambda: defaultdict(lambda: LruCache(ROUTES_MAX, Cache.LEAF_SCHEMAS))
    )
    unions: LruCache[tuple[LeafSchema, ...], Schema] = field(
        default_factory=lambda: LruCache(ROUTES_MAX)
    )
    with_own: LruCache[Hashable, Schema] = field(default_factory=lambda: LruCache(_WITH_OWN_MAX))
    """The schemas of transactions, by the version of a union and by what they add to it."""
    newest: Schema = field(default_factory=Schema)
    declared: tuple[DeclaredColumn, ...] = ()
    table: TableCopy = field(default_factory=TableCopy)


class Schemas:
    """The schema caches of all collections. Use it on one event loop only."""

    def __init__(self) -> None:
        self._known: defaultdict[int, _CollectionState] = defaultdict(_CollectionState)
        self._versions = itertools.count(1)

    def of_leaf(self, collection_id: int, leaf: str) -> LruCache[tuple[int, ...], LeafSchema]:
        """Returns the cache of a leaf's schemas, keyed by the requested shards."""
        return self._known[collection_id].by_leaf[leaf]

    def union(self, collection: Collection, parts: Sequence[LeafSchema]) -> Schema:
        """The union of the schemas of some leaves, with the collection's declared columns."""
        known, settings = self._known[collection.collection_id], collection.settings
        if settings.columns is not known.declared and settings.columns != known.declared:
            known.declared, known.unions = settings.columns, LruCache(ROUTES_MAX)
        if collection.table and collection.table.version > known.table.version:
            known.table, known.unions = collection.table, LruCache(ROUTES_MAX)
        union = known.unions.get(tuple(parts))
        if union is None:
            merged = reduce(Schema.merged, (one.schema for one in parts), Schema())
            merged = add_declared_columns(merged, settings, known.table)
            if _columns(merged) != _columns(known.newest):
                known.newest = replace(merged, version=next(self._versions))
            union = known.newest
            known.unions.put(tuple(parts), union)
        return union

    def union_with_own(
        self, collection: Collection, parts: Sequence[LeafSchema], own: Schema
    ) -> Schema:
        """Like :meth:`union`, with the fields of a transaction's changes, which come last."""
        union, known = self.union(collection, parts), self._known[collection.collection_id]
        added = tuple(
            (path, own.fields[path])
            for path in own.in_order()
            if union.is_empty or path not in union.fields or own.fields[path] - union.fields[path]
        )
        if not added and (union.overflow or not own.overflow):
            return union
        key = union.version, added, own.overflow
        if (schema := known.with_own.get(key)) is None:
            last = {path: _LAST._replace(place=place) for place, (path, _) in enumerate(added)}
            merged = reduce(Schema.merged, (part.schema for part in parts), Schema())
            merged = merged.merged(Schema(0, dict(added), own.overflow, last))
            merged = add_declared_columns(merged, collection.settings, known.table)
            schema = replace(merged, version=next(self._versions))
            known.with_own.put(key, schema)
        return schema

    def keep(self, collection_ids: Set[int]) -> None:
        """Drops the cached schemas of all collections except the given ones."""
        for key in self._known.keys() - collection_ids:
            del self._known[key]


def add_declared_columns(schema: Schema, settings: CollectionSettings, table: TableCopy) -> Schema:
    """The schema as queries see it, with the columns of CREATE TABLE or of a followed table."""
    if settings.columns and not settings.converts_records:  # They describe the records.
        schema = schema.with_declared({one.name: one.sql_type for one in settings.columns})
    return schema.with_followed(table.columns, table.dropped) if table.columns else schema


def pinned_columns(schema: Schema, collection: Collection) -> bytes:
    """The value of :attr:`Pin.columns`, from the schema as queries see it."""
    settings = collection.settings
    message = catalog_pb2.PinnedColumns(
        schema=(Schema() if schema.is_empty else schema).to_proto(),
        declared=() if settings.converts_records else settings.to_proto().columns,
        table=collection.table.to_proto() if collection.table else None,
    )
    return zlib.compress(message.SerializeToString())


@lru_cache(_PINNED_MAX)
def schema_at(pin: Pin) -> Schema:
    """The schema as queries saw it at a snapshot. Its version is that of no other schema."""
    message = catalog_pb2.PinnedColumns.FromString(zlib.decompress(pin.columns))
    settings = CollectionSettings.from_proto(
        catalog_pb2.CollectionSettings(columns=message.declared)
    )
    schema = replace(Schema.from_proto(message.schema), version=-pin.created_us)
    return add_declared_columns(schema, settings, TableCopy.from_proto(message.table))


def _columns(schema: Schema) -> object:
    stored = schema.fields, schema.overflow, schema.in_order(), schema.is_empty
    return stored, schema.declared, schema.followed, schema.column_types
