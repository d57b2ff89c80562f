"""Builds a log from restore points, and brings records back from object storage to the disk."""

from collections.abc import Mapping
from contextlib import closing
from pathlib import Path

from alder.v1.storage_pb2 import SavedLog
from alder_log.archive.reader import ArchiveReader
from alder_log.block import block_key, partition_prefix
from alder_log.commits.index import entries_of
from alder_log.history import History
from alder_log.place import StoredTopic
from alder_log.storage import LogStorage
from alder_log.topics import TopicSpec


def create(directory: Path, topics: Mapping[TopicSpec, SavedLog]) -> None:
    """Creates a log whose records are all in object storage. Raises AlderError."""
    with closing(LogStorage(directory)) as storage:
        for spec, saved in topics.items():
            storage.put_topic(spec)
            for number, one in enumerate(saved.partitions):
                prefix = partition_prefix(spec.key, number)
                storage.trim(spec, number, one.begin, one.expired)
                storage.list_objects(prefix, (), one.objects, History.decode(one.history))
                storage.evict(prefix, one.end)
            producers = dict(zip(saved.producer_keys, saved.producer_entries, strict=True))
            entries: dict[bytes, bytes] = {}
            for commit in saved.commits:
                entries |= entries_of(spec.key, commit)
            storage.write((), {}, producers, entries)


def fetch_all(directory: Path, reader: ArchiveReader) -> None:
    """Makes a log independent of object storage. Raises AlderError and OSError."""
    with closing(LogStorage(directory)) as storage:
        for topic in storage.recover().topics:
            for number, bounds in enumerate(topic.bounds):
                fetch(storage, topic, number, range(bounds.end), reader)


def fetch(
    storage: LogStorage, topic: StoredTopic, number: int, wanted: range, reader: ArchiveReader
) -> None:
    """Copies the objects with the wanted offsets to the disk, and forgets them and all later ones.

    The caller must cut off what follows. Raises AlderError and OSError.
    """
    local_begin, objects = topic.archived[number]
    spec, begin = topic.spec, topic.bounds[number].begin
    prefix = partition_prefix(spec.key, number)
    old = [one for one in objects if one.end > wanted.start]
    for one in (one for one in old if one.begin < min(wanted.stop, local_begin)):
        for first, value in reader.blocks(one, begin):
            storage.put_block(block_key(spec.key, number, first), value)
    storage.list_objects(prefix, old, ())
    storage.evict(prefix, min(local_begin, wanted.start, *(one.begin for one in old)))
