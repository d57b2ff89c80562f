"""Computes the catalog changes that add, remove, pause, resume and seek sources. Does no I/O.

Pause, resume and seek start a new epoch of the collection. Once a leaf has received the new epoch,
it rejects rows from tailers that still use an older epoch. After a pause, the leaf's positions in
the paused source therefore stop changing as soon as the leaf receives the new epoch.

A seek marks a range of offsets as skipped. No shard has read any record of that range, so all
shards skip the same records. The collection's content is therefore still determined by the log and
the catalog (invariant I1), and includes every record outside the range exactly once (I2).
"""

import time
from collections.abc import Iterable, Sequence
from dataclasses import replace
from typing import Final

from alder.catalog.model import LOG_SOURCE, Collection, next_name
from alder.catalog.shards import ReplicaState
from alder.catalog.sources import SkippedRange, Source, SourcePartition
from alder.common_errors import conflict, invalid, over_limit
from alder.v1 import catalog_pb2
from controller.changes import CatalogState, Change, PutCollection, RemoveCollection
from controller.collections import connectors, gone_files
from controller.collections.added_sources import with_topics, with_urls
from controller.collections.deletions import check_not_truncated
from controller.collections.requests import check_source_count, found_source
from controller.settings import ControllerSettings

SKIPPED_RANGES_MAX: Final = 1_000
"""The maximum number of offset ranges per partition that seeks may skip.

The number is limited because every catalog snapshot contains all ranges.
"""


def changed(
    state: CatalogState,
    collection: Collection,
    request: catalog_pb2.ChangeSourcesRequest,
    settings: ControllerSettings,
    ranges_max: int = SKIPPED_RANGES_MAX,
) -> Sequence[Change]:
    """Returns the catalog change that adds, removes, pauses, resumes or seeks sources.

    Returns no change if the sources are already in the requested state.

    Raises AlderError: INVALID_ARGUMENT for an unknown source or partition, or a seek to an offset
    that was already read; CONFLICT during a rebuild of the collection, for a seek in a source that
    is not paused, for a seek that is based on an outdated epoch, or for the removal of a source
    that has partitions; ALREADY_EXISTS for a duplicate URL; LIMIT.
    """
    built = state.snapshot.collections.get(next_name(collection.name))
    if collection.topic or (built and built.copy_begin == collection.copy_begin):
        raise conflict(
            f"{collection.log_topic} is being rebuilt from the same sources; wait until the "
            f"rebuild is done, or abort it with `alder rebuild {collection.log_topic} --abort`"
        )
    chosen = _chosen(collection, request.sources)
    sources = list(collection.sources)
    for at, source in enumerate(sources):
        if source.name in chosen:
            if request.HasField("paused"):
                sources[at] = source = replace(source, paused=request.paused)
            if request.seeks:
                _check_seekable(collection, source, chosen, request.epoch)
                sources[at] = _sought(collection.name, source, request.seeks, ranges_max)
    after = collection
    if tuple(sources) != collection.sources:
        after = replace(collection, sources=tuple(sources), epoch=collection.epoch + 1)
    for source in after.with_found(request.remove_sources):
        if source.partitions and source.name != LOG_SOURCE:
            raise conflict(
                f"{after.name} may have rows of {source.name}, so only a rebuild can remove that "
                f"source; run `alder source {after.name} remove {' '.join(request.remove_sources)}`"
            )
    if request.removed:
        after = _with_choice(after, request.sources, request.removed)
    after = _extended(without_sources(after, request.remove_sources), request, settings)
    connectors.check_added(state.snapshot, after, request.add_urls)
    if request.copy_again:
        after = _with_copy_requested(after)
    elif not any(one.kind.is_database for one in after.sources):
        after = after.outdated(False)
    if after == collection:
        return ()
    # A new copy of its table has the old sources, so the connector must begin that again.
    return *([RemoveCollection(built.name)] if built else []), PutCollection(after)


def _with_choice(collection: Collection, names: Sequence[str], removed: str) -> Collection:
    """Without names, the choice is for all sources that read files in place."""
    names = names or [one.name for one in collection.sources if one.kind.is_in_place]
    if not names:
        raise invalid(f"{collection.name} has no source that reads files in place")
    now_us = time.time_ns() // 1_000
    sources = (
        gone_files.with_choice(collection, one, removed, now_us) if one.name in names else one
        for one in collection.sources
    )
    return replace(collection, sources=tuple(sources))


def _with_copy_requested(collection: Collection) -> Collection:
    sources = tuple(
        replace(one, copies_requested=one.copies_requested + 1)
        if one.kind.is_database or one.kind.is_lake
        else one
        for one in collection.sources
    )
    if sources == collection.sources:
        raise invalid(f"{collection.name} follows no PostgreSQL or lake table; see `alder rebuild`")
    return replace(collection.outdated(not collection.has_lake_sources), sources=sources)


