"""Makes the history of collections reach back to where their sinks are. Does no I/O.

A sink whose target is down can then send the exact changes later, however long that takes.
"""

from collections.abc import Iterator, Mapping
from dataclasses import replace
from typing import Final

from alder.catalog.model import Collection, Snapshot
from alder.catalog.pins import Pin, pin_named
from alder.catalog.positions import PositionVector
from controller.changes import PutCollection

_MOVES_PER_HISTORY: Final = 4
"""Each move is a new revision of the catalog, so a hold follows its sink only now and then."""
_INTERVAL_US_MIN: Final = 5_000_000
_INTERVAL_US_MAX: Final = 600_000_000


def follow_sink(
    snapshot: Snapshot, sink: str, cut: Mapping[str, PositionVector], now_us: int
) -> Iterator[PutCollection]:
    """Holds the collections of a sink's cut, and releases all others."""
    for collection in snapshot.collections.values():
        holds = collection.settings.holds
        old, new = pin_named(holds, sink), None
        if (at := cut.get(collection.log_topic)) is not None:
            new = _moved(old, at, collection, now_us) if old else Pin(sink, now_us, at, 0, now_us)
        if new != old:
            holds = (*(one for one in holds if one is not old), *filter(None, [new]))
            settings = replace(collection.settings, holds=holds)
            yield PutCollection(replace(collection, settings=settings))


def _moved(hold: Pin, at: PositionVector, collection: Collection, now_us: int) -> Pin:
    """A hold never moves back, because leaves may have removed what lies before it."""
    history_us = collection.settings.effective_history_us
    interval_us = min(max(history_us // _MOVES_PER_HISTORY, _INTERVAL_US_MIN), _INTERVAL_US_MAX)
    if not history_us or hold.at.reaches(at) or now_us < hold.clock_us + interval_us:
        return hold
    return replace(hold, at=hold.at.merged(at), clock_us=now_us)
