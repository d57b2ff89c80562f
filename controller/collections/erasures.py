"""Computes the catalog changes of erasures, and their receipts. Does no I/O."""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from itertools import islice
from typing import Final

from alder.catalog.erasures import Erasure
from alder.catalog.model import LOG_SOURCE, Collection, Snapshot, next_name
from alder.catalog.positions import PositionVector
from alder.common_errors import conflict, invalid, over_limit
from alder.v1 import common_pb2, erasure_pb2, log_pb2
from alder_common.cluster.work_states import ERASURE_PART, WorkState
from alder_common.records.erasures import RECORDS_MAX, RecordSet
from controller.changes import Change, PutCollection
from controller.collections import rebuild

KEPT_MAX: Final = 1_000
KEPT_BYTES_MAX: Final = 16 << 20
"""Beyond these limits, a collection forgets its oldest receipts. Every snapshot has all of them."""
USUAL_US_MAX: Final = 60_000_000
"""An erasure that takes longer is reported as a problem."""
_NAMED_MAX: Final = 100
_POSITION_BYTES: Final = 16
_STORES_MAX: Final = 16
_STORE_CHARACTERS_MAX: Final = 1_024


def requested(
    collection: Collection,
    request: erasure_pb2.EraseRequest,
    log: log_pb2.OffsetsResponse,
    user: str,
    now_us: int,
) -> Erasure:
    """Makes an erasure that has no number yet. Raises AlderError(INVALID_ARGUMENT, LIMIT)."""
    if sum(len(one.steps) for one in request.records.partitions) > RECORDS_MAX:
        raise over_limit(f"ERASE may remove at most {RECORDS_MAX:,} records; narrow its condition")
    records = RecordSet.from_proto(request.records)
    ends = {one.partition: one.end_offset for one in log.partitions}
    if any(own[-1] >= ends.get(number, 0) for number, own in records.of_log.items()):
        raise invalid("a record to erase is beyond the end of the log; see `alder log status`")
    unchecked = []
    if request.quarantined:
        unchecked.append(f"not checked: {request.quarantined:,} other records in quarantine")
    if request.has_removed_rows:
        unchecked.append("not checked: records whose rows retention or history had already removed")
    unchecked += _without_rows(collection, request)
    erasure = Erasure(0, user, now_us, len(records), records.encode(), remaining=tuple(unchecked))
    if len(request.key_hashes) % 8 or len(request.document_hashes) % 8:
        raise invalid("each hash of an erased key or document must have 8 bytes")
    return replace(
        erasure,
        key_hashes=request.key_hashes,
        document_hashes=request.document_hashes,
        searched=PositionVector.from_proto(request.searched),
    )


def begun(
    snapshot: Snapshot, collection: Collection, collection_id: int, erasure: Erasure
) -> Sequence[Change]:
    """Adds an erasure. Raises AlderError(CONFLICT, LIMIT, UNSUPPORTED)."""
    rebuild.check_no_table_copy(collection, snapshot.collections.get(next_name(collection.name)))
    if collection.collection_id != collection_id:
        raise conflict(f"{collection.name} was rebuilt or replaced; repeat the statement")
    number = 1 + max((one.number for one in collection.erasures), default=0)
    records = RecordSet.decode(erasure.records)
    reached = (pin.snapshot for pin in collection.settings.pins if records.before(pin.at))
    remaining = (
        *_sources(collection, records),
        *(
            f"the groups of expired rows in {view.totals.collection}"
            for view in snapshot.definitions.values()
            if view.totals and view.totals.source == collection.name
        ),
        *(f"the target of the sink {hold.snapshot}" for hold in collection.settings.holds),
        *erasure.remaining,
    )
    erasure = replace(erasure, number=number, remaining=remaining, snapshots=tuple(reached))
    kept = [*collection.erasures, erasure]
    while len(kept) > KEPT_MAX or sum(map(_size_bytes, kept)) > KEPT_BYTES_MAX:
        if not kept.pop(0).finished_us:
            raise over_limit(
                f"{collection.name} has too many unfinished erasures; see SHOW ERASURES"
            )
    return [
        PutCollection(replace(one, erasures=tuple(kept), has_deletions=True))
        for one in readers_of(snapshot, collection)
    ]


def updated(
    snapshot: Snapshot, collection: Collection, old: Erasure, new: Erasure
) -> Sequence[Change]:
    """Replaces the entry of an erasure, unless it has changed or its collection is gone."""
    return [
        PutCollection(replace(one, erasures=tuple(new if at == old else at for at in one.erasures)))
        for one in readers_of(snapshot, collection)
        if old in one.erasures and old != new
    ]


def is_current(snapshot: Snapshot, collection: Collection, erasure: Erasure) -> bool:
    """True if the catalog still has this entry."""
    return any(erasure in one.erasures for one in readers_of(snapshot, collection))


