"""A simple model of keyed collections over the raw log, and real replicas to compare with it.

The model works record by record: it computes each partition's document for a key, and then takes
the latest one at a cut.
"""

import json
import random
from collections import defaultdict
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any
from unittest import mock

import numpy as np
import pyarrow as pa
from shard_model import merge_now, offload_now, seal_in_parallel, seal_now

from alder.catalog.model import (
    DEBEZIUM,
    Collection,
    CollectionSettings,
    Shard,
)
from alder.catalog.positions import PartitionKey, PositionVector
from alder_common.records.patch_modes import CREATE, MODES, REPLACE, UPDATE
from leaf.query.shard_read import visibility_of
from leaf.remote.reading import ObjectStorage
from leaf.rows import merge_patches
from leaf.rows.push_acceptance import PushHeader
from leaf.segment.page_cache import PageCache
from leaf.settings import LeafSettings
from leaf.shard.shard import Shard as Replica
from leaf.snapshot.selection import ColumnNeeds, parts_of, selected_table
from tailer.decode import DecodeLimits, JsonDecoder
from tailer.partition.encoded_range import prepare
from tailer.rows.patched_documents import merged_documents
from tailer.rows.row_builder import RowBuilder, RowSpec
from tailer.settings import TailerSettings
from tailer.sources.model import RawBatch

Document = dict[str, Any]
LIMITS = DecodeLimits(document_size_bytes_max=240)
WHOLE = (Shard(0, 0, 4096, "leaf"),)
UNSENT = "__debezium_unavailable_value"
EPOCH_US = 1_700_000_000_000_000


@dataclass(frozen=True, slots=True)
class Record:
    """A log record: a document, or a deletion if it has no value."""

    time_us: int
    key: str
    document: Document | None
    mode: str = "{"

    @property
    def value(self) -> bytes:
        return (
            b"" if self.document is None else (self.mode + json.dumps(self.document)[1:]).encode()
        )


Log = dict[PartitionKey, list[Record]]


def random_log(chance: random.Random, records: int, settings: CollectionSettings) -> Log:
    """Documents, deletions of either kind, duplicates and late versions of few keys."""
    log: Log = {("log", 0): [], ("log", 1): [], ("file1", 0): []}
    for number in range(records):
        stream = chance.choice(list(log))
        if log[stream] and chance.random() < 0.05:
            log[stream].append(log[stream][-1])
            continue
        key = f"k{chance.randrange(12)}"
        document: Document | None = {"id": key, **_fields(chance, settings.merge)}
        if settings.envelope and chance.random() < 0.3:
            document[chance.choice("nabcd")] = UNSENT
        if settings.version_path:
            document["v"] = max(0, number + chance.randrange(-20, 20))
        if settings.deleted_path and chance.random() < 0.1:
            document["gone"] = True
        if chance.random() < 0.08:
            document = None
        time_us = EPOCH_US + number * 1_000 - chance.randrange(3_000)
        # A third of the keys are mostly replaced, so that a push often does nothing else to them.
        modes = (*MODES, "{", "{", "{", *[REPLACE] * (12 if int(key[1:]) < 4 else 0))
        mode = chance.choice(modes) if settings.merge else "{"
        log[stream].append(Record(time_us, key, document, mode))
    return log


def _fields(chance: random.Random, merge: bool) -> Document:
    values = [1, "x", 2.5, True, [1, 2], {"p": 1, "q": {"r": "s"}}, 1 << 70, 'é"\\', {}]
    found: Document = {"n": chance.randrange(5)}
    for name in chance.sample(["a", "b", "c", "d"], chance.randrange(4)):
        found[name] = chance.choice([*values, *([None, {"p": None}, {"q": {"r": None}}] * merge)])
    if chance.random() < 0.1:
        found["long" + chance.choice("123")] = "y" * 60
    return found


@dataclass(slots=True)
class _Made:
    number: int | None = None
    document: Document | None = None
    is_final: bool = False


