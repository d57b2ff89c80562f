"""Checks what a fragment request assumes about its shards, in place of a positions request."""

import hashlib
from collections.abc import Sequence
from typing import Final

from alder.catalog.positions import PositionVector, cut
from alder.v1 import leaf_pb2
from alder_common.catalog.schema import Schema
from alder_common.fragments.assumed_state import outdated
from alder_common.lru import LruCache
from leaf.snapshot.view import ShardView

WAIT_S_MAX: Final = 0.25
"""A longer wait for positions is left to a positions request, which knows the query's deadline."""
_FINGERPRINTS: Final[LruCache[int, tuple[Schema, int]]] = LruCache(4_096)
"""By the ``id()`` of a schema, which the entry keeps from being reused."""


def fingerprint_of(schema: Schema) -> int:
    """A hash that is equal on all replicas with the same fields, and is never 0."""
    if (found := _FINGERPRINTS.get(id(schema))) is None:
        fields = sorted((path, sorted(tags)) for path, tags in schema.fields.items())
        text = repr((fields, sorted(schema.first_seen.items()), schema.overflow))
        digest = hashlib.blake2b(text.encode(), digest_size=8).digest()
        _FINGERPRINTS.put(id(schema), found := (schema, int.from_bytes(digest) | 1))
    return found[1]


def cut_of(request: leaf_pb2.FragmentRequest, views: Sequence[ShardView]) -> PositionVector:
    """The cut at which a request reads these snapshots. Raises the error :func:`outdated`."""
    if [fingerprint_of(one.schema) for one in views] != request.assumed.schemas:
        raise outdated(f"{request.collection} has fields that the plan does not know")
    if request.assumed.reads_newest:
        return cut([one.positions for one in views])
    return PositionVector.from_proto(request.at)


def resolve(
    request: leaf_pb2.FragmentRequest, views: Sequence[ShardView]
) -> tuple[leaf_pb2.FragmentRequest, PositionVector]:
    """The same request without assumptions, and its :func:`cut_of`."""
    plain, at = leaf_pb2.FragmentRequest(), cut_of(request, views)
    plain.CopyFrom(request)
    plain.ClearField("assumed")
    plain.at.CopyFrom(at.to_proto())
    return plain, at
