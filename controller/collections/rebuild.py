"""Computes the catalog changes of a rebuild. Does no I/O.

A rebuild creates a second collection beside the collection that serves queries. The new collection
has its own id, shards and positions, and reads the same sources from their beginning. One commit
then replaces the old collection with the new one, so queries see either the old or the new
collection, never a mixture.
"""

from collections.abc import Sequence
from dataclasses import replace
from operator import attrgetter

from alder.catalog.baseline import KeyForm
from alder.catalog.model import LOG_SOURCE, Collection, next_name
from alder.catalog.positions import PositionVector
from alder.catalog.sources import SkippedRange, SourcePartition
from alder.common_errors import conflict, invalid
from alder.errors import AlderError, Reason
from alder.v1 import catalog_pb2, log_pb2
from controller.changes import CatalogState, Change, PutCollection, RemoveCollection
from controller.collections.requests import check_shard_count, colocated_with
from controller.collections.sources import joined
from controller.placement.colocation import join_group
from controller.placement.new_shards import place_shards


def without_lost(
    collection: Collection, offsets: log_pb2.OffsetsResponse, topic_begins: PositionVector
) -> Collection:
    """Returns a copy of the collection in which the offsets that are gone are marked as skipped.

    These are the log's lost offsets, and all before the log's start and before ``topic_begins``.
    All replicas then skip the same offsets, so the collection's content stays deterministic
    (invariant I1).
    """
    begins = topic_begins.merged(log_begins(offsets))
    lost = {(LOG_SOURCE, one.partition): one.lost for one in offsets.partitions}

    def skipping(source: str, entry: SourcePartition) -> SourcePartition:
        key = source, entry.partition
        gone = [SkippedRange(one.begin, one.end) for one in lost.get(key, ())]
        gone.append(SkippedRange(entry.begin_offset, begins[key]))
        return replace(entry, skipped=tuple(joined([*entry.skipped, *gone])))

    sources = (
        replace(source, partitions=tuple(skipping(source.name, one) for one in source.partitions))
        for source in collection.sources
    )
    return replace(collection, sources=tuple(sources))


def log_begins(offsets: log_pb2.OffsetsResponse) -> PositionVector:
    """The first offset that each partition of the log still has."""
    return PositionVector(
        {(LOG_SOURCE, one.partition): one.begin_offset for one in offsets.partitions}
    )


def check_sources(request: catalog_pb2.RebuildRequest, missing: str) -> None:
    """Rejects a rebuild if records that the collection has ingested are gone from its sources.

    The argument ``missing`` describes those records. If it is not empty, this function raises
    AlderError(OUT_OF_RANGE).
    """
    if not missing:
        return
    name = request.name
    earliest, remove = "The option --from-earliest", f"`alder source {name} remove SOURCE`"
    if request.accept_loss:
        # Other rebuilds are refused as long as the log lacks records.
        options = "".join(f" --remove-source {one}" for one in request.remove_sources)
        command = f"alder log accept-loss {name}{options}"
        earliest = f"`{command} --from-earliest`"
        remove = f"`{command}{' --from-earliest' * request.from_earliest} --remove-source SOURCE`"
    remedy = f"{remove} gives up a whole source"
    if not request.from_earliest:
        remedy = f"{earliest} gives up the oldest records of the log and of topics, and {remedy}"
    raise AlderError(
        Reason.OUT_OF_RANGE,
        f"{name} can't be rebuilt without losing rows: {missing}. It is left as it is. {remedy}",
    )


def check_serves(collection: Collection) -> None:
    """Raises AlderError(INVALID_ARGUMENT) if the collection is the unfinished copy of a rebuild."""
    if collection.topic:
        raise invalid(
            f"{collection.name} is the unfinished copy of a rebuild; use the name "
            f"{collection.topic}"
        )