@dataclass(slots=True)
class Model:
    """The expected state of a keyed collection, computed from the log by the definition."""

    settings: CollectionSettings
    log: Log
    rows: list[tuple[str, tuple[object, ...], PartitionKey, int, Document | None]] = field(
        default_factory=list
    )
    refused: int = 0

    def __post_init__(self) -> None:
        for stream, records in self.log.items():
            made: dict[str, _Made] = {}
            time_us = 0
            for offset, record in enumerate(records):
                time_us = max(time_us, record.time_us)
                self._take(made.setdefault(record.key, _Made()), stream, offset, record, time_us)

    def _take(
        self, made: _Made, stream: PartitionKey, offset: int, record: Record, time_us: int
    ) -> None:
        document, is_file = record.document, stream[0].startswith("file")
        number = 0 if not self.settings.version_path else None
        if document is not None and number is None:
            number = document["v"]
        if number is None:
            made.is_final = not is_file
            number = made.number if made.number is not None else -1
        if document is not None and document.get("gone") is True:
            document = None
        if document is not None and self.settings.merge:
            is_late = made.number is not None and number < made.number
            document = applied(record.mode, None if is_late else made.document, document)
            text = json.dumps(document, separators=(",", ":"), ensure_ascii=False)
            if len(text.encode()) > LIMITS.document_size_bytes_max:
                self.refused += 1
                return
        if document is not None and self.settings.envelope:
            is_late = made.number is not None and number < made.number
            sent, document = document, completed({} if is_late else made.document or {}, document)
            if len(document) < len(sent) and not is_late:
                self.refused, made.document = self.refused + 1, None
                return
        if made.number is None or number >= made.number:
            made.number, made.document = number, document
        order = number, not is_file, time_us, stream, offset, made.is_final
        self.rows.append((record.key, order, stream, offset, document))

    def at(self, cut: PositionVector) -> dict[str, tuple[PartitionKey, int, Document]]:
        """For each key at a cut, the log position and content of its document."""
        versions = defaultdict(list)
        for key, order, stream, offset, document in self.rows:
            if offset < cut[stream]:
                versions[key].append((order, stream, offset, document))
        return {
            key: (stream, offset, document)
            for key, own in versions.items()
            for order, stream, offset, document in own
            if document is not None and not any(_beats(other[0], order) for other in own)
        }


def _beats(order, other) -> bool:
    """After a deletion without a version, its partition beats files whatever the numbers."""
    (_, is_stream, *_, is_final), (_, other_is_stream, *_, other_is_final) = order, other
    if is_stream != other_is_stream and (is_final or other_is_final):
        return is_final
    return order > other


def applied(mode: str, current: Document | None, sent: Document) -> Document | None:
    if mode == CREATE:
        return current or sent
    if mode == UPDATE and current is None:
        return None
    return sent if mode == REPLACE else patched(current, sent)


def patched(target: object, patch: object) -> Any:
    """A literal implementation of RFC 7396 that does not modify its arguments."""
    if not isinstance(patch, dict):
        return patch
    result = dict(target) if isinstance(target, dict) else {}
    for name, value in patch.items():
        if value is None:
            result.pop(name, None)
        else:
            result[name] = patched(result.get(name), value)
    return result


def completed(earlier: Document, document: Document) -> Document:
    """The document with earlier values where the database left them out."""
    return {
        name: earlier.get(name) if value == UNSENT else value
        for name, value in document.items()
        if value != UNSENT or name in earlier
    }


def push_all(replica, stream, prepared, shard):
    """Sends a range until the replica has all of it. Two of three ranges end early, as if large."""
    begin, end = prepared.range.begin, prepared.range.end
    with mock.patch.object(merge_patches, "PUSH_DOCUMENT_BYTES_MAX", (1 << 30, 0, 500)[end % 3]):
        while begin < end:
            part = prepared.rows(shard, begin)
            header = PushHeader(1, 1, *stream, "t", begin, end)
            answer = replica.apply(header, 1, part.rows, part.quarantine, prepared.overflow)
            assert answer.accepted
            assert begin < answer.next_offset == replica.view.positions[stream] <= end
            begin = answer.next_offset


