"""Removes the newest records of a log, so that a backup can be restored to an earlier position."""

import shutil
from collections.abc import Mapping
from contextlib import closing
from pathlib import Path

from alder.catalog.lake_url import PRODUCER_PREFIX
from alder.catalog.model import LOG_SOURCE
from alder.catalog.positions import PositionVector, vectors_text
from alder.common_errors import invalid
from alder.errors import AlderError, Reason
from alder_common.records.lake_commits import cut_state
from alder_common.store.rocksdb import Store
from alder_log.archive.reader import ArchiveReader
from alder_log.block import partition_prefix
from alder_log.commits.cuts import ReadTopic, round_cut
from alder_log.commits.index import CommitList, reaches
from alder_log.commits.keys import NEVER_US
from alder_log.offline.from_archive import fetch
from alder_log.place import StoredTopic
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
        offsets = _offsets_after_cut(topics[topic], ends)
        commits = CommitList(storage, topics[topic].spec.key)
        if removed := commits.first_where(lambda commit: not reaches(offsets, commit.after)):
            storage.forget_commits(topics[topic].spec, removed.end_us, NEVER_US)
        forget_producers_ahead(storage)
    _rewrite(log_directory)


def check_whole_commits(log_directory: Path, cuts: Mapping[str, Mapping[int, int]]) -> None:
    """Raises AlderError(INVALID_ARGUMENT) if cutting topics like :func:`cut` divides a commit."""
    with closing(LogStorage(log_directory)) as storage:
        # A restore drops private collections.
        topics = [topic for topic in storage.recover().topics if "#" not in topic.spec.name]
        wanted = [
            ReadTopic(topic.spec.key, _offsets_after_cut(topic, cuts.get(topic.spec.name, {})))
            for topic in topics
        ]
        whole = round_cut(wanted, 0, storage).topics
    if all(list(own.offsets) == cut.offsets for own, cut in zip(whole, wanted, strict=True)):
        return
    nearest = {
        topic.spec.name: PositionVector(
            {(LOG_SOURCE, number): offset for number, offset in enumerate(own.offsets)}
        )
        for topic, own in zip(topics, whole, strict=True)
        if list(own.offsets) != _offsets_after_cut(topic, {})
    }
    raise invalid(
        "these positions would keep only a part of a commit, or keep writes that came after a "
        "removed one; the nearest earlier positions without that are "
        f"`--to '{vectors_text(nearest)}'`"
    )


def _offsets_after_cut(topic: StoredTopic, ends: Mapping[int, int]) -> list[int]:
    return [ends.get(number, bounds.end) for number, bounds in enumerate(topic.bounds)]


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
