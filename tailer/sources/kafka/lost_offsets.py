"""Determines why a Kafka broker rejected an offset: retention, or a truncated log.

Invariant: no lost record is skipped silently, and reading never continues in a log whose earlier
records were replaced. Gaps inside a log (control records, compaction) are not losses, so only the
log's first and end offsets are examined.
"""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Expired:
    """Retention removed the offsets before ``begin`` while some of them were still unread."""

    begin: int


@dataclass(frozen=True, slots=True)
class Truncated:
    """The Kafka log lost records that were already read, and may have replaced them."""


def judged(offset: int, begin: int, end: int) -> Expired | Truncated:
    """Determines why a Kafka log that has the offsets ``[begin, end)`` rejected ``offset``.

    An offset before ``begin`` has expired. Any other rejection means that the log was truncated:
    either the offset is past the end, or its leader epoch does not match because another leader
    rewrote the preceding records.
    """
    return Expired(begin) if offset < begin else Truncated()
