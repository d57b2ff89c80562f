"""Copies a log from a directory to Kafka, while no server has either open.

Blocks keep their offsets, timestamps and generations, and topics keep their ids. So shards,
positions and the progress of producers stay valid.
"""

from collections import deque
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing
from itertools import chain
from typing import Final

from alder.common_errors import conflict, corrupt, unsupported
from alder_log import block as blocks
from alder_log.block import Block, block_key
from alder_log.commits.index import CommitList, entries_of
from alder_log.commits.keys import IN_KAFKA_MAX
from alder_log.history import Bounds
from alder_log.kafka.storage import KafkaStorage
from alder_log.place import StoredTopic
from alder_log.storage import LogStorage
from alder_log.topics import TopicSpec

_TRANSACTION_BYTES: Final = 16 << 20


def copy_to_kafka(
    source: LogStorage,
    target: KafkaStorage,
    wanted: Sequence[TopicSpec],
    report: Callable[[str, int], None],
) -> None:
    """Copies the ``wanted`` topics. ``report`` gets each one's name and number of records.

    Raises AlderError: CONFLICT if the target has a topic, CORRUPT if the source lacks records.
    """
    stored = source.recover()
    by_id = {one.spec.topic_id: one for one in stored.topics}
    for spec in wanted:
        if spec.topic_id not in by_id or by_id[spec.topic_id].spec.name != spec.name:
            raise corrupt(f"the log has no topic for {spec.name}; see `alder log status`")
    topics = [by_id[one.topic_id] for one in wanted]
    if any(own.objects or own.local_begin for one in topics for own in one.archived):
        raise unsupported("a log that has records in object storage can't be moved to Kafka")
    if stored.intent:
        raise conflict("a commit has yet to change the catalog; start and stop the server first")
    if target.recover().topics:
        raise conflict("that prefix has a log already, or a part of one; choose an unused prefix")
    for topic in topics:
        target.put_topic(topic.spec)
        for number in range(topic.spec.partitions):
            for group in _in_groups(_blocks_of(source, topic, number)):
                target.put_blocks(topic.spec, number, group)
        own = {key: one for key, one in stored.producers.items() if key.startswith(topic.spec.key)}
        target.put_state(topic, own, stored.next_timestamp_us)
        with closing(CommitList(source, topic.spec.key).ending_after(0)) as commits:
            newest = deque(commits, IN_KAFKA_MAX)
        entries = (entries_of(topic.spec.key, commit).items() for commit in newest)
        if newest:
            target.write((), {}, {}, dict(chain.from_iterable(entries)))
        report(topic.spec.name, sum(one.end - one.begin for one in topic.bounds))


def _blocks_of(source: LogStorage, topic: StoredTopic, number: int) -> Iterator[tuple[Block, int]]:
    """Yields a partition's blocks with their generations, and a marker after each lost range."""
    spec, history, time_us = topic.spec, topic.histories[number], 0
    for at, stretch in enumerate(history.stretches(topic.bounds[number])):
        offset = stretch.begin
        if at:
            yield Block(offset, 0, time_us, b""), history.generation_at(offset - 1, offset)[0]
        with source.checked_blocks(spec, number, Bounds(*stretch)) as found:
            for first, value in found:
                if first != offset:
                    break
                block = blocks.decode(spec.name, block_key(spec.key, number, first), value)
                yield block, history.generation_at(first, block.end_offset)[0]
                offset, time_us = block.end_offset, block.end_timestamp_us
        if offset < stretch.end:
            raise blocks.corrupt(spec.name, number, offset, "no block has this offset")


def _in_groups(found: Iterator[tuple[Block, int]]) -> Iterator[list[tuple[Block, int]]]:
    group, size_bytes = [], 0
    for one in found:
        group.append(one)
        size_bytes += len(one[0].payload)
        if size_bytes >= _TRANSACTION_BYTES or len(group) >= 10_000:
            yield group
            group, size_bytes = [], 0
    if group:
        yield group
