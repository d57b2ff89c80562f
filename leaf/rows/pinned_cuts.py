"""The cuts of named snapshots, whose rows a shard keeps beyond its history.

A replica may learn of a snapshot after it has removed rows of that cut. So it stores which
snapshots it has accepted in time, and refuses to answer for the others. The same goes for the
holds of sinks, which also keep all later cuts.
"""

import struct
from collections.abc import Container, Iterable, Sequence

import numpy as np

from alder.catalog.pins import Pin
from alder_common.records.clock_records import NOTHING_EXPIRED
from leaf.rows.retention import LogTime
from leaf.rows.row_ids import RowIds, Streams, cut_ends, places_of


def accepted(
    pins: Iterable[Pin], earlier: Container[int], streams: Streams, log_time: LogTime
) -> tuple[Pin, ...]:
    """The pins of which no row has been removed. ``earlier`` has the times of accepted ones."""
    return tuple(
        pin
        for pin in pins
        if pin.created_us in earlier or log_time.missing(cut_ends(streams, pin.at)) is None
    )


def held_places(holds: Sequence[Pin], streams: Streams) -> tuple[int, ...] | None:
    """The value of :attr:`LogTime.held` for the accepted holds of sinks."""
    if not holds:
        return None
    ends = np.minimum.reduce([cut_ends(streams, hold.at) for hold in holds])
    return tuple(places_of(ends).tolist())


def pin_at(pins: Sequence[Pin], streams: Streams, ends: RowIds) -> Pin | None:
    """The pin of exactly this cut, if there is one."""
    return next((pin for pin in pins if np.array_equal(cut_ends(streams, pin.at), ends)), None)


def oldest_of(pin: Pin) -> int | None:
    """The oldest event time that is visible at a pin; None if there is no limit."""
    return None if pin.oldest_us == NOTHING_EXPIRED else pin.oldest_us


def encode_times(times_us: Iterable[int]) -> bytes:
    """The stored form of the times of the accepted pins."""
    return b"".join(struct.pack("<q", time_us) for time_us in sorted(times_us))


def decode_times(stored: bytes) -> frozenset[int]:
    """Reverses :func:`encode_times`."""
    return frozenset(time_us for (time_us,) in struct.iter_unpack("<q", stored))
