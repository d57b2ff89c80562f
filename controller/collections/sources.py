"""The changes that adding, pausing, resuming and seeking make in the catalog. Without I/O.

The last three begin a new epoch of the collection. A leaf that knows the new epoch refuses rows
from a tailer that doesn't. So the positions that a leaf reports in the epoch of a pause are final.

A seek marks a range of offsets that is not read. No shard has read any record of that range, so the
collection's content stays a function of the log and the catalog (I1), and has every record outside
the range exactly once (I2).
"""

from collections.abc import Iterable, Sequence
from dataclasses import replace
from typing import Final

from alder.catalog.model import Collection, next_name
from alder.catalog.shards import ReplicaState
from alder.catalog.sources import SkippedRange, Source, SourcePartition
from alder.errors import AlderError, Reason
from alder.v1 import catalog_pb2
from controller.changes import CatalogState, Change, PutCollection
from controller.collections.added_sources import with_topics, with_urls
from controller.collections.requests import check_source_count, found_source
from controller.settings import ControllerSettings

SKIPPED_RANGES_MAX: Final = 1_000
"""Most ranges per partition, since every snapshot of the catalog has all of them."""


def changed(
    state: CatalogState,
    collection: Collection,
    request: catalog_pb2.ChangeSourcesRequest,
    settings: ControllerSettings,
    ranges_max: int = SKIPPED_RANGES_MAX,
) -> Sequence[Change]:
    """The change that a request asks for; none if the sources are already as it wants them.

    Raises AlderError: INVALID_ARGUMENT for an unknown source or partition, and for an offset that
    was read already; CONFLICT during a rebuild of the collection, for a seek in a source that is
    not paused, and for positions of another epoch; ALREADY_EXISTS for a URL that it has; LIMIT.
    """
    if next_name(collection.name) in state.snapshot.collections or collection.topic:
        raise AlderError(
            Reason.CONFLICT,
            f"{collection.log_topic} is being built anew from the same sources; wait until that is "
            f"done, or give it up with `alder rebuild {collection.log_topic} --abort`",
        )
    chosen = _chosen(collection, request.sources)
    sources = list(collection.sources)
    for at, source in enumerate(sources):
        if source.name in chosen:
            if request.HasField("paused"):
                sources[at] = source = replace(source, paused=request.paused)
            if request.seeks:
                _check_seekable(collection, source, chosen, request.epoch)
                sources[at] = _sought(source, request.seeks, ranges_max)
    after = collection
    if tuple(sources) != collection.sources:
        after = replace(collection, sources=tuple(sources), epoch=collection.epoch + 1)
    after = _extended(after, request, settings)
    return () if after == collection else (PutCollection(after),)


def _extended(
    collection: Collection, request: catalog_pb2.ChangeSourcesRequest, settings: ControllerSettings
) -> Collection:
    check_source_count(len(request.add_urls), settings)
    sources = with_urls(collection.sources, request.add_urls)
    if request.HasField("listed"):
        listed = found_source(collection, request.listed.source)
        sources = with_topics(sources, listed, request.listed.topics)
    if len(sources) > len(collection.sources):
        check_source_count(len(sources) - 1, settings)
    return replace(collection, sources=sources)


def check_none_paused(collection: Collection) -> None:
    """Raises AlderError(CONFLICT) if a source is paused, because a rebuild would read on in it."""
    for source in collection.sources:
        if source.paused:
            raise AlderError(
                Reason.CONFLICT,
                f"the source {source.name} of {collection.name} is paused, and building anew would "
                f"read on; let it go on first with `alder source {collection.name} resume`",
            )


def _chosen(collection: Collection, names: Sequence[str]) -> frozenset[str]:
    known = [source.name for source in collection.sources]
    unknown = sorted(set(names) - set(known))
    if unknown:
        raise AlderError(
            Reason.INVALID_ARGUMENT,
            f"the collection {collection.name} has no source {unknown[0]!r}; it has "
            f"{', '.join(known)}",
        )
    of_patterns = (one.name for one in collection.sources if one.found_by in names)
    return frozenset([*names, *of_patterns]) or frozenset(known)


def _check_seekable(
    collection: Collection, source: Source, chosen: frozenset[str], epoch: int
) -> None:
    if len(chosen) > 1:
        raise AlderError(Reason.INVALID_ARGUMENT, "to seek, name one source")
    if not source.paused:
        raise AlderError(
            Reason.CONFLICT,
            f"the source {source.name} is being read; pause it first with "
            f"`alder source {collection.name} pause {source.name}`",
        )
    if any(one.state is not ReplicaState.DROPPED for one in collection.in_transit):
        raise AlderError(
            Reason.CONFLICT,
            f"replicas of {collection.name} are on their way; wait for that or cancel it, see "
            "`alder jobs list`",
        )
    if epoch != collection.epoch:
        raise AlderError(Reason.CONFLICT, f"{collection.name} was changed meanwhile; seek again")


def _sought(source: Source, seeks: Iterable[catalog_pb2.PartitionSeek], ranges_max: int) -> Source:
    partitions = {entry.partition: entry for entry in source.partitions}
    for seek in seeks:
        if seek.partition not in partitions:
            raise AlderError(
                Reason.INVALID_ARGUMENT,
                f"the source {source.name} has no partition {seek.partition}",
            )
        partitions[seek.partition] = _passed(source, partitions[seek.partition], seek, ranges_max)
    return replace(
        source, partitions=tuple(partitions[entry.partition] for entry in source.partitions)
    )


def _passed(
    source: Source, entry: SourcePartition, seek: catalog_pb2.PartitionSeek, ranges_max: int
) -> SourcePartition:
    if not 0 <= seek.position <= seek.offset:
        raise AlderError(
            Reason.INVALID_ARGUMENT,
            f"{source.name}/{entry.partition} has been read up to offset {seek.position}, so what "
            f"is from {seek.offset} on is there, once; reading it again would change nothing. To "
            "build everything from the log again, use `alder rebuild`",
        )
    # Skipped ranges after the position were not reached yet, so this seek replaces them.
    skipped = [
        replace(one, end=min(one.end, seek.position))
        for one in entry.skipped
        if one.begin < seek.position
    ]
    if seek.offset > seek.position:
        begin = seek.position
        if skipped and skipped[-1].end >= begin:
            begin = skipped.pop().begin
        skipped.append(SkippedRange(begin, seek.offset))
    if len(skipped) > ranges_max:
        raise AlderError(
            Reason.LIMIT,
            f"{source.name}/{entry.partition} would have more than {ranges_max} ranges that are "
            "not read",
        )
    return replace(entry, skipped=tuple(skipped))
