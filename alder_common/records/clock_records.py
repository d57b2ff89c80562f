"""The log record at which rows expire.

The controller appends one to partition 0 of each collection with a retention, at regular intervals
(:mod:`alder.catalog.retention`). Every shard gets it. So rows expire with the wall clock even if no
events arrive, and a cut still gives the same result on every replica and at any later time.
"""

import struct
from typing import Final, NamedTuple

from alder.catalog.model import LOG_SOURCE, CollectionSettings
from alder.catalog.positions import PartitionKey
from alder.catalog.retention import oldest_kept_us

CLOCK: Final = b"\xffalder clock 1\n"
"""Begins the value. It is not UTF-8, so no document begins with it."""
CLOCK_PARTITION: Final[PartitionKey] = (LOG_SOURCE, 0)
NOTHING_EXPIRED: Final = -(1 << 63)
_FIELDS: Final = struct.Struct(">qqqq")


class ClockRecord(NamedTuple):
    """Says that rows with an event time before ``oldest_us`` have expired.

    That holds for the collection with this ``lineage``. A rebuild with another retention computes
    its own bound from ``time_us``, and from ``lead_us``, the time until the next record arrives.
    """

    time_us: int
    lead_us: int
    lineage: int
    oldest_us: int

    def encode(self) -> bytes:
        """The value of the log record."""
        return CLOCK + _FIELDS.pack(*self)

    @classmethod
    def decode(cls, value: bytes) -> ClockRecord | None:
        """Parses the value of a log record; None unless it is a clock record."""
        if not value.startswith(CLOCK) or len(value) != len(CLOCK) + _FIELDS.size:
            return None
        return cls(*_FIELDS.unpack_from(value, len(CLOCK)))

    def oldest_for(self, settings: CollectionSettings) -> int:
        """The oldest event time that stays in a collection, or :data:`NOTHING_EXPIRED`."""
        if self.lineage == settings.retention.lineage:
            return self.oldest_us
        if retain_us := settings.first_periods.retain_us:
            return oldest_kept_us(self.time_us, retain_us, self.lead_us)
        return NOTHING_EXPIRED
