"""Creates quarantine entries for the unreadable parts of a file, so that no loss is silent (I7)."""

from dataclasses import replace
from typing import Final

from tailer.sources.model import Quarantined, RawBatch, empty_batch, gap

BEFORE_IS_KEPT: Final = "; what came before is kept"
"""The suffix of a quarantine reason when the rest of the file is not read."""


class UnreadableError(Exception):
    """A file that can't be read at all. The message says why, and what to do."""


def broken_reason(name: str, why: str) -> str:
    """The quarantine reason for the unreadable rest of a file."""
    return f"{name} can't be read from here on ({why}){BEFORE_IS_KEPT}"


def damaged_rest(name: str, offset: int, why: str, start: bytes = b"") -> RawBatch:
    """Returns one quarantine entry for the unreadable rest of a file, from ``offset`` on.

    The number of lost rows is unknown, so the entry takes a single offset.
    """
    entry = Quarantined(offset, broken_reason(name, why), start, len(start))
    return replace(empty_batch(offset), end=offset + 1, quarantined=(entry,))


def damaged_rows(name: str, begin: int, end: int, why: str) -> RawBatch:
    """Returns one quarantine entry for the unreadable rows ``[begin, end)`` of a file.

    The rows after that range are still read.
    """
    reason = f"rows {begin} to {end - 1} of {name} can't be read ({why}); all others are kept"
    return gap(begin, end, reason)