def _extended(
    collection: Collection, request: catalog_pb2.ChangeSourcesRequest, settings: ControllerSettings
) -> Collection:
    check_source_count(len(request.add_urls), settings)
    sources = with_urls(
        collection.sources, request.add_urls, collection.removed_sources, request.within
    )
    if request.HasField("listed"):
        listed = found_source(collection, request.listed.source)
        sources = with_topics(sources, listed, request.listed.topics, collection.removed_sources)
    if len(sources) > len(collection.sources):
        check_source_count(len(sources) - 1, settings)
        check_not_truncated(collection, "another source")
    return replace(collection, sources=sources)


def without_sources(collection: Collection, names: Sequence[str]) -> Collection:
    """Removes sources, with the topics that their patterns found. Ignores those already removed.

    Raises AlderError(INVALID_ARGUMENT) for the log, and for an unknown name.
    """
    if LOG_SOURCE in names:
        raise invalid(
            f"the log of {collection.name} can't be removed; to stop reading it, run `alder source "
            f"{collection.name} pause {LOG_SOURCE}`"
        )
    names = [name for name in names if name not in collection.removed_sources]
    if not names:
        return collection
    gone = _chosen(collection, names)
    return replace(
        collection,
        sources=tuple(one for one in collection.sources if one.name not in gone),
        removed_sources=(*collection.removed_sources, *sorted(gone)),
    )


def check_none_paused(collection: Collection) -> None:
    """Checks before a rebuild that no source is paused. Raises AlderError(CONFLICT).

    A rebuild would read beyond the position at which the source was paused.
    """
    for source in collection.sources:
        if source.paused:
            raise conflict(
                f"the source {source.name} of {collection.name} is paused, and a rebuild would "
                "read past the paused position; resume it first with `alder source "
                f"{collection.name} resume`"
            )


def joined(ranges: Iterable[SkippedRange]) -> list[SkippedRange]:
    """Sorts ranges, joins those that overlap or touch, and drops the empty ones."""
    found: list[SkippedRange] = []
    for begin, end in sorted((one.begin, one.end) for one in ranges if one.begin < one.end):
        if found and found[-1].end >= begin:
            found[-1] = SkippedRange(found[-1].begin, max(found[-1].end, end))
        else:
            found.append(SkippedRange(begin, end))
    return found


def _chosen(collection: Collection, names: Sequence[str]) -> frozenset[str]:
    known = [source.name for source in collection.sources]
    unknown = sorted(set(names) - set(known))
    if unknown:
        raise invalid(
            f"the collection {collection.name} has no source {unknown[0]!r}; it has "
            f"{', '.join(known)}"
        )
    return frozenset(one.name for one in collection.with_found(names)) or frozenset(known)


def _check_seekable(
    collection: Collection, source: Source, chosen: frozenset[str], epoch: int
) -> None:
    if len(chosen) > 1:
        raise invalid("a seek applies to a single source; name one source")
    if not source.paused:
        raise conflict(
            f"the source {source.name} is being read; pause it first with "
            f"`alder source {collection.name} pause {source.name}`"
        )
    if any(one.state is not ReplicaState.DROPPED for one in collection.in_transit):
        raise conflict(
            f"replicas of {collection.name} are being moved or created; find the job with `alder "
            "jobs list`, and wait for it or cancel it with `alder jobs cancel ID`"
        )
    if epoch != collection.epoch:
        raise conflict(
            f"{collection.name} was changed meanwhile by another request, so the seek was not "
            "applied; seek again"
        )


def _sought(
    name: str, source: Source, seeks: Iterable[catalog_pb2.PartitionSeek], ranges_max: int
) -> Source:
    partitions = {entry.partition: entry for entry in source.partitions}
    for seek in seeks:
        if seek.partition not in partitions:
            raise invalid(f"the source {source.name} has no partition {seek.partition}")
        if not 0 <= seek.position <= seek.offset:
            raise invalid(
                f"can't seek back to {seek.offset}: {source.name}/{seek.partition} has been read "
                f"up to offset {seek.position}, and reading records again would change nothing. "
                f"Resume with `alder source {name} resume`; after that, `alder rebuild {name}` "
                "can build everything from the sources again"
            )
        partitions[seek.partition] = _passed(source, partitions[seek.partition], seek, ranges_max)
    return replace(
        source, partitions=tuple(partitions[entry.partition] for entry in source.partitions)
    )


def _passed(
    source: Source, entry: SourcePartition, seek: catalog_pb2.PartitionSeek, ranges_max: int
) -> SourcePartition:
    # Skipped ranges after the position were not reached yet, so this seek replaces them.
    skipped = [
        replace(one, end=min(one.end, seek.position))
        for one in entry.skipped
        if one.begin < seek.position
    ]
    skipped = joined([*skipped, SkippedRange(seek.position, seek.offset)])
    if len(skipped) > ranges_max:
        raise over_limit(
            f"{source.name}/{entry.partition} would have more than {ranges_max} skipped ranges, "
            "which is the limit"
        )
    return replace(entry, skipped=tuple(skipped))
