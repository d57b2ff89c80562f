"""Removes the newest records of a log, so that a backup can be restored to an earlier position."""

import shutil
from collections.abc import Mapping
from contextlib import closing
from pathlib import Path

from alder.catalog.lake_url import PRODUCER_PREFIX
from alder.errors import AlderError, Reason
from alder_common.records.lake_commits import cut_state
from alder_common.store.rocksdb import Store
from alder_log.archive.reader import ArchiveReader
from alder_log.block import partition_prefix
from alder_log.offline.from_archive import fetch
from alder_log.producers import Producer, connector_key
from alder_log.storage import FAMILIES, LogStorage


def cut(
    log_directory: Path, topic: str, ends: Mapping[int, int], archive: ArchiveReader | None = None
) -> None:
    """Truncates a topic. ``ends`` maps partition numbers to the first offset to remove.

    A log with records in object storage needs ``archive``.
    Raises AlderError(OUT_OF_RANGE) for an offset that the log does not have.
    """
    with closing(LogStorage(log_directory)) as storage:
        topics = {one.spec.name: one for one in storage.recover().topics}
        known = dict(enumerate(topics[topic].bounds if topic in topics else ()))
        for number, end in ends.items():
            if number not in known or not known[number].begin <= end <= known[number].end:
                raise AlderError(
                    Reason.OUT_OF_RANGE,
                    f"the log of {topic} has no offset {end} in partition {number}",
                )
        for number, end in ends.items():
            spec, histories = topics[topic].spec, topics[topic].histories
            if archive:
                fetch(storage, topics[topic], number, range(end, end), archive)
            storage.cut(spec, number, end)
            history = {partition_prefix(spec.key, number): histories[number].before(end)}
            storage.write((), history, {})
        forget_producers_ahead(storage)
    _rewrite(log_directory)


def _rewrite(path: Path) -> None:
    """Replaces the store with a new copy that contains no deleted entries.

    Without this step, deleted blocks would stay in RocksDB's blob files, and a later repair would
    restore them.
    """
    new = path.with_name(f"{path.name}.new")
    with closing(Store(path, FAMILIES)) as source, closing(Store(new, FAMILIES)) as target:
        for family in FAMILIES:
            for key, value in source.scan(family):
                batch = target.batch()
                batch.put(family, key, value)
                target.write_unlogged(batch)
    shutil.rmtree(path)
    new.rename(path)


def forget_producers_ahead(storage: LogStorage) -> None:
    """Deletes the stored progress of each producer whose newest records were removed.

    Otherwise, if such a producer sent those records again, the log would drop them as duplicates.
    The connector of a lake table is stopped instead, because it would repeat the remaining records.
    """
    recovered = storage.recover()
    bounds = {one.spec.key: one.bounds for one in recovered.topics}

    def is_ahead(topic_id: bytes, producer: Producer) -> bool:
        ends = producer.ends.items()
        return topic_id not in bounds or any(end > bounds[topic_id][n].end for n, end in ends)

    def replacement(key: bytes, producer: Producer) -> bytes | None:
        topic_id = key[:16]
        is_table = key.startswith(connector_key(topic_id, PRODUCER_PREFIX))
        if not (is_table and topic_id in bounds and (end := bounds[topic_id][0].end)):
            return None
        return producer._replace(ends={0: end}, state=cut_state()).encode()

    producers = {key: Producer.decode(entry) for key, entry in recovered.producers.items()}
    ahead = {key: one for key, one in producers.items() if is_ahead(key[:16], one)}
    storage.write((), {}, {key: replacement(key, one) for key, one in ahead.items()})
