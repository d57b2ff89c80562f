"""A run of a fragment that a leaf has prepared as a lookup (:mod:`leaf.query.lookup`)."""

from collections.abc import Sequence
from typing import NamedTuple

from alder.catalog.positions import PositionVector
from alder.v1 import leaf_pb2


class LookupCall(NamedTuple):
    """``values`` has the JSON of each term's values. ``cut`` is None for the newest rows."""

    plan_id: int
    collection_id: int
    shards: Sequence[int]
    cut: PositionVector | None
    values: Sequence[tuple[str, ...]]
    limit: int | None
    may_hand_over: bool


class NeedsFragment(Exception):
    """A leaf that got only the values of a lookup must get the whole fragment."""


def values_of(fragment: leaf_pb2.Fragment) -> tuple[tuple[tuple[str, ...], ...], int | None]:
    """The ``values`` of a fragment, and the ``limit`` on its rows or its top groups."""
    limit = fragment.selection.limit if fragment.selection.HasField("limit") else None
    if fragment.aggregation.HasField("top"):
        limit = fragment.aggregation.top.rows
    return (*[(*one.values_json,) for one in fragment.terms],), limit


def only_values(values: Sequence[tuple[str, ...]], limit: int | None) -> leaf_pb2.Fragment:
    """A fragment that has nothing but what :func:`values_of` reads."""
    terms = [leaf_pb2.Term(values_json=one) for one in values]
    return leaf_pb2.Fragment(terms=terms, selection=leaf_pb2.Selection(limit=limit))
