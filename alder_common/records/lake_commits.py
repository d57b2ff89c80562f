"""What tailers and aggregators both know about the records of a Delta or Iceberg table.

A commit of the table takes many appends. The connector's state in the log says which offsets belong
to one commit, so that a query can read all of them or none.
"""

from dataclasses import dataclass, replace
from typing import Any, Final

import orjson

from alder.common_errors import unsupported

NOTE: Final = b"\xffalder connector note 1\n"
"""It starts a record that only its connector reads, and that gives no row."""
TABLE_KEY: Final = b"\xffalder table"
"""The key of a record that is a row of a table, and so ranks below appended rows and topics."""
HISTORY_KEY: Final = b"\xffalder history"
"""The same for a table with ``history=true``, which ranks below other tables too."""
STATE_FORMAT: Final = 1
_SPANS_MAX: Final = 64


@dataclass(frozen=True, slots=True)
class Commits:
    """The offsets of the recent commits in partition 0 of the log.

    - ``spans``: where each complete commit begins and ends.
    - ``known_from``: commits that end before this offset are no longer listed.
    - ``loaded_at``: the end of the first commit, which is the snapshot; None until it is complete.
    - ``open_from``: where the incomplete commit begins, if there is one. An append does not know
      its own offsets, so the first one of a commit stores a negative distance from its end.
    - ``opened_us``: when the incomplete commit was begun.
    - ``differs_at``: the collection lacks keys of the table, unless its copy begins here or later.
    - ``is_cut``: a restore or repair has removed records of the connector, so it can't continue.
    """

    spans: tuple[tuple[int, int], ...] = ()
    known_from: int = 0
    loaded_at: int | None = None
    open_from: int | None = None
    opened_us: int = 0
    differs_at: int = 0
    is_cut: bool = False

    def appended_at(self, end: int) -> Commits:
        """Makes ``open_from`` an offset, given the end of the append that stored it."""
        if self.open_from is None or self.open_from >= 0:
            return self
        return replace(self, open_from=end + self.open_from)

    def closed(self, end: int) -> Commits:
        """Completes the open commit, if any, whose rows and deletions are before ``end``."""
        spans = self.spans if self.open_from is None else (*self.spans, (self.open_from, end))
        known_from = spans[0][1] if len(spans) > _SPANS_MAX else self.known_from
        loaded_at = end if self.loaded_at is None else self.loaded_at
        return Commits(spans[-_SPANS_MAX:], known_from, loaded_at, differs_at=self.differs_at)

    def whole_at(self, offset: int) -> int:
        """The last offset up to ``offset`` that divides none of the listed commits."""
        if self.open_from is not None and offset > self.open_from:
            return self.open_from
        return next((begin for begin, end in self.spans if begin < offset < end), offset)


def encode_state(commits: Commits, own: object) -> bytes:
    """The state of a connector. Only the connector reads ``own``."""
    return orjson.dumps([STATE_FORMAT, commits, own])


def cut_state() -> bytes:
    """Replaces a state whose records are gone. Without any, the table would be loaded twice."""
    return encode_state(Commits(loaded_at=0, is_cut=True), {})


def decode_state(state: bytes, end: int) -> tuple[Commits, dict[str, Any]]:
    """Parses the state of the append that ended at ``end``. Raises AlderError(UNSUPPORTED)."""
    if not state:
        return Commits(), {}
    version, fields, own = orjson.loads(state)
    if version > STATE_FORMAT:
        raise unsupported("a later release has read this table; upgrade this node")
    fields["spans"] = tuple(map(tuple, fields["spans"]))
    return Commits(**fields).appended_at(end), own
