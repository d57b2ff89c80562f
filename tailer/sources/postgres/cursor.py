"""The position of one table in the replication stream. Does no I/O.

Tables that share a slot resume at different LSNs, so each skips the changes that its log has.
"""

from dataclasses import dataclass, field
from typing import Final, NamedTuple

from tailer.sources.postgres.tables import Table

UNSENT: Final = b"\0"
"""Stands for a large value that an update did not change. No text of PostgreSQL contains NUL."""
Row = list[bytes | None]
"""The values of the table's columns, and then the oid of the row's part."""
Key = tuple[bytes | None, ...]
_RESTORED: Final = "the database was restored from a copy of its disk"
_NEVER: Final = 1 << 64


@dataclass(slots=True)
class Changes:
    """Consecutive changes. ``operations`` has Debezium's letter for each of the ``rows``.

    ``commits`` has points between transactions: an LSN, and the number of changes before it.
    """

    operations: list[str] = field(default_factory=list)
    rows: list[Row] = field(default_factory=list)
    commits: list[tuple[int, int]] = field(default_factory=list)


class Doubt(NamedTuple):
    """Values at ``places`` of a row that were read at the LSN ``until``, for a commit at ``since``.

    They are right for the time between, unless the stream shows that they changed in it.
    """

    since: int
    until: int
    places: list[int]


@dataclass(slots=True, eq=False)
class Cursor:
    """The first fields are as in :class:`tailer.sources.postgres.state.State`.

    ``stale`` says why the table needs a snapshot, if it does. ``exact_before`` is the last range of
    LSNs that was :attr:`exact` before ``exact_from`` grew.
    """

    table: Table
    lsn: int = 0
    partial: int = 0
    commit: tuple[int, ...] = ()
    exact_from: int = 0
    changes: Changes = field(default_factory=Changes)
    doubts: dict[Key, Doubt] = field(default_factory=dict)
    exact_before: range = range(0)
    stale: str = ""
    is_replaying: bool = False
    _lacks_commit: bool = False

    @property
    def exact(self) -> range:
        """The LSNs at which the rows are known to be those of the database."""
        return range(self.exact_from, min((d.since for d in self.doubts.values()), default=_NEVER))

    @property
    def sure_from(self) -> int:
        """The LSN from which the rows are exact, however the doubts end."""
        return max([self.exact_from, *(one.until for one in self.doubts.values())])

    def replay(self, lsn: int) -> None:
        """Checks that a stream from ``lsn`` on ends with the transactions that the log has."""
        self.is_replaying, self._lacks_commit = True, lsn <= self.commit[0]

    def begin(self, commit: tuple[int, int], reached: int) -> bool:
        """Starts a transaction that changes the table. Returns False if the log has all of it."""
        is_stored = commit[0] < self.lsn
        if self.is_replaying and commit == self.commit:
            self._lacks_commit = False
        elif self.is_replaying and commit[0] >= self.commit[0]:
            self.stale = _RESTORED if is_stored or self._lacks_commit else self.stale
        if is_stored or self.stale:
            return False
        self.lsn, self.commit = max(self.lsn, reached), commit
        return True

    def end(self, lsn: int) -> None:
        """Ends the transaction that :meth:`begin` has started."""
        self.lsn, self.partial = lsn, 0
        self.changes.commits.append((lsn, len(self.changes.rows)))

    def reach(self, lsn: int) -> None:
        """Notes that the stream has passed all transactions up to ``lsn``."""
        if self.is_replaying and lsn >= max(self.lsn, self.commit[0] + 1):
            self.is_replaying, self.stale = False, _RESTORED if self._lacks_commit else self.stale
        if not self.partial:
            self.lsn = max(self.lsn, lsn)
        if self.doubts:
            self.doubts = {key: one for key, one in self.doubts.items() if one.until > self.lsn}

    def note_inexact(self, until: int) -> None:
        """Notes that a row is wrong from this transaction on, at most up to the LSN ``until``."""
        before = range(self.exact_from, min(self.exact.stop, self.commit[0]))
        self.exact_before = before or self.exact_before
        self.exact_from = max(self.exact_from, until)

    def check_doubt(self, key: Key, row: Row | None) -> None:
        """Notes the next version of a row; None if it is gone."""
        doubt = self.doubts.get(key)
        if doubt and (row is None or any(row[at] is not UNSENT for at in doubt.places)):
            if self.commit[0] < doubt.until:
                self.note_inexact(doubt.until)
            del self.doubts[key]
