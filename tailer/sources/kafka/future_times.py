"""Finds a Kafka record whose timestamp would make the rows of its collection expire.

Retention counts back from the newest log time, which for a Kafka source any producer can set. The
partition waits before such a record until the clock has caught up, or until an operator skips it.
The wall clock thus decides only when a record is read, and never what is stored (invariant I1).
"""

import time
from collections.abc import Sequence

import numpy as np
from confluent_kafka import Message

from alder.catalog.kafka_url import TopicUrl
from alder.catalog.model import Collection
from alder.catalog.sources import SourcePartition
from alder.errors import AlderError, Reason
from tailer.sources.kafka.clients import KafkaClients
from tailer.sources.kafka.missing_times import time_before
from tailer.sources.kafka.records import offsets_of, times_of


class FutureTimes:
    """Watches one partition for a jump into the future by more than half of the retention.

    A jump is measured from the later of the clock and the earlier records. So a partition whose
    records are all dated ahead keeps being read.
    """

    def __init__(
        self,
        clients: KafkaClients,
        url: TopicUrl,
        partition: SourcePartition,
        collection: Collection,
    ) -> None:
        self._clients = clients
        self._url = url
        self._partition = partition
        self._collection = collection
        self._newest_us: int | None = None

    def before_jump(self, records: Sequence[Message]) -> Sequence[Message]:
        """Returns the records before the first jump. Raises AlderError if there are none."""
        partition, skipped = self._partition.partition, self._partition.skipped
        offset, times_us = int(offsets_of(records[:1])[0]), times_of(records, skipped)
        now_us, jump_us_max = time.time_ns() // 1_000, self._collection.settings.retain_us // 2
        if self._newest_us is None and times_us[0] > now_us + jump_us_max:
            before_us = time_before(self._clients, self._url, partition, offset, skipped)
            self._newest_us = int(times_us[0]) if before_us is None else before_us
        newest_us = np.maximum.accumulate(np.append(max(self._newest_us or 0, now_us), times_us))
        jumps = np.flatnonzero(np.diff(newest_us) > jump_us_max)
        count = int(jumps[0]) if len(jumps) else len(records)
        self._newest_us = int(newest_us[count])
        if count:
            return records[:count]
        dated = np.datetime_as_string(np.datetime64(int(times_us[0]), "us"), "s", "UTC")
        command = f"alder source {self._collection.name}"
        raise AlderError(
            Reason.OUT_OF_RANGE,
            f"the record at offset {offset} is dated {dated}, so reading it now would make rows "
            f"expire too early; correct the producer's clock, and skip the record with `{command} "
            f"pause`, `{command} seek SOURCE {offset + 1} --partition {partition}` and "
            f"`{command} resume`",
        )
