"""Classifies a broker's refusal of an offset: expired by retention, or a truncated log.

Invariant: no lost record is skipped silently, and reading never continues in a log whose earlier
records were replaced. Gaps inside a log (control records, compaction) are not losses: only the
log's bounds count.
"""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Expired:
    """Offsets up to ``begin`` were removed before they were read."""

    begin: int


@dataclass(frozen=True, slots=True)
class Truncated:
    """The Kafka log lost records that were already read, and may have replaced them."""


def judged(offset: int, begin: int, end: int) -> Expired | Truncated:
    """Classifies the refusal of an offset by a Kafka log with the offsets ``[begin, end)``.

    An offset inside the log or at its end is refused if the leader epoch does not match: another
    leader has written the records before it.
    """
    return Expired(begin) if offset < begin else Truncated()
