"""Finds a Kafka record whose timestamp would end the history of its collection.

The history counts back from the newest log time, which for a Kafka source any producer can set. The
partition waits before such a record until the clock has caught up, or until an operator skips it.
The wall clock thus decides only when a record is read, and never what is stored (invariant I1).
"""

import time
from collections.abc import Sequence
from typing import Final

import numpy as np
from confluent_kafka import Message

from alder.catalog.model import Collection
from alder.catalog.sources import SourcePartition
from alder.errors import AlderError, Reason
from tailer.sources.kafka.records import offsets_of, times_of

_SKEW_US: Final = 60_000_000
_RETENTION_SHARE: Final = 128
"""The history advances in steps of this share by default, so less does no harm."""


class FutureTimes:
    """Watches one partition for records that are dated well after the clock."""

    def __init__(self, partition: SourcePartition, collection: Collection) -> None:
        self._partition = partition
        self._collection = collection

    def before_jump(self, records: Sequence[Message]) -> Sequence[Message]:
        """Returns the records before the first such one. Raises AlderError if there are none."""
        partition, retain_us = self._partition.partition, self._collection.settings.retain_us
        ahead_us_max = min(max(retain_us // _RETENTION_SHARE, _SKEW_US), retain_us // 2)
        times_us = times_of(records, self._partition.skipped)
        jumps = np.flatnonzero(times_us > time.time_ns() // 1_000 + ahead_us_max)
        if count := int(jumps[0]) if len(jumps) else len(records):
            return records[:count]
        offset = int(offsets_of(records[:1])[0])
        dated = np.datetime_as_string(np.datetime64(int(times_us[0]), "us"), "s", "UTC")
        command = f"alder source {self._collection.name}"
        raise AlderError(
            Reason.OUT_OF_RANGE,
            f"the record at offset {offset} is dated {dated}, so reading it now would make rows "
            f"expire too early; correct the producer's clock, and skip the record with `{command} "
            f"pause`, `{command} seek SOURCE {offset + 1} --partition {partition}` and "
            f"`{command} resume`",
        )
