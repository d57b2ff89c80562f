"""The rows that have expired at a cut, also after the retention was made longer.

Clock records never lower their bound, because leaves may have removed the rows below it. That
concerns only the rows which existed at the change, so the catalog has its cut
(:class:`alder.catalog.retention.RetentionChange`).
"""

from collections.abc import Sequence
from typing import NamedTuple

from alder.catalog.retention import RetentionChange
from leaf.rows.retention import LogTime
from leaf.rows.row_ids import RowIds, Streams, cut_ends


class OldRows(NamedTuple):
    """The rows of a cut whose event times are before some time.

    ``ends`` has, for each source partition, the first row id after the cut.
    """

    before_us: int
    ends: RowIds


def oldest_visible_us(log_time: LogTime, ends: RowIds) -> int | None:
    """The oldest event time that a new row may have at a cut; None if there is no limit."""
    clock_us, oldest_us = log_time.time_us(ends), log_time.oldest_us(ends)
    if changes := _until(log_time, clock_us):
        return _lowest([oldest_us, changes[-1].oldest_at(clock_us)])
    return oldest_us


def oldest_needed_us(log_time: LogTime, ends: RowIds) -> int | None:
    """Like :func:`oldest_visible_us`, for this cut and all later ones."""
    later = log_time.state.changes[len(_until(log_time, log_time.time_us(ends))) :]
    bounds = (change.oldest_at(change.time_us) for change in later)
    return _lowest([oldest_visible_us(log_time, ends), *bounds])


def expired_earlier(log_time: LogTime, streams: Streams, clock_us: int) -> list[OldRows]:
    """The rows that earlier retentions had expired by this time."""
    return [OldRows(one.before_us, cut_ends(streams, one.at)) for one in _until(log_time, clock_us)]


def _until(log_time: LogTime, clock_us: int) -> Sequence[RetentionChange]:
    return [change for change in log_time.state.changes if change.time_us <= clock_us]


def _lowest(bounds: Sequence[int | None]) -> int | None:
    return None if None in bounds else min(bound for bound in bounds if bound is not None)