class Fed:
    """A replica that is fed a log through the tailer's code, in arbitrary batches."""

    def __init__(self, path: Path, settings: CollectionSettings, log: Log) -> None:
        self._path = path
        self._settings = settings
        self._log = log
        self._builders = {stream: self._builder(stream) for stream in log}
        # Beside the replica, so that another process can take over both.
        self._storage = ObjectStorage.at(str(path.parent / "store"), path.parent, 60.0)
        self.shard = self._opened()

    def positions(self) -> dict[PartitionKey, int]:
        return {stream: self.shard.view.positions[stream] for stream in self._log}

    def push(self, stream: PartitionKey, count: int) -> bool:
        """Pushes the next records of a partition; False if there are none."""
        begin = self.shard.view.positions[stream]
        records = self._log[stream][begin : begin + count]
        if not records:
            return False
        offsets = begin + np.arange(len(records), dtype=np.int64)
        raw = RawBatch(
            begin,
            begin + len(records),
            pa.array([record.value for record in records], pa.binary()),
            offsets,
            np.asarray([record.time_us for record in records]),
            pa.array([record.key.encode() for record in records], pa.binary()),
        )
        for rows in self._builders[stream].build(raw):
            push_all(self.shard, stream, prepare(rows, WHOLE), 0)
        return True

    def shake(self, chance: random.Random) -> None:
        """Randomly seals, merges, reopens, moves a segment to object storage, or does nothing."""
        what = chance.randrange(12)
        if what == 0 and self.shard.view.counters.block_next % 2:
            seal_in_parallel(self.shard)
        elif what == 0:
            seal_now(self.shard)
        elif what == 1:
            merge_now(self.shard)
        elif what == 2:
            self.shard.close()
            self.shard = self._opened()
        elif what == 3:
            offload_now(self.shard, 1)

    def rows(self, cut: PositionVector) -> dict[str, tuple[PartitionKey, int, Document]]:
        """As :meth:`Model.at`; the column of ``n`` agrees with the documents."""
        view = self.shard.view
        needs = ColumnNeeds(("_key", "_doc", "int:n"), source=True, partition=True, offset=True)
        found = {}
        for part in parts_of(view):
            table = selected_table(visibility_of(view, cut).of(part), view.streams, needs)
            for row in table.to_pylist():
                document = json.loads(row["_doc"])
                assert row["_key"] not in found
                assert row["int:n"] == document.get("n")
                row_id = (row["_source"], row["_partition"])
                found[row["_key"]] = (row_id, row["_offset"], document)
        return found

    def _builder(self, stream: PartitionKey) -> RowBuilder:
        kept = self._settings
        # Database change events have no envelope here, because the tailer removes it.
        spec = RowSpec(*stream, "id", "", "", kept.version_path, kept.deleted_path, kept.merge)
        return RowBuilder(spec, TailerSettings(decode=LIMITS), JsonDecoder(LIMITS))

    def _opened(self) -> Replica:
        collection = Collection("c", 1, "id", settings=self._settings)
        make = partial(merged_documents(LIMITS), collection)
        documents = make if collection.builds_on_earlier else None
        return Replica(
            self._path, 1, collection.keyed, LeafSettings(merge_factor=2), PageCache(1 << 20),
            collection=collection.settings, documents=documents, storage=self._storage,
        )  # fmt: skip


KINDS = {
    "log order": CollectionSettings(),
    "versions": CollectionSettings(version_path="v", deleted_path="gone"),
    "patches": CollectionSettings(merge=True, deleted_path="gone"),
    "changes of a database": CollectionSettings(envelope=DEBEZIUM),
    "changes with versions": CollectionSettings(envelope=DEBEZIUM, version_path="v"),
    "patches with versions": CollectionSettings(version_path="v", merge=True, deleted_path="gone"),
}
RECORDS = 200
