"""The schemas that leaves sent, so that they send one again only if it has changed.

The version that a leaf tells counts changes, so it means something only for the same shards on the
same leaf, until one is reopened. The schema of a collection gets a version of its own here, which
stays as long as its columns do, whichever replicas are asked. Plans are cached by it.
"""

import itertools
from collections import defaultdict
from collections.abc import Sequence, Set
from dataclasses import dataclass, field, replace
from functools import reduce
from typing import Final

from alder.catalog.schema import Schema
from alder.runtime.lru import Recent
from alder.v1 import leaf_pb2

ROUTES_MAX: Final = 8
"""Sets of shards of a leaf, and sets of leaves, whose schemas are kept."""


@dataclass(frozen=True, slots=True, eq=False)
class LeafSchema:
    """The schema of some shards of a leaf, and the openings of their replicas."""

    schema: Schema
    openings: tuple[int, ...]


def schema_in(answer: leaf_pb2.PositionsResponse, known: LeafSchema | None) -> LeafSchema | None:
    """The schema of an answer to a call that named the version of ``known``.

    None if the leaf left it out, though its version may mean another schema by now.
    """
    openings = tuple(one.opening for one in answer.shards)
    sent = answer.schema
    if known is None or sent.fields or sent.version not in (0, known.schema.version):
        return LeafSchema(Schema.from_proto(sent), openings)
    return known if known.openings == openings else None


@dataclass(slots=True)
class _Known:
    by_leaf: defaultdict[str, Recent[tuple[int, ...], LeafSchema]] = field(
        default_factory=lambda: defaultdict(lambda: Recent(ROUTES_MAX))
    )
    unions: Recent[tuple[LeafSchema, ...], Schema] = field(
        default_factory=lambda: Recent(ROUTES_MAX)
    )
    newest: Schema = field(default_factory=Schema)


class Schemas:
    """The schemas by collection id. Belongs to one event loop."""

    def __init__(self) -> None:
        self._known: defaultdict[int, _Known] = defaultdict(_Known)
        self._versions = itertools.count(1)

    def of_leaf(self, collection_id: int, leaf: str) -> Recent[tuple[int, ...], LeafSchema]:
        """The cache of what a leaf sent, by the shards that it was asked for."""
        return self._known[collection_id].by_leaf[leaf]

    def union(self, collection_id: int, parts: Sequence[LeafSchema]) -> Schema:
        """The union of the schemas of some leaves."""
        known = self._known[collection_id]
        union = known.unions.get(tuple(parts))
        if union is None:
            merged = reduce(Schema.merged, (one.schema for one in parts), Schema())
            if _columns(merged) != _columns(known.newest):
                known.newest = replace(merged, version=next(self._versions))
            union = known.newest
            known.unions.put(tuple(parts), union)
        return union

    def keep(self, collection_ids: Set[int]) -> None:
        """Forgets all collections but these."""
        for key in self._known.keys() - collection_ids:
            del self._known[key]


def _columns(schema: Schema) -> object:
    return schema.fields, schema.overflow, schema.in_order()
