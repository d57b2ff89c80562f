"""What the catalog remembers about a collection's retention and history, besides their lengths.

Both periods can change in place. A longer one must not bring back what leaves may already have
removed, so the catalog keeps the bounds that the earlier periods had reached.

Rows expire at *clock records* in the log (:mod:`alder_common.records.clock_records`). Each record
expires the rows that would otherwise outlive the retention before the next one arrives.
"""

from dataclasses import dataclass, field, replace
from typing import Final, NamedTuple

from alder.catalog.positions import PositionVector
from alder.catalog.proto_fields import from_message, to_message
from alder.v1 import catalog_pb2

HISTORY_SHARE: Final = 8
"""If ``history`` is not set, it is 1/N of the retention period."""
_SECOND_US: Final = 1_000_000
_INDEXING_US: Final = 2 * _SECOND_US
"""The time that a record in the log, or a change of the catalog, may take to reach the leaves."""
_NO_TIME: Final = -(1 << 63)
_LEAD_SHARE: Final = 16
"""No row expires earlier than by 1/N of the retention."""


class Periods(NamedTuple):
    """A retention and a history in microseconds. 0 stands for no limit."""

    retain_us: int
    history_us: int

    @classmethod
    def effective(cls, retain_us: int, history_us: int) -> "Periods":
        """The periods of a collection with these settings, of which the history has a default."""
        return cls(retain_us, history_us or retain_us // HISTORY_SHARE)


def clock_interval_us(retain_us: int) -> int:
    """The time between two clock records. It is a minute for a retention of 1 to 45 days."""
    return max(min(retain_us // 1_024, 60 * _SECOND_US), retain_us // 65_536, _SECOND_US)


def clock_lead_us(retain_us: int) -> int:
    """How far a clock record looks ahead: until the leaves have the next one."""
    return clock_interval_us(retain_us) + _INDEXING_US


def oldest_kept_us(time_us: int, retain_us: int, lead_us: int) -> int:
    """The oldest event time that stays after a clock record of this time and lead."""
    return time_us + min(lead_us, retain_us // _LEAD_SHARE) - retain_us


@dataclass(frozen=True, slots=True)
class RetentionChange:
    """A change of the retention to ``retain_us``, when the collection's cut was ``at``.

    The rows of that cut with an event time before ``before_us`` had expired.
    """

    time_us: int
    retain_us: int
    at: PositionVector = field(hash=False)
    before_us: int

    def oldest_at(self, time_us: int) -> int | None:
        """The oldest event time that the new retention keeps at a clock record of this time."""
        lead_us = clock_lead_us(self.retain_us)
        return oldest_kept_us(time_us, self.retain_us, lead_us) if self.retain_us else None


@dataclass(frozen=True, slots=True)
class RetentionState:
    """The past of a collection's periods. Times are in microseconds since 1970.

    - ``created_us``: when its clock began; 0 if it had no periods then, or is from a release
      without clock records.
    - ``lineage``: counts the rebuilds that gave it other periods. Such a rebuild reads clock
      records that were written for another retention, and uses only their times.
    - ``first_change_us``: when its periods were first changed in place; 0 if never.
    - ``first_retain_us``, ``first_history_us``: its periods until then. They decide what is
      expired at cuts without a clock record.
    - ``expired_before_us``: the event time up to which earlier retentions have expired rows.
    - ``history_from_us``: the log time up to which earlier histories have given up cuts.
    - ``limited_since_us``: when its history got a limit after having none. Leaves don't know the
      times of the cuts before that.
    - ``changes``: those of the retention since it was first made longer. They exempt later rows,
      such as those of a backfill, from ``expired_before_us``.
    """

    created_us: int = 0
    lineage: int = 0
    first_change_us: int = 0
    first_retain_us: int = 0
    first_history_us: int = 0
    expired_before_us: int | None = None
    history_from_us: int = 0
    limited_since_us: int = 0
    changes: tuple[RetentionChange, ...] = ()

    @classmethod
    def from_proto(cls, message: catalog_pb2.RetentionState) -> "RetentionState":
        """Converts a protobuf message to the state."""
        has_expired = message.HasField("expired_before_us")
        changes = (
            from_message(RetentionChange, one, at=PositionVector.from_proto(one.at))
            for one in message.changes
        )
        before_us = message.expired_before_us if has_expired else None
        return from_message(cls, message, expired_before_us=before_us, changes=tuple(changes))

    def to_proto(self) -> catalog_pb2.RetentionState | None:
        """The state as a protobuf message; None if there is nothing to remember."""
        if self == RetentionState():
            return None
        changes = [
            to_message(catalog_pb2.RetentionChange, one, at=one.at.to_proto())
            for one in self.changes
        ]
        return to_message(catalog_pb2.RetentionState, self, changes=changes)

    def first_periods(self, current: Periods) -> Periods:
        """The periods with which the collection was created or last rebuilt."""
        if not self.first_change_us:
            return current
        return Periods(self.first_retain_us, self.first_history_us)

    def oldest_at(self, time_us: int, retain_us: int) -> int | None:
        """The oldest event time that stays after a clock record; None if no row has expired."""
        bounds = [] if self.expired_before_us is None else [self.expired_before_us]
        if retain_us:
            bounds.append(oldest_kept_us(time_us, retain_us, clock_lead_us(retain_us)))
        return max(bounds, default=None)

    def after_change(
        self, old: Periods, new: Periods, now_us: int, at: PositionVector
    ) -> "RetentionState":
        """The state after the periods are changed in place, when the newest cut is ``at``."""
        if old == new:
            return self
        first, history_from_us = self.first_periods(old), self.history_from_us
        if old.history_us and not 0 < new.history_us <= old.history_us:
            # Leaves give up history in steps, and go on until they have the new catalog.
            margin_us = old.history_us // 8 + _INDEXING_US
            history_from_us = max(history_from_us, now_us - max(0, old.history_us - margin_us))
        changes = self.changes
        is_longer = old.retain_us and not 0 < new.retain_us <= old.retain_us
        if is_longer or (changes and old.retain_us != new.retain_us):
            before_us = RetentionState().oldest_at(now_us, old.retain_us)
            before_us = _NO_TIME if before_us is None else before_us
            changes += (RetentionChange(now_us, new.retain_us, at, before_us),)
        return replace(
            self,
            changes=changes,
            first_change_us=self.first_change_us or now_us,
            first_retain_us=first.retain_us,
            first_history_us=first.history_us,
            expired_before_us=self.oldest_at(now_us, old.retain_us),
            history_from_us=history_from_us,
            limited_since_us=self.limited_since_us if old.history_us else now_us,
        )

    def after_rebuild(self) -> "RetentionState":
        """The state of a copy that is built from the sources with other periods."""
        return RetentionState(self.created_us, self.lineage + 1)
