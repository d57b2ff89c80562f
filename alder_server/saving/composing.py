"""Puts the restore points of one time together, in the form of a backup. Calls block."""

import math
from collections.abc import Container, Iterator, Mapping, Sequence
from copy import copy
from dataclasses import dataclass, field, replace

from alder.catalog.model import LOG_SOURCE, Collection, Snapshot
from alder.catalog.positions import EVERY_COLLECTION, PositionVector
from alder.common_errors import corrupt, invalid
from alder.errors import AlderError, Reason
from alder.v1.backup_pb2 import BackupManifest, CheckpointPart
from alder.v1.storage_pb2 import RestorePoint, SavedLog
from alder_common.backup.manifest import LOG, leaf_folder
from alder_common.backup.ownership import servers_in
from alder_common.backup.point_choice import around, server_at, time_text
from alder_common.backup.points import (
    DROPPED,
    OF_CATALOG,
    Point,
    as_chunk,
    by_subject,
    is_dropped,
    listed_points,
    read_point,
)
from alder_common.backup.store import BackupStore
from alder_log.archive.reader import ArchiveReader
from alder_log.guard import topic_of
from alder_log.kafka.url import is_in_kafka
from alder_log.topics import TopicSpec
from alder_server.saving import contents
from alder_server.saving.whole_commits import RestoreTimes
from controller.changes import CatalogState
from controller.election.encoding import decode_state
from upgrade.catalog import read_collection


@dataclass
class Composed:
    """A saved state of a server.

    ``to`` has the positions at which logs must be cut to show the wanted time. ``notes`` tell the
    operator where the state differs from what was asked for.
    """

    manifest: BackupManifest
    catalog: CatalogState
    logs: dict[TopicSpec, SavedLog] = field(default_factory=dict)
    to: dict[str, PositionVector] = field(default_factory=dict)
    notes: list[str] = field(default_factory=list)


