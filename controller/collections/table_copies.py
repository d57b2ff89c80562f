"""Computes the catalog changes for the copies of a followed table. Does no I/O.

See :mod:`alder.catalog.table_copy`. A connector repeats its request until the catalog agrees with
it. So a copy that does not serve yet can be removed at any time, and is then indexed again.
"""

from collections.abc import Sequence
from dataclasses import replace

from alder.catalog.model import LOG_SOURCE, Collection, next_name
from alder.catalog.sources import SkippedRange
from alder.catalog.table_copy import TableCopy
from alder.common_errors import conflict
from alder.v1 import catalog_pb2
from controller.changes import CatalogState, Change, PutCollection, RemoveCollection
from controller.collections import rebuild
from controller.collections.sources import joined


def declared(
    state: CatalogState, serving: Collection, request: catalog_pb2.DeclareTableRequest
) -> Sequence[Change]:
    """Stores what a connector says about a copy. Raises AlderError(CONFLICT, UNSUPPORTED)."""
    names = {one.name for one in serving.sources}
    if serving.source(LOG_SOURCE).topic_id != request.topic_id or request.source not in names:
        raise conflict(f"the source {request.source} of {serving.name} was removed")
    wanted = TableCopy.from_proto(request.table)
    if wanted.is_outdated:
        return () if serving.outdated() is serving else (PutCollection(serving.outdated()),)
    built = state.snapshot.collections.get(next_name(serving.name))
    readers = [one for one in (serving, built) if one and one.copy_begin == wanted.begin]
    version = 1 + max(
        (one.table.version for one in (serving, built) if one and one.table), default=0
    )
    if readers:
        if readers[0] is built and built.collection_id == request.swap_id:
            return rebuild.finished(state, serving, request.swap_id)
        return [
            PutCollection(replace(one, table=replace(wanted, version=version)))
            for one in readers
            if not wanted.declares_same(one.table)
        ]
    if built and built.copy_begin == serving.copy_begin:
        raise conflict(
            f"{serving.name} is being rebuilt, so its table can't be copied; finish or abort "
            f"`alder rebuild {serving.name}`"
        )
    new = _from_offset(replace(serving, table=replace(wanted, version=version + 1)), wanted.begin)
    return [
        *([RemoveCollection(built.name)] if built else []),
        PutCollection(serving.outdated()),
        PutCollection(rebuild.copy_of(state, new)),
    ]


def _from_offset(collection: Collection, begin: int) -> Collection:
    """Skips the earlier copies, which the log may have trimmed."""
    log = collection.source(LOG_SOURCE)
    partitions = tuple(
        replace(one, skipped=tuple(joined([*one.skipped, SkippedRange(0, begin)])))
        if one.partition == 0
        else one
        for one in log.partitions
    )
    sources = (replace(log, partitions=partitions) if s is log else s for s in collection.sources)
    return replace(collection, sources=tuple(sources))
