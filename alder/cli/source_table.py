"""The table in ``alder status`` that shows the lag and the state of each source."""

from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from typing import Final

from alder.catalog.model import LOG_SOURCE
from alder.catalog.sources import Source
from alder.cli.options import print_table
from alder.client import ClusterStatus, PartitionLag
from alder.states.source_state import WHOLE_SOURCE, State

EPOCH: Final = datetime(1970, 1, 1)
UNKNOWN: Final = "?"


@dataclass(slots=True)
class Row:
    """One row of the table: a source, or one of its partitions."""

    source: str
    is_topic: bool = False
    lags: list[PartitionLag] = field(default_factory=list)
    states: set[State] = field(default_factory=set)
    skipped: int = 0
    is_connector: bool = False
    backlog_bytes: int | None = None
    activity: str = ""

    @property
    def has_known_end(self) -> bool:
        """True if the source's end offsets are known, so that its lag in records is accurate."""
        if self.is_connector:
            return any(one.lag_s is not None for one in self.lags) and State.READING in self.states
        if self.is_topic and State.STALLED in self.states:
            return False
        return bool(self.lags) and all(one.end_offset is not None for one in self.lags)

    @property
    def is_unused_log(self) -> bool:
        """True if the source is a healthy log to which nothing was ever appended."""
        is_empty = all(one.end_offset == one.next_offset == 0 for one in self.lags)
        return self.source == LOG_SOURCE and is_empty and self.states <= {State.READING}


def source_rows(state: ClusterStatus, by_partition: bool) -> Mapping[str, list[Row]]:
    """Builds the rows of the table of sources, grouped by collection.

    A source gets a row even if none of its partitions is known yet.
    """
    rows: dict[tuple[str, str, int], Row] = {}

    def row(collection: str, source: str, partition: int) -> Row:
        key = (collection, source, partition if by_partition else WHOLE_SOURCE)
        return rows.setdefault(key, Row(source))

    for name, collection in state.catalog.collections.items():
        patterns = {one.found_by for one in collection.sources}
        for source in (one for one in collection.sources if one.name not in patterns):
            for number, skipped in _skipped(source).items():
                found = row(name, source.name, number)
                found.is_topic = source.kind.is_external_stream
                found.is_connector = source.kind.is_connector
                found.skipped += skipped
                found.states.update([State.PAUSED] * source.paused)
    for lag in state.lags:
        if lag.partition != WHOLE_SOURCE or lag.lag_s is not None:
            row(lag.collection, lag.source, lag.partition).lags.append(lag)
    for one in state.progress():
        found = row(one.collection, one.source, one.partition)
        found.states.add(one.state)
        found.backlog_bytes, found.activity = one.backlog_bytes, one.activity
    by_collection = defaultdict(list)
    for key in sorted(rows):
        by_collection[key[0]].append(rows[key])
    return by_collection


def behind(rows: Sequence[Row]) -> str:
    """Formats the number of records that have not been read from these sources yet.

    Returns "?" instead of 0 if the end of a source is unknown.
    """
    count = sum(lag.lag_records for row in rows for lag in row.lags)
    return f"{count:,}" if count or all(row.has_known_end for row in rows) else UNKNOWN


def print_sources(rows: Mapping[str, list[Row]], by_partition: bool) -> None:
    """Prints the table of sources."""
    numbers = ("partition" if by_partition else "partitions", "behind", "lag")
    print_table(
        ("collection", "source", *numbers, "newest record", "state"),
        (
            (collection, *_cells(row, by_partition))
            for collection, own in rows.items()
            for row in _shown(own)
        ),
        right=numbers,
    )


def _skipped(source: Source) -> dict[int, int]:
    """Returns the number of offsets skipped by ``seek``, for each current partition of a source."""
    counts = {
        one.partition: sum(span.end - span.begin for span in one.skipped)
        for one in source.current_partitions
    }
    return counts or {WHOLE_SOURCE: 0}


def _shown(rows: list[Row]) -> list[Row]:
    """Selects the table rows to show. An unused log is omitted if there are other sources."""
    used = [row for row in rows if not row.is_unused_log]
    return used if used and all(row.source != LOG_SOURCE for row in used) else rows


def _cells(row: Row, by_partition: bool) -> tuple[object, ...]:
    number: object = UNKNOWN
    if row.lags:
        number = row.lags[0].partition if by_partition else len(row.lags)
    words = [*sorted(row.states - {State.READING}), *filter(None, [row.activity])]
    state = ", ".join([*words, f"{row.skipped:,} skipped"] if row.skipped else words)
    if row.is_connector:
        backlog = UNKNOWN if row.backlog_bytes is None else f"{row.backlog_bytes / 1e6:,.1f} MB"
        return row.source, "", backlog, _lag(row.lags), "", state
    return row.source, number, behind([row]), _lag(row.lags), _newest(row.lags), state


def _lag(lags: Sequence[PartitionLag]) -> str:
    known = [one.lag_s for one in lags if one.lag_s is not None]
    return f"{max(known):,.1f} s" if known and len(known) == len(lags) else UNKNOWN


def _newest(lags: Sequence[PartitionLag]) -> str:
    times_us = [one.applied_log_time_us for one in lags if one.applied_log_time_us is not None]
    if not times_us:
        return UNKNOWN
    moment = EPOCH + timedelta(microseconds=max(times_us))
    return moment.isoformat(" ", "milliseconds")
