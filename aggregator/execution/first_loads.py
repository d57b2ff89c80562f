"""Holds back queries on a table whose first snapshot is not loaded yet.

Until then, the collection of a PostgreSQL, Delta or Iceberg table has only some of its rows, so any
total would be wrong. A query waits briefly, and then fails with the progress of the load.
"""

import asyncio
import time
from collections.abc import Awaitable, Callable
from typing import Final

from aggregator.execution.staleness import LagSources, tailer_reports
from alder.catalog.model import Collection
from alder.catalog.sources import Source
from alder.common_errors import BEFORE_HISTORY_KEY
from alder.errors import AlderError, Reason
from alder.states.source_state import WHOLE_SOURCE

WAIT_S_MAX: Final = 10.0
LOADING_KEY: Final = "loading"
"""In the metadata of the error if the load makes progress, so that waiting helps."""
_POLL_S: Final = 0.05
_REPORT_EVERY_S: Final = 0.5
_REPORT_S_MAX: Final = 1.0
_RETRY_S: Final = 1.0


class NotLoaded(Exception):
    """The leaves of a collection lack a part of the first snapshot of a source.

    They are at ``offset`` of the log. ``end`` is where the snapshot ends; None while it is read.
    """

    def __init__(
        self, collection: Collection, source: Source, offset: int, end: int | None
    ) -> None:
        super().__init__(collection.name)
        self.collection = collection
        self.source = source
        self.offset = offset
        self.end = end


def before_first_load(collection: Collection) -> AlderError:
    """The error for an AS OF at which the collection had only a part of the first snapshot."""
    return AlderError(
        Reason.OUT_OF_RANGE,
        f"{collection.name} had not loaded its table at that point; read a later position or time",
        None,
        **{BEFORE_HISTORY_KEY: "true"},
    )


async def when_loaded[T](
    attempt: Callable[[], Awaitable[T]],
    nodes: Callable[[], LagSources],
    wait_s_max: float,
    deadline_s: float,
    is_concealed: bool,
) -> T:
    """Repeats ``attempt`` while it raises :class:`NotLoaded`, and returns its result.

    Raises AlderError(UNAVAILABLE) after ``wait_s_max``, before ``deadline_s``, or as soon as
    the source is paused or failing. ``is_concealed``: the caller may not read the collection
    itself, so the error must not show its size or its source.
    """
    begun_s = time.monotonic()
    # The rest of the time is for fetching the progress, or for the query after a late success.
    give_up_s = begun_s + min(wait_s_max, (deadline_s - begun_s) * 0.75)
    report_at_s = begun_s + _REPORT_EVERY_S
    while True:
        try:
            return await attempt()
        except NotLoaded as load:
            now_s = time.monotonic()
            is_late = now_s + _POLL_S >= give_up_s
            if is_late or now_s >= report_at_s:
                timeout_s = max(min(_REPORT_S_MAX, deadline_s - now_s), 0.001)
                progress, is_stalled = await _progress(load, nodes(), timeout_s)
                if is_late or is_stalled:
                    raise _not_loaded_error(load, progress, is_stalled, is_concealed) from None
                report_at_s = time.monotonic() + _REPORT_EVERY_S
        await asyncio.sleep(_POLL_S)


async def _progress(load: NotLoaded, nodes: LagSources, timeout_s: float) -> tuple[str, bool]:
    """Describes how far the load is, and says whether it needs an operator."""
    if load.end is not None:
        return f"indexed {load.offset:,} of {load.end:,} records", False
    if load.source.paused:
        return "the source is paused", True
    if load.source.changes.opened_us:
        return "files that have changed are being compared with their earlier rows", False
    reports = await tailer_reports(nodes, load.collection, timeout_s)
    for report in reports.get((load.source.name, WHOLE_SOURCE), ()):
        if report.error:
            return report.error, True
        if report.activity:
            return report.activity, False
    return "the source is being opened" if nodes.tailers else "no tailer is running", False


def _not_loaded_error(
    load: NotLoaded, progress: str, is_stalled: bool, is_concealed: bool
) -> AlderError:
    if is_concealed:
        message = "a table that the query reads has not loaded all its rows yet; try again later"
    else:
        message = (
            f"{load.collection.name} has not loaded all rows of its source {load.source.name} yet "
            f"({progress}); try again later, or see `alder status`"
        )
    metadata = {} if is_stalled else {LOADING_KEY: "true"}
    return AlderError(Reason.UNAVAILABLE, message, _RETRY_S, **metadata)
