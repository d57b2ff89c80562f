"""Keeps a cut from having both the gone files of a source and those that replace them.

See :mod:`alder.catalog.file_changes`.
"""

from typing import Final

from aggregator.execution.first_loads import NotLoaded
from aggregator.execution.model import Run
from alder.catalog.model import Collection
from alder.catalog.positions import PositionVector
from alder.errors import AlderError, Reason

_SLOW_CHANGE_US: Final = 20_000_000


def settled_cut(run: Run, collection: Collection, at: PositionVector) -> PositionVector:
    """The part of a cut that a query may read. Raises NotLoaded, and AlderError(OUT_OF_RANGE)."""
    offsets = dict(at.offsets)
    for source in collection.changing_sources:
        changes = source.changes
        if refusal := changes.ambiguity or changes.refusal:
            concealed = "a table that the query reads differs from its files; ask its operator"
            raise AlderError(Reason.OUT_OF_RANGE, concealed if run.lent_by else refusal)
        # A statement would change the old copy of a row after it was compared with the new one.
        is_write = run.writes_to == collection.name
        if changes.settlement or changes.is_awaited or is_write:
            raise NotLoaded(collection, source, 0, None)
        if not collection.keyed:
            # The leaves may already have files that a newer catalog holds back.
            ends = {one.partition: one.blocks[-1].end for one in source.partitions if one.blocks}
            known = {one.partition for one in source.partitions}
            for key in (one for one in at if one[0] == source.name):
                end = ends.get(key[1], at[key]) if key[1] in known else 0
                offsets[key] = min(at[key], changes.held.offsets.get(key, end))
    return PositionVector(offsets)


def slow_change_warnings(collection: Collection, now_us: int) -> list[str]:
    """Says so if queries have been reading the earlier files of a source for long."""
    return [
        f"{collection.name} lacks the latest changes of the files of {one.name}, which are still "
        "being loaded; see `alder status`"
        for one in collection.changing_sources
        if now_us - one.changes.opened_us > _SLOW_CHANGE_US
    ]