def finished(
    collection: Collection, erasure: Erasure, others: Iterable[str], now_us: int
) -> Erasure:
    """The receipt. ``others`` are further places that may have the data."""
    stores = collection.backup_stores
    backups = [f"earlier backups in {one}" for one in stores]
    if len(stores) >= _STORES_MAX:
        backups.append("earlier backups in other stores")
    # Offsets of the log are not kept, because a restore can give them to other records.
    records = RecordSet.decode(erasure.records).outside_log.encode()
    remaining = *backups, *others, *erasure.remaining
    return replace(erasure, finished_us=now_us, records=records, waits_for="", remaining=remaining)


def with_backup_store(snapshot: Snapshot, store: str) -> Sequence[Change]:
    """Notes that all collections have a backup in a store."""
    store = store[:_STORE_CHARACTERS_MAX]
    return [
        PutCollection(replace(one, backup_stores=(*one.backup_stores, store)[-_STORES_MAX:]))
        for one in snapshot.collections.values()
        if store and store not in one.backup_stores
    ]


def problems(snapshot: Snapshot, now_us: int) -> Iterator[common_pb2.Problem]:
    """Reports each collection's oldest running erasure, if it is slow or a leaf is down."""
    down = {name for name, node in snapshot.nodes.items() if not node.live}
    for collection in snapshot.collections.values():
        erasure = next((one for one in collection.erasures if not one.finished_us), None)
        if erasure is None or collection.topic:
            continue
        replicas = *collection.fed_replicas(), *collection.in_transit
        is_blocked = erasure.waits_for and any(one.leaf in down for one in replicas)
        if is_blocked or now_us - erasure.started_us > USUAL_US_MAX:
            cause = erasure.waits_for or "the log is being rewritten, or waits for a backup"
            yield common_pb2.Problem(
                collection=collection.name,
                part=f"{ERASURE_PART}{erasure.number}",
                state=WorkState.WAITING,
                message=f"the erased data may still be on disk, because {cause}",
            )


def readers_of(snapshot: Snapshot, collection: Collection) -> list[Collection]:
    """A collection and its copy in a rebuild."""
    return [one for one in snapshot.collections.values() if one.log_topic == collection.log_topic]


def _size_bytes(erasure: Erasure) -> int:
    hashes = len(erasure.key_hashes) + len(erasure.document_hashes)
    positions = len(erasure.searched.offsets) * _POSITION_BYTES
    return len(erasure.records) + hashes + positions + sum(map(len, erasure.remaining))


def _without_rows(collection: Collection, request: erasure_pb2.EraseRequest) -> Iterator[str]:
    """Describes the parts of records that no row has, so that a query can't test them."""
    settings = collection.settings
    if request.kept_matches:
        yield f"{request.kept_matches:,} records of the log that match, although their rows don't"
    if matches := RecordSet.from_proto(request.repeated_member_matches):
        positions = (f"log/{number}/{at}" for number, own in matches.of_log.items() for at in own)
        yield (
            f"{len(matches):,} records of the log that may match in the earlier value of a "
            f"repeated member: {', '.join(islice(positions, _NAMED_MAX))}"
        )
    if request.has_untested_members:
        yield "not checked: earlier values of repeated members in other records"
    if settings.transform_sql:
        yield "not checked: fields that the transformation drops or changes"
    if request.names_only_keys:
        return
    if settings.envelope:
        yield "not checked: before images and metadata of other change events"
    elif settings.deleted_path or (collection.keyed and collection.has_external_sources):
        yield "not checked: fields of other deletion records"
    if request.conditional_patches or (settings.merge and collection.has_external_sources):
        yield "not checked: other patches that had no effect"
    if request.has_untested_tombstones:
        yield "not checked: keys and headers of other tombstones"


def _sources(collection: Collection, records: RecordSet) -> Iterator[str]:
    """Describes what may remain in the sources."""
    for source in (one for one in collection.sources if one.name != LOG_SOURCE):
        found = [
            one for one in source.partitions if (source.name, one.partition) in records.offsets
        ]
        if source.kind.is_connector:
            yield f"not checked: the originals in {source.shown_url}"
        if found and source.kind.is_stream:
            yield f"Kafka topic {source.shown_url}"
            continue
        files = [
            file
            for one in found
            for file in one.files()
            if not one.blocks
            or len(records.between((source.name, one.partition), file.begin, file.end))
        ]
        yield from (f"file {one.name}" for one in islice(files, _NAMED_MAX))
        if len(files) > _NAMED_MAX:
            yield f"{len(files) - _NAMED_MAX:,} more files of {source.shown_url}"
    if collection.settings.transform_sql:
        yield "not checked: records that the transformation leaves out"
    if any(one.skipped or one.begin_offset for one in collection.source(LOG_SOURCE).partitions):
        yield "not checked: skipped records of the log"