class Composer:
    """Reads the points of one store. Methods raise AlderError and OSError."""

    def __init__(self, store: BackupStore) -> None:
        self._store, self._reader = store, ArchiveReader(store)
        self._listed = listed_points(store)
        self._notes: list[str] = []
        self._own: dict[str, list[Point]] = {}

    @property
    def has_points(self) -> bool:
        """True if a server can be restored from points."""
        return any(one.subject == OF_CATALOG for one in self._listed)

    def compose(self, at_us: int | None, wanted: str) -> Composed:
        """The state of a server at a time, by default the newest state of the store."""
        self._times = RestoreTimes(at_us)
        while True:
            self._notes = []
            composed = self._compose(at_us, wanted)
            if not self._times.move_back():
                composed.notes += self._times.notes()
                return composed

    def _compose(self, at_us: int | None, wanted: str) -> Composed:
        saved = {one.server for one in self._listed if one.subject == OF_CATALOG}
        servers = {name: one for name, one in servers_in(self._store).items() if name in saved}
        if not servers:
            raise invalid(f"{self._store.location} has no restore points; restore a backup by --id")
        server = server_at(servers, at_us, wanted)
        self._own = dict(by_subject([one for one in self._listed if one.server == server]))
        first_us = self._own[OF_CATALOG][0].saved_us
        catalog_us = self._times.of(OF_CATALOG)
        then, newest = self._around(OF_CATALOG, catalog_us)[0], self._around(OF_CATALOG, None)[0]
        if then is None or newest is None:
            raise invalid(
                f"the store has the server {server} only since {time_text(first_us + 10**6)}"
            )
        used, later = around(self._own[OF_CATALOG], catalog_us)
        assert used is not None
        edited_us = then.edited_us if used.saved_us > first_us else {}
        state, newest_state = (
            decode_state(one.catalog, self._store.url, read_collection) for one in (then, newest)
        )
        self._times.note_catalog(used.saved_us, edited_us, state.next_collection_id, later is None)
        catalog = _combined(state, newest_state)
        last_us = servers[server].written_us
        manifest = BackupManifest(
            backup_id=server, run=server, created_us=min(at_us or last_us, last_us)
        )
        manifest.parts.add(directory="")
        composed = Composed(manifest, catalog, notes=self._notes)
        names = then.unsaved
        revisions = [
            self._add(composed, topic_id, names.get(topic_id, "")) for topic_id in then.topic_ids
        ]
        revisions += self._add_unlisted(composed, then.topic_ids, names, at_us)
        for name in sorted({*names.values()} - composed.catalog.snapshot.collections.keys()):
            self._notes.append(f"{name} is missing, because none of its records were saved by then")
        snapshot = replace(composed.catalog.snapshot, revision=max([newest.revision, *revisions]))
        composed.catalog = replace(composed.catalog, snapshot=snapshot)
        if composed.logs or not revisions:
            partitions = (one for log in composed.logs.values() for one in log.partitions)
            objects = [as_chunk(one) for partition in partitions for one in partition.objects]
            manifest.parts.add(directory=LOG, objects=objects, storage=self._store.url)
        manifest.parts[0].storage = self._store.url
        return composed

    def earlier(self, composed: Composed, names: Container[str]) -> Iterator[BackupManifest]:
        """Older shards of some collections, newest first, for a restore to a position."""
        snapshot = composed.catalog.snapshot
        entries = [
            one
            for one in snapshot.collections.values()
            if one.log_topic in names or EVERY_COLLECTION in names
        ]
        own = (
            at for topic_id in {*map(contents.topic_id_of, entries)} for at in self._own[topic_id]
        )
        found: dict[str, list[CheckpointPart]] = {}
        for point in sorted(own, key=lambda one: -one.saved_us):
            if content := self._read(point):
                found[point.subject] = list(self._shards(snapshot, entries, content))
                if len(found) == len({*map(contents.topic_id_of, entries)}):
                    parts = (part for some in found.values() for part in some)
                    yield BackupManifest(run=composed.manifest.run, parts=parts)

    def _add_unlisted(
        self, composed: Composed, listed: Sequence[str], names: Mapping[str, str], at_us: int | None
    ) -> Iterator[int]:
        """Adds the collections that are too new for the catalog's point, or not yet dropped.

        Of those with one name, it prefers the one in the catalog's ``names``, then one that was
        dropped later, and then the newest.
        """
        until_us, known = math.inf if at_us is None else at_us, {OF_CATALOG, *listed}
        found = [
            own
            for topic_id, own in self._own.items()
            if own
            and topic_id not in known
            and not (is_dropped(own) and own[-1].saved_us <= until_us)
        ]
        found.sort(
            key=lambda own: (own[0].subject not in names, not is_dropped(own), -own[0].saved_us)
        )
        for own in found:
            if own[0].definition == DROPPED or not (first := self._read(own[0])):
                continue
            topic_id, snapshot = own[0].subject, composed.catalog.snapshot
            point = self._around(topic_id, at_us)[0] or first
            name = names.get(topic_id) or point.collections[0].name
            taken = {one.lower() for one in (*snapshot.collections, *snapshot.definitions)}
            existed = own[0].saved_us <= until_us or self._has_begun(first, at_us)
            if name.lower() in taken or not existed:
                continue
            collection_id = first.collections[0].collection_id
            if topic_id not in names and self._times.is_undone(collection_id, own[0].saved_us):
                self._notes.append(f"{name} is missing, because its commit was not saved whole")
            else:
                if at_us is None:
                    self._notes.append(f"{name} was being created or dropped; check it")
                yield self._add(composed, topic_id, name)

    def _has_begun(self, first: RestorePoint, at_us: int | None) -> bool:
        """True if its records show that a collection was public at a time before its first point.

        Those before ``initial_ends`` may have been appended while it was private.
        """
        private_ends = dict(enumerate(first.collections[0].initial_ends))
        for number, partition in enumerate(first.log.partitions):
            if at_us is not None and any(one.first_us <= at_us for one in partition.objects):
                offset = self._reader.first_after(partition.objects, at_us)
                if (partition.end if offset is None else offset) > private_ends.get(number, 0):
                    return True
        return False

    def _add(self, composed: Composed, topic_id: str, name: str) -> int:
        """Adds a collection, by default under its saved name. Returns the revision of its entry."""
        self._leave_out_undone_columns(topic_id)
        at_us = self._times.of(topic_id)
        before, after = self._around(topic_id, at_us)
        if (base := before or after) is None:
            raise corrupt(
                f"{self._store.location} has no intact restore point of the collection with the "
                f"topic {topic_id}; restore a backup with --id"
            )
        snapshot, name = composed.catalog.snapshot, name or base.collections[0].name
        entries = [read_collection(one).with_name(name) for one in base.collections]
        collections = {**snapshot.collections, **{one.name: one for one in entries}}
        composed.catalog = replace(
            composed.catalog, snapshot=replace(snapshot, collections=collections)
        )
        shards, log = list(self._shards(snapshot, entries, base)), base.log
        if after and at_us is not None:
            cut = self._cut(after, at_us)
            is_whole = not any(one.begin for one in after.log.partitions)
            fitting = [one for one in shards if _fits(one, after.log, cut)]
            if cut and (is_whole or (shards and fitting == shards)):
                shards, log, composed.to[name] = fitting, after.log, cut
            elif before is None:
                self._notes.append(f"{name} is from a later time, because of an ERASE or its age")
            elif not is_in_kafka(entries[0]):
                self._notes.append(f"{name} is as of {time_text(log.time_us)}")
        if at_us is not None and (entries[0].has_external_sources or not log.partitions):
            self._notes.append(
                f"{name} will read its files and Kafka topics to their end, also what came after "
                "that time; remove unwanted files before the start"
            )
        self._times.note(topic_id, name, log, is_cut=name in composed.to)
        composed.manifest.parts.extend(shards)
        described = composed.manifest.topics[name]
        described.paused = entries[0].source(LOG_SOURCE).paused
        if log.partitions:
            composed.logs[topic_of(entries[0])] = log
            described.begin.CopyFrom(_vector([one.begin for one in log.partitions]).to_proto())
            described.end.CopyFrom(
                (ends := _vector([one.end for one in log.partitions])).to_proto()
            )
            described.erased.CopyFrom(contents.erased_until(entries[0], ends).to_proto())
        return base.revision

    def _leave_out_undone_columns(self, topic_id: str) -> None:
        """Columns are in the points of their collection, so moving the catalog back keeps them."""
        for end_us in self._times.undone_us:
            before, _ = self._around(topic_id, end_us)
            used, _ = self._around(topic_id, self._times.of(topic_id))
            if before and used and _columns(before) != _columns(used):
                self._times.limit(topic_id, end_us - 1)

    def _cut(self, point: RestorePoint, at_us: int) -> PositionVector | None:
        """Where the log of a point was at an earlier time; None if it can't be cut there."""
        offsets = []
        for one in point.log.partitions:
            found = self._reader.first_after(one.objects, at_us)
            offsets.append(one.end if found is None else found)
            if 0 < one.begin >= offsets[-1] != one.end:
                return None
        cut, ends = _vector(offsets), _vector([one.end for one in point.log.partitions])
        erased = contents.erased_until(read_collection(point.collections[0]), ends)
        is_possible = offsets and all(cut[key] >= min(erased[key], ends[key]) for key in cut)
        return cut if is_possible else None

    def _shards(
        self, snapshot: Snapshot, entries: Sequence[Collection], point: RestorePoint
    ) -> Iterator[CheckpointPart]:
        shards = (
            (entry, *shard)
            for entry in entries
            for shard in contents.shard_folders(snapshot, [entry])
        )
        for entry, folder, shard in shards:
            for leaf in shard.leaves if folder in point.checkpoints else ():
                part = copy(point.checkpoints[folder].parts[0])
                part.topic = entry.log_topic  # The checkpoint may be from before a rename.
                part.directory = f"{leaf_folder(leaf)}/{part.directory}"
                part.storage = self._store.url
                part.generation = node.generation if (node := snapshot.nodes.get(leaf)) else 0
                yield part

    def _around(self, subject: str, at_us: int | None) -> tuple[RestorePoint | None, ...]:
        """The contents of the intact points around a time."""
        while True:
            pair = around(self._own.get(subject, []), at_us)
            read = [one and self._read(one) for one in pair]
            damaged = [one for one, content in zip(pair, read, strict=True) if one and not content]
            if not damaged:
                return tuple(read)
            self._own[subject] = [one for one in self._own[subject] if one not in damaged]
            self._notes += [f"{one.key} is damaged or gone, and was passed over" for one in damaged]

    def _read(self, point: Point) -> RestorePoint | None:
        try:
            return read_point(self._store, point)
        except FileNotFoundError:
            return None
        except AlderError as error:
            if error.reason is not Reason.CORRUPT:
                raise
            return None


def _combined(then: CatalogState, newest: CatalogState) -> CatalogState:
    """A collection may come from a later point, which refers to later ids and nodes."""
    nodes = {**then.snapshot.nodes, **newest.snapshot.nodes}
    snapshot = replace(then.snapshot, nodes=nodes, origins=newest.snapshot.origins)
    return replace(then, snapshot=snapshot, next_collection_id=newest.next_collection_id)


def _columns(point: RestorePoint) -> Sequence[object]:
    return point.collections[0].settings.columns


def _fits(shard: CheckpointPart, log: SavedLog, cut: PositionVector | None) -> bool:
    """True if a shard can catch up from a log that is cut."""
    at = PositionVector.from_proto(shard.positions)
    return cut is not None and all(
        one.begin <= at[LOG_SOURCE, number] <= cut[LOG_SOURCE, number]
        for number, one in enumerate(log.partitions)
    )


def _vector(offsets: Sequence[int]) -> PositionVector:
    return PositionVector({(LOG_SOURCE, number): one for number, one in enumerate(offsets)})