def begun(
    state: CatalogState, wanted: Collection, shards: int = 0, colocate_with: str | None = None
) -> Sequence[Change]:
    """Returns the catalog change that starts a rebuild by adding a new copy of the collection.

    ``wanted`` is the serving collection with the settings and sources of the new copy. For the
    other arguments, see RebuildRequest. Returns no change if the same rebuild is already running.
    Raises AlderError(CONFLICT) if another one is.
    """
    wanted, founders = _with_layout(state, wanted, shards, colocate_with)
    known = state.snapshot.collections.get(next_name(wanted.name))
    if known is not None:
        check_no_table_copy(wanted, known)
        definition = attrgetter("settings", "time_path", "removed_sources", "sharded_by")
        has_layout = (shards in (0, len(known.shards))) and known.group == wanted.group
        if definition(known) != definition(wanted) or not has_layout:
            raise conflict(
                f"{wanted.name} is being rebuilt with another transformation, other settings or "
                "other sources; repeat the command that began that rebuild, or abort it with "
                f"`alder rebuild {wanted.name} --abort`"
            )
        if known.source(LOG_SOURCE).partitions != wanted.source(LOG_SOURCE).partitions:
            raise conflict(
                f"{wanted.name} is being rebuilt with records that have since been lost; abort "
                f"that rebuild first with `alder rebuild {wanted.name} --abort`"
            )
        return ()
    return (*map(PutCollection, founders), PutCollection(copy_of(state, wanted)))


def _with_layout(
    state: CatalogState, wanted: Collection, shards: int, colocate_with: str | None
) -> tuple[Collection, Sequence[Collection]]:
    """The new copy with its group and slot ranges, and the founders of a new group."""
    check_shard_count(shards)
    if colocate_with:
        other = colocated_with(state.snapshot, colocate_with, shards)
        if other.name == wanted.name:
            raise invalid(f"{wanted.name} can't be colocated with itself")
        return join_group(state.snapshot, replace(wanted, key_form=KeyForm.NORMAL), other)
    if colocate_with is not None:
        wanted = replace(wanted, group=0)
    if wanted.group and (shards not in (0, len(wanted.shards)) or not wanted.sharded_by):
        raise invalid(
            f"{wanted.name} is colocated with other collections, so it needs a shard key, and has "
            "their shards; use `alder split`, or leave the group with --colocate-with ''"
        )
    if shards:
        wanted = replace(wanted, shards=place_shards(state.snapshot, shards, 1), next_shard=0)
    return wanted, ()


def copy_of(state: CatalogState, wanted: Collection) -> Collection:
    """The empty collection that is filled beside the serving one."""
    placed = wanted.shards
    if not wanted.group:
        placed = place_shards(state.snapshot, len(wanted.shards), wanted.replicas)
    return replace(
        wanted,
        name=next_name(wanted.name),
        collection_id=state.next_collection_id,
        sources=tuple(
            replace(one, first_partitions=sum(not entry.name for entry in one.partitions))
            for one in wanted.sources
        ),
        shards=tuple(
            replace(old, leaf=new.leaf, other_leaves=new.other_leaves)
            for old, new in zip(wanted.shards, placed, strict=True)
        ),
        in_transit=(),
        epoch=1,
        topic=wanted.name,
        key_form=KeyForm.NORMAL,
        has_untyped_keys=False,
        baseline=None,
        diverged_shards=(),
        verdicts=(),
        lost_objects=(),
    )


def check_no_table_copy(serving: Collection, built: Collection | None) -> None:
    """Raises AlderError(CONFLICT) if it is a connector that fills the new copy."""
    if built and built.copy_begin != serving.copy_begin:
        raise conflict(
            f"the table of {serving.name} is being copied again; wait until that is done"
        )


def finished(state: CatalogState, serving: Collection, collection_id: int) -> Sequence[Change]:
    """Returns the catalog changes that replace the serving collection with its rebuilt copy.

    Returns no changes if the replacement has already happened. Raises AlderError(CONFLICT) if no
    copy with ``collection_id`` is being built.
    """
    if serving.collection_id == collection_id:
        return ()
    built = state.snapshot.collections.get(next_name(serving.name))
    if built is None or built.collection_id != collection_id:
        raise conflict(
            f"the rebuild of {serving.name} was aborted meanwhile; run the command again"
        )
    serves = replace(built, name=serving.name, topic="", epoch=built.epoch + 1)
    if not built.has_deletions:
        # All later deletions name the records as the copy has read them.
        sources = tuple(replace(one, has_old_offsets=False) for one in built.sources)
        serves = replace(serves, sources=sources)
    return (RemoveCollection(built.name), PutCollection(serves))


def aborted(state: CatalogState, serving: Collection) -> Sequence[Change]:
    """Returns the catalog change that aborts a rebuild by removing the unfinished copy, if any."""
    name = next_name(serving.name)
    return (RemoveCollection(name),) if name in state.snapshot.collections else ()
