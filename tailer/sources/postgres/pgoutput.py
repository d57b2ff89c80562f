"""Parses a logical replication stream into the changes of one table. Does no I/O.

The messages are those of ``pgoutput``, version 1, with values as text
(https://www.postgresql.org/docs/current/protocol-logicalrep-message-formats.html). That version
sends only committed transactions, one after the other, in the order of their commits.
"""

import struct
from collections import deque
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Final

from tailer.sources.postgres.state import NeedsSnapshot, State, Table

UNSENT: Final = b"\0"
"""Stands for a large value that an update did not change. No text of PostgreSQL contains NUL."""
Row = list[bytes | None]
_KIND_AT: Final = 25
"""The size of the header of a data message: its type, two LSNs and a time."""
_U16: Final = struct.Struct(">H").unpack_from
_U32: Final = struct.Struct(">I").unpack_from
_U64: Final = struct.Struct(">Q").unpack_from
_TYPE: Final = struct.Struct(">Ii").unpack_from
_TEXT, _NULL = b"tn"


@dataclass(slots=True)
class Changes:
    """Consecutive changes. ``operations`` has Debezium's letter for each of the ``rows``.

    ``commits`` has points between transactions: an LSN, and the number of changes before it.
    """

    operations: list[str] = field(default_factory=list)
    rows: list[Row] = field(default_factory=list)
    commits: list[tuple[int, int]] = field(default_factory=list)
    wants_reply: bool = False


def described_width(messages: Iterable[bytes], oid: int) -> int:
    """The most columns that these messages give the table; 0 if none of them describes it."""
    start = b"R" + oid.to_bytes(4)
    found = (one for one in messages if one.startswith(start, _KIND_AT))
    return max((_U16(one, _columns_at(one))[0] for one in found), default=0)


class ChangeReader:
    """Reads one stream. ``lsn`` and ``partial`` are as in :class:`State`."""

    def __init__(self, state: State, only_inserts: bool) -> None:
        self.lsn, self.partial = state.lsn, state.partial
        self._row_kinds = (b"I",) if only_inserts else (b"I", b"U", b"D")
        self._seen = 0
        self._xid: int | None = None

    def read(self, messages: deque[bytes], table: Table, found: Changes) -> int | None:
        """Moves messages into ``found``. Raises NeedsSnapshot if they don't fit the table.

        It stops after a row that has a new key and unsent values, and then returns the id of its
        transaction. The caller has to complete that row.
        """
        body = _KIND_AT + 1
        keys = [at for at, one in enumerate(table.columns) if one.is_key]
        while messages:
            data = messages.popleft()
            kind = data[_KIND_AT:body]
            if kind in self._row_kinds:
                is_wanted = _U32(data, body)[0] == table.oid
                if is_wanted and self._read_row(found, kind, data, len(table.columns), keys):
                    return self._xid
            elif kind == b"B":
                self._xid, self._seen = _U32(data, body + 16)[0], 0
            elif kind == b"C":
                self._xid, self.partial = None, 0
                self._reach(found, _U64(data, body + 9)[0])
            elif kind == b"T":
                if table.oid in struct.unpack_from(f">{_U32(data, body)[0]}I", data, body + 5):
                    self._add(found, "t", [None] * len(table.columns))
            elif kind == b"R":
                if _U32(data, body)[0] == table.oid:
                    _check_relation(data, table)
            elif data.startswith(b"k"):
                # A keepalive says how far the server has read, also through other tables' changes.
                found.wants_reply |= data[17] != 0
                if self._xid is None and not self.partial:
                    self._reach(found, _U64(data, 1)[0])
        return None

    def _reach(self, found: Changes, lsn: int) -> None:
        if lsn > self.lsn:
            self.lsn = lsn
            found.commits.append((lsn, len(found.rows)))

    def _read_row(
        self, found: Changes, kind: bytes, data: bytes, width: int, keys: list[int]
    ) -> bool:
        first, end = _row(data, _KIND_AT + 6, width)
        if end == len(data):
            if any(first[at] is UNSENT for at in keys):
                raise NeedsSnapshot("the server did not send a very long key")
            self._add(found, "c" if kind == b"I" else "u" if kind == b"U" else "d", first)
            return False
        # The first row is the old one: its key, or with REPLICA IDENTITY FULL all of it.
        pairs = zip(first, _row(data, end + 1, width)[0], strict=True)
        row = [old if new is UNSENT and old is not None else new for old, new in pairs]
        if all(first[at] == row[at] for at in keys):
            self._add(found, "u", row)
            return False
        self._add(found, "d", first)
        return self._add(found, "c", row) and UNSENT in row

    def _add(self, found: Changes, operation: str, row: Row) -> bool:
        """Adds a change, unless the log has it from before a restart within its transaction."""
        self._seen += 1
        if self._seen <= self.partial:
            return False
        self.partial = self._seen
        found.operations.append(operation)
        found.rows.append(row)
        return True


def _row(data: bytes, at: int, width: int) -> tuple[Row, int]:
    """Parses a row, and returns it with its end. Columns that were added later are null."""
    row: Row = [None] * width
    (count,) = _U16(data, at)
    at += 2
    for number in range(count):
        if data[at] == _TEXT:
            begin = at + 5
            at = begin + _U32(data, at + 1)[0]
            row[number] = data[begin:at]
        else:
            row[number] = None if data[at] == _NULL else UNSENT
            at += 1
    return row, at


def _columns_at(relation: bytes) -> int:
    """Skips the table's id, schema, name and replica identity."""
    return relation.index(0, relation.index(0, _KIND_AT + 5) + 1) + 2


def _check_relation(data: bytes, table: Table) -> None:
    at = _columns_at(data)
    (count,) = _U16(data, at)
    at += 2
    if count > len(table.columns):
        raise NeedsSnapshot("a column was dropped")
    for column in table.columns[:count]:
        end = data.index(0, at + 1)
        sent = data[at + 1 : end].decode(), *_TYPE(data, end + 1)
        if sent != column.as_sent or (column.is_key and not data[at] & 1):
            raise NeedsSnapshot("a column or the key has changed")
        at = end + 9
