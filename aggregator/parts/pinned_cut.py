"""All that the rows and columns of a part depend on, which the client passes to any aggregator.

Positions alone are not enough. Later rows add fields and types, so the fields are pinned too. A
rebuild, an erasure, a redrive or a new version of a view changes the rows at the same positions, so
reading a part fails after them.
"""

import hashlib
from dataclasses import replace
from typing import NamedTuple

from msgspec import Struct

from aggregator.execution.authorize import Authorized
from aggregator.execution.model import Cut
from aggregator.gather.schemas import add_declared_columns
from aggregator.reads.plan import State
from aggregator.statement.table_name import TableName
from alder.catalog.model import Collection
from alder.catalog.positions import PositionVector
from alder.catalog.table_copy import TableCopy
from alder.common_errors import conflict, invalid
from alder.errors import AlderError
from alder_common.catalog.schema import Schema


class ShardRewrites(NamedTuple):
    """The slots of a shard, and its ``rewrites`` (see ShardPositions in ``leaf.proto``)."""

    slot_begin: int
    slot_end: int
    rewrites: int


class PinnedCollection(Struct, frozen=True, array_like=True):
    """A collection when the cut was taken.

    ``definition``: a hash of what the catalog says about its rows. ``fields``: the stored types of
    each path, in the order of columns. ``rewritten``: the shards that had been rewritten.
    """

    definition: int
    fields: dict[str, frozenset[str]]
    rewritten: list[ShardRewrites]

    @classmethod
    def of(cls, collection: Collection, state: State) -> PinnedCollection:
        """Pins the state that the leaves have reported."""
        schema = state.schema
        paths = [] if schema.only_declared else schema.in_order()
        rewritten = [
            ShardRewrites(one.slot_begin, one.slot_end, state.rewrites[one.shard])
            for one in collection.shards
            if one.shard in state.rewrites
        ]
        return cls(_hash_definition(collection), {p: schema.fields[p] for p in paths}, rewritten)

    def check_definition(self, collection: Collection) -> None:
        """Raises AlderError(CONFLICT) unless this is still the same collection."""
        if _hash_definition(collection) != self.definition:
            raise _changed("a collection was rebuilt, replaced, restored or altered")

    def check_rewrites(self, collection: Collection, state: State) -> None:
        """Raises AlderError(CONFLICT) if rows at earlier positions may have changed."""
        for shard in collection.shards:
            # A shard inherits the marks of all its parents' rewrites, and each rewrite adds one.
            inherited = (
                one.rewrites
                for one in self.rewritten
                if one.slot_begin < shard.slot_end and shard.slot_begin < one.slot_end
            )
            if state.rewrites.get(shard.shard, 0) != max(inherited, default=0):
                raise _changed("rows were erased or redriven")

    def restore_state(self, collection: Collection, state: State) -> State:
        """The current state with the pinned fields. Raises AlderError(CONFLICT)."""
        self.check_definition(collection)
        self.check_rewrites(collection, state)
        current = state.schema
        # A client can forge the fields, so it may only leave out some of the real ones.
        for path, types in self.fields.items():
            if path not in current.fields or not types <= current.fields[path]:
                raise _changed("a collection has lost fields")
        schema = Schema(fields=self.fields, overflow=current.overflow)
        schema = add_declared_columns(schema, collection.settings, collection.table or TableCopy())
        # Plans are cached by this version. Those of current schemas are positive.
        types_by_path = [(path, sorted(types)) for path, types in self.fields.items()]
        version = -_hash(self.definition, types_by_path, current.overflow)
        return replace(state, schema=replace(schema, version=version))


class PinnedCut(Struct, frozen=True, array_like=True):
    """A cut of several collections.

    ``positions``: by the collection's name with the table's AS OF. ``collections``: by name.
    ``definitions``: a hash of each view, and of each value of the reader that a statement uses.
    """

    now_us: int
    positions: dict[str, str]
    collections: dict[str, PinnedCollection]
    definitions: dict[str, int]

    @classmethod
    def of(cls, at: Cut, allowed: Authorized, now_us: int) -> PinnedCut:
        """Pins the cut that was selected for a statement."""
        return cls(
            now_us,
            {_key(name, one): str(at.positions[name]) for name, one in at.collections.items()},
            {one.name: PinnedCollection.of(one, at.states[key]) for key, one in at.by_id().items()},
            _hash_definitions(allowed),
        )

    def check_statement(self, allowed: Authorized, is_lent: bool) -> None:
        """Raises AlderError if a view or a value of the reader is not that of the cut."""
        for name, value in _hash_definitions(allowed).items():
            if self.definitions.get(name, value) != value:
                raise _changed("a view, the user or one of the user's claims has changed")
        # With borrowed privileges, any other view would get to read the past.
        if is_lent and not allowed.pinned.keys() <= self.definitions.keys():
            raise _not_covered()

    def positions_of(self, table: str, collection: Collection) -> PositionVector:
        """The positions of a statement's table. Raises AlderError: INVALID_ARGUMENT, CONFLICT."""
        if _key(table, collection) not in self.positions or collection.name not in self.collections:
            raise _not_covered()
        self.collections[collection.name].check_definition(collection)
        return PositionVector.from_text(self.positions[_key(table, collection)])

    def restore(self, at: Cut) -> Cut:
        """The current replicas with the pinned positions and fields. Raises AlderError."""
        positions = {name: self.positions_of(name, one) for name, one in at.collections.items()}
        states = {
            key: self.collections[one.name].restore_state(one, at.states[key])
            for key, one in at.by_id().items()
        }
        return replace(at, positions=positions, states=states, unindexed=())


def _key(table: str, collection: Collection) -> str:
    return replace(TableName.decode(table), name=collection.name).encode()


def _hash_definition(collection: Collection) -> int:
    table = collection.table or TableCopy()
    return _hash(
        collection.collection_id,
        collection.restore_id,
        collection.settings.first_periods.retain_us,
        [(one.name, one.sql_type) for one in collection.settings.columns],
        [(one.name, one.sql_type, one.labels, one.default) for one in table.columns],
        collection.lost_objects,
    )


def _hash_definitions(allowed: Authorized) -> dict[str, int]:
    views = {
        name: _hash(one.version.number, one.version.sql) for name, one in allowed.pinned.items()
    }
    return {**views, **{f"@{use}": _hash(value) for use, value in allowed.statement.reader}}


def _hash(*values: object) -> int:
    return int.from_bytes(hashlib.sha256(repr(values).encode()).digest()[:8])


def _changed(what: str) -> AlderError:
    return conflict(
        f"{what} after the cut was taken, so its parts may no longer have the same rows; read all "
        "parts again at a new cut"
    )


def _not_covered() -> AlderError:
    return invalid(
        "the statement reads a table that the cut does not cover; take one cut of all its "
        "collections and views"
    )
