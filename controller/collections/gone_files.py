"""The catalog changes for files that leave a source; see :mod:`alder.catalog.file_changes`."""

from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from typing import Final

from alder.catalog.file_changes import (
    CHOICES,
    DELETE,
    FileChanges,
    Gone,
    GoneRange,
    NewFiles,
    Settlement,
    overlay,
    ranges_from_proto,
)
from alder.catalog.model import Collection, Snapshot, next_name
from alder.catalog.positions import PositionVector
from alder.catalog.sources import Source
from alder.common_errors import conflict, invalid
from alder.v1 import catalog_pb2, common_pb2
from controller.changes import Change, PutCollection
from controller.collections.requests import found_source

CLAIM_S: Final = 5.0
_SPANS_MAX: Final = 64


def with_gone(
    collection: Collection,
    before: Source,
    after: Source,
    request: catalog_pb2.RegisterPartitionsRequest,
) -> FileChanges:
    """The changes of a source once a request has been registered. ``after`` has its new files."""
    changes, gone = before.changes, ranges_from_proto(request.gone)
    found_us = max([changes.found_us, *request.files.found_us])
    changes = replace(
        changes, found_us=found_us, is_partial=request.is_partial, ambiguity=request.ambiguity
    )
    if gone:
        opened_us = changes.opened_us or request.searched_us
        changes = replace(changes, gone=overlay(changes.gone, gone), opened_us=opened_us)
    if collection.keyed or not changes.opened_us:
        return changes
    ends = {one.partition: one.blocks[-1].end for one in before.partitions if one.blocks}
    held = {
        (before.name, one.partition): ends.get(one.partition, 0)
        for one in after.partitions
        if one.blocks and one.blocks[-1].end != ends.get(one.partition)
    }
    return replace(changes, held=PositionVector({**held, **changes.held.offsets}))


def put_files(
    snapshot: Snapshot, collection: Collection, before: Source, after: Source, log_end: int = 0
) -> list[Change]:
    """Replaces a source of files, and makes queries wait for ``log_end``.

    During a rebuild, both copies change at once, because the log names rows by offset.
    """

    def in_copy(source: Source) -> Source:
        if (source.name, source.partitions) != (before.name, before.partitions):
            return source
        changes = replace(
            after.changes, unread=source.changes.unread, unread_us=source.changes.unread_us
        )
        return replace(source, partitions=after.partitions, changes=changes)

    names = sorted({collection.name, collection.log_topic, next_name(collection.log_topic)})
    changes: list[Change] = []
    for copy in filter(None, map(snapshot.collections.get, names)):
        ends = (log_end, *copy.initial_ends[1:]) if log_end else copy.initial_ends
        sources = tuple(map(in_copy, copy.sources))
        changes.append(PutCollection(replace(copy, sources=sources, initial_ends=ends)))
    return changes


def with_choice(collection: Collection, source: Source, removed: str, now_us: int) -> Source:
    """Chooses what happens to vanished rows. Raises AlderError(INVALID_ARGUMENT, CONFLICT)."""
    if removed not in CHOICES:
        raise invalid(f"removed must be {' or '.join(CHOICES)}, not {removed!r}")
    if source.kind.is_lake and source.removed == removed:
        return source
    if not source.kind.is_in_place:
        raise invalid(
            f"the source {source.name} of {collection.name} does not read files in place, so it "
            "has no such choice"
        )
    changes = source.changes
    if changes.settlement:
        raise conflict(f"rows of the gone files of {source.name} are being deleted; try again")
    if removed == DELETE:
        kept = (one for one in changes.gone if one.state is Gone.KEPT)
        gone = overlay(changes.gone, (one._replace(state=Gone.REOPENED) for one in kept))
        changes = replace(changes, gone=gone)
    is_open = bool(changes.open_ranges)
    changes = replace(
        changes,
        removed=removed,
        round=changes.round + 1,
        refusal="",
        is_awaited=is_open,
        opened_us=(changes.opened_us or now_us) if is_open else 0,
    )
    return replace(source, changes=changes)


def without_gone(collection: Collection) -> Collection:
    """The collection for a rebuild, which leaves out the gone files whose rows must not stay."""

    def in_copy(source: Source) -> Source:
        unwanted = {Gone.DELETED, Gone.WITHDRAWN}
        if source.removed == DELETE:
            unwanted |= {Gone.MISSING, Gone.OUTGROWN, Gone.REOPENED}
        ranges = (one for one in source.changes.gone if one.state in unwanted)
        unread = overlay((), map(_deleted, ranges))
        unread_us = max([source.changes.opened_us, *source.changes.spans_us]) if unread else 0
        return replace(source, changes=replace(source.changes, unread=unread, unread_us=unread_us))

    return replace(collection, sources=tuple(map(in_copy, collection.sources)))


