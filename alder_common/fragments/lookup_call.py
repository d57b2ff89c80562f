"""A run of a fragment that a leaf has prepared as a lookup (:mod:`leaf.query.lookup`)."""

from collections.abc import Sequence
from typing import NamedTuple

from alder.catalog.positions import PositionVector


class LookupCall(NamedTuple):
    """``values`` has the JSON of each term's values. ``cut`` is None for the newest rows."""

    plan_id: int
    collection_id: int
    shards: Sequence[int]
    cut: PositionVector | None
    values: Sequence[tuple[str, ...]]
    limit: int | None