@dataclass(slots=True)
class Settling:
    """Takes the steps of aggregators. Claims only save work, so they are not stored."""

    _claims: dict[tuple[int, str], tuple[str, float]] = field(default_factory=dict)

    def step(
        self,
        snapshot: Snapshot,
        collection: Collection,
        request: catalog_pb2.SettleFilesRequest,
        now_us: int,
    ) -> Sequence[Change]:
        """The changes for one request. Raises AlderError(CONFLICT) if its caller must stop."""
        source = found_source(collection, request.source)
        changes, step = source.changes, request.WhichOneof("step")
        if (request.collection_id, request.round) != (collection.collection_id, changes.round):
            raise conflict(f"the files of {source.name} have been settled meanwhile")
        self._claim((collection.collection_id, source.name), request.worker, now_us / 1e6)
        if step is None:
            return ()
        if (step == "finish") != (changes.settlement is not None):
            raise conflict(f"another aggregator is settling the files of {source.name}")
        if step == "refusal":
            changes = replace(changes, refusal=request.refusal, is_awaited=False)
        elif step == "begin":
            changes = replace(changes, refusal="", settlement=Settlement.from_proto(request.begin))
        else:
            changes = _finish(source, request.finish, now_us)
        after = replace(source, changes=changes)
        return put_files(snapshot, collection, source, after, request.finish.log_end)

    def _claim(self, key: tuple[int, str], worker: str, now_s: float) -> None:
        self._claims = {at: one for at, one in self._claims.items() if one[1] > now_s}
        if self._claims.get(key, (worker,))[0] != worker:
            raise conflict("another aggregator is settling these files")
        self._claims[key] = worker, now_s + CLAIM_S


def _finish(source: Source, outcome: catalog_pb2.SettledFiles, now_us: int) -> FileChanges:
    changes, settlement = source.changes, source.changes.settlement
    assert settlement is not None
    closed = [
        _deleted(one)
        if one.state is Gone.DELETED
        else one._replace(since_us=settlement.found_us, settled_us=one.settled_us or now_us)
        for one in ranges_from_proto(outcome.ranges)
    ]
    reopened = _reopened_by_late_files(source, settlement, closed, now_us)
    changes = replace(
        changes,
        gone=overlay(overlay(changes.gone, closed), reopened),
        unmatched=outcome.unmatched,
        round=changes.round + 1,
        settlement=None,
        is_awaited=False,
    )
    if changes.open_ranges:  # More files have gone since, and the newest files may replace them.
        held = {key: max(at, settlement.at[key]) for key, at in changes.held.offsets.items()}
        return replace(changes, held=PositionVector(held))
    begin_us = max([changes.opened_us, *changes.spans_us[-1:]])
    spans_us = (*changes.spans_us, begin_us, max(now_us, begin_us))[-2 * _SPANS_MAX :]
    return replace(changes, held=PositionVector(), opened_us=0, spans_us=spans_us)


def _reopened_by_late_files(
    source: Source, settlement: Settlement, closed: Sequence[GoneRange], now_us: int
) -> list[GoneRange]:
    """The closed ranges that files may replace which were found during the comparison.

    The tailer could not reopen them, because they were still open when it registered these files.
    """
    closed = [gone for gone in closed if gone.state is not Gone.DELETED]
    if not closed or source.changes.found_us <= settlement.found_us:
        return []
    partitions = {entry.partition: entry for entry in source.partitions}
    names = (
        file.name
        for entry in source.partitions
        for file in entry.files()
        if file.found_us > settlement.found_us and not file.first_record
    )
    late = NewFiles(names, now_us)
    reopened = []
    for gone in closed:
        for file in partitions[gone.partition].files(gone.begin):
            if file.begin >= gone.end:
                break
            if late.reopens(gone, file.name):
                reopened.append(gone._replace(state=Gone.REOPENED))
                break
    return reopened


def _deleted(gone: GoneRange) -> GoneRange:
    """Without its times, so that it can be joined with its neighbours."""
    return GoneRange(gone.partition, gone.begin, gone.end, Gone.DELETED)


def problems(snapshot: Snapshot) -> list[common_pb2.Problem]:
    """The sources because of which queries are refused."""
    return [
        common_pb2.Problem(collection=collection.name, part=one.name, message=message)
        for collection in snapshot.collections.values()
        for one in collection.changing_sources
        if (message := one.changes.ambiguity or one.changes.refusal) and not collection.topic
    ]
