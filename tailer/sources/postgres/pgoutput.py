"""Parses a logical replication stream into the changes of tables. Does no I/O.

The messages are those of ``pgoutput``, version 1, with values as text
(https://www.postgresql.org/docs/current/protocol-logicalrep-message-formats.html). That version
sends only committed transactions, one after the other, in the order of their commits.
"""

import struct
from collections import deque
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final, NamedTuple

from alder_common.lru import LruCache
from tailer.decode.model import DecodeLimits
from tailer.sources.connector import BATCH_BYTES
from tailer.sources.postgres.cursor import UNSENT, Cursor, Doubt, Key, Row
from tailer.sources.postgres.tables import Part, Table
from tailer.sources.postgres.values import JSONS

_KIND_AT: Final = 25
"""The size of the header of a data message: its type, two LSNs and a time."""
_BODY_AT: Final = _KIND_AT + 1
_U16: Final = struct.Struct(">H").unpack_from
_U32: Final = struct.Struct(">I").unpack_from
_U64: Final = struct.Struct(">Q").unpack_from
_BEGIN: Final = struct.Struct(">QqI").unpack_from
_TYPE: Final = struct.Struct(">Ii").unpack_from
_TEXT, _NULL = b"tn"
_ESCAPED_BYTES_MAX: Final = 6
_MOVED_BYTES_MAX: Final = 32 << 20


class Unfilled(NamedTuple):
    """A row that replaces a deleted one, and lacks the unsent values at ``places``."""

    cursor: Cursor
    part: Part
    key: Key
    row: Row
    places: list[int]


class _Moved(NamedTuple):
    """The whole newest version of a row that has changed its key.

    Before the LSN ``sure_from``, it may have values of a later version, or of another row.
    """

    row: Row
    sure_from: int


class _Relation(NamedTuple):
    """How the stream describes a relation. ``types`` has the id and modifier of each column."""

    is_full: bool
    types: dict[str, tuple[int, ...]]
    key: set[str]


@dataclass(slots=True)
class _Route:
    """Where the rows of a relation go. ``places`` is None if they don't fit the table."""

    cursor: Cursor
    part: Part
    places: list[int] | None
    key: list[int]
    template: Row
    has_json: bool

    def key_of(self, row: Row) -> Key:
        return row[-1], *(row[at] for at in self.key)


class ChangeReader:
    """Reads one stream into cursors. All transactions up to ``lsn`` have been read.

    After :meth:`read`, the caller has to complete the rows in ``unfilled`` and report each
    with :meth:`note_filled`. If ``is_described`` is set, the transaction ``xid`` needs the current
    definitions, and :meth:`follow` with them.
    """

    def __init__(self, cursors: Sequence[Cursor], lsn: int, limits: DecodeLimits) -> None:
        self.lsn, self.xid = lsn, 0
        self.wants_reply = self.is_described = False
        self.unfilled: list[Unfilled] = []
        self.added_bytes = 0
        """The size of the rows that were completed, since the caller last reset it."""
        self._limits = limits
        self._commit: tuple[int, int] | None = None
        self._seen: dict[Cursor, int] = {}
        """The changes of each table in this transaction; negative if it is skipped."""
        self._relations: dict[int, _Relation] = {}
        self._routes: dict[int, list[_Route]] = {}
        self._owners: dict[int, list[tuple[Cursor, Part]]] = {}
        self._moved: LruCache[tuple[Cursor, Key], _Moved] = LruCache(_MOVED_BYTES_MAX)
        self.tables: dict[Cursor, Table] = {}
        self.follow(cursors)

    @property
    def is_full(self) -> bool:
        """True if completed rows, which are far larger than their messages, have filled a batch."""
        return self.added_bytes >= BATCH_BYTES

    def follow(self, cursors: Sequence[Cursor]) -> None:
        """Goes on with some of the cursors, whose tables may have changed."""
        if len(cursors) == len(self.tables) and all(self.tables[c] is c.table for c in cursors):
            return
        self.tables, self._owners, self._routes = {one: one.table for one in cursors}, {}, {}
        self._moved.clear()
        self._seen = {one: count for one, count in self._seen.items() if one in self.tables}
        for cursor in cursors:
            for part in cursor.table.parts:
                self._owners.setdefault(part.oid, []).append((cursor, part))

    def read(self, messages: deque[bytes]) -> None:
        """Moves messages into the cursors, until the caller has to act."""
        self.unfilled, self.is_described = [], False
        while messages and not (self.unfilled or self.is_described or self.is_full):
            data = messages.popleft()
            kind = data[_KIND_AT:_BODY_AT]
            if kind in (b"I", b"U", b"D"):
                for route in self._routes_of(_U32(data, _BODY_AT)[0]):
                    is_wanted = kind == b"I" or not route.cursor.table.only_inserts
                    if is_wanted and self._takes(route.cursor):
                        self._read_row(route, kind, data)
            elif kind == b"B":
                lsn, time_us, self.xid = _BEGIN(data, _BODY_AT)
                self._commit = lsn, time_us
            elif kind == b"C":
                self.lsn, self._commit = max(self.lsn, _U64(data, _BODY_AT + 9)[0]), None
                for cursor, count in self._seen.items():
                    if count >= 0:
                        cursor.end(self.lsn)
                self._seen = {}
            elif kind == b"T":
                self._truncate(
                    struct.unpack_from(f">{_U32(data, _BODY_AT)[0]}I", data, _BODY_AT + 5)
                )
            elif kind == b"R":
                self._describe(_U32(data, _BODY_AT)[0], _relation(data))
            elif data.startswith(b"k"):
                # A keepalive says how far the server has read, also through other tables' changes.
                self.wants_reply |= data[17] != 0
                if self._commit is None:
                    self.lsn = max(self.lsn, _U64(data, 1)[0])
        for cursor in self.tables:
            cursor.reach(self.lsn)

    def note_filled(self, filled: Unfilled, until: int, exists: bool) -> None:
        """Notes that a row is complete. The other arguments are the result of ``fill_in``."""
        cursor, _, key, row, places = filled
        if not exists:
            cursor.note_inexact(until)
            return
        if until:
            cursor.doubts[key] = Doubt(cursor.commit[0], until, places)
        # Even this transaction may still give the key to another row.
        self._remember(cursor, key, _Moved(row, max(until, cursor.commit[0] + 1)))

    def _remember(self, cursor: Cursor, key: Key, moved: _Moved) -> None:
        self._moved.put((cursor, key), moved, sum(map(len, filter(None, moved.row))))

    def _follow_moved(self, route: _Route, old: Row, row: Row | None, is_moved: bool) -> Row | None:
        """Applies a change to the remembered rows. Returns the whole new version, if known."""
        cursor, key = route.cursor, route.key_of(old)
        if (known := self._moved.peek((cursor, key))) is None:
            return None
        self._moved.remove((cursor, key))
        if row is None or (is_moved and cursor.commit[0] < known.sure_from):
            return None
        whole = [one if new is UNSENT else new for one, new in zip(known.row, row, strict=True)]
        self._remember(cursor, route.key_of(row), known._replace(row=whole))
        return whole

    def _describe(self, oid: int, relation: _Relation) -> None:
        self._relations[oid] = relation
        self._routes.pop(oid, None)
        if oid not in self._owners:
            self.is_described = any(one.partitioned for one in self.tables.values())
        for cursor, part in self._owners.get(oid, ()):
            table, types = cursor.table, relation.types
            self.is_described |= tuple(types) != table.sent_by(part) or any(
                types[one.name] != (one.type_id, one.modifier) for one in table.columns
            )

    def _routes_of(self, oid: int) -> list[_Route]:
        if (found := self._routes.get(oid)) is None:
            owners = self._owners.get(oid, ())
            found = self._routes[oid] = [_route(*one, self._relations[oid]) for one in owners]
        return found

    def _takes(self, cursor: Cursor) -> bool:
        if (count := self._seen.get(cursor)) is None:
            assert self._commit is not None
            count = self._seen[cursor] = 0 if cursor.begin(self._commit, self.lsn) else -1
        return count >= 0

    def _truncate(self, oids: Sequence[int]) -> None:
        owners = (cursor for oid in oids for cursor, _ in self._owners.get(oid, ()))
        for cursor in filter(self._takes, dict.fromkeys(owners)):
            if not {one.oid for one in cursor.table.parts} <= {*oids}:
                cursor.stale = "only some of its partitions or children were truncated"
            self._moved.clear()
            for key in list(cursor.doubts):
                cursor.check_doubt(key, None)
            self._add(cursor, "t", [None] * (len(cursor.table.columns) + 1))

    def _read_row(self, route: _Route, kind: bytes, data: bytes) -> None:
        cursor = route.cursor
        if route.places is None:
            cursor.stale = "a column or the key has changed"
            return
        old, end = _row(data, _KIND_AT + 6, route.places, route.template)
        row, is_moved = old, False
        if end < len(data):
            # The first row is the old one: its key, or with REPLICA IDENTITY FULL all of it.
            pairs = zip(old, _row(data, end + 1, route.places, route.template)[0], strict=True)
            row = [one if new is UNSENT and one is not None else new for one, new in pairs]
            is_moved = not route.key or route.key_of(old) != route.key_of(row)
        if kind == b"I":
            self._add(cursor, "c", row)
            return
        if UNSENT in row and UNSENT in route.key_of(row):
            cursor.stale = "the server did not send a very long key"
        # If the new version goes to quarantine, the old one must not stay.
        is_moved = kind == b"U" and (is_moved or self._may_be_refused(route, data))
        if cursor.doubts:
            cursor.check_doubt(route.key_of(old), None if is_moved or kind == b"D" else row)
        whole = None
        if self._moved:
            whole = self._follow_moved(route, old, row if kind == b"U" else None, is_moved)
        if not is_moved:
            self._add(cursor, "u" if kind == b"U" else "d", row)
            return
        self._add(cursor, "d", old.copy())
        if self._add(cursor, "c", row := whole or row) and UNSENT in row:
            places = [at for at, value in enumerate(row) if value is UNSENT]
            self.unfilled.append(Unfilled(cursor, route.part, route.key_of(row), row, places))
        elif whole:
            self.added_bytes += sum(map(len, filter(None, whole)))

    def _may_be_refused(self, route: _Route, data: bytes) -> bool:
        """True for all rows beyond the limits of a document, and for some others."""
        limits = self._limits
        if len(data) * _ESCAPED_BYTES_MAX > limits.document_size_bytes_max:
            return True
        return route.has_json and (
            data.count(b"{") + data.count(b"[") >= limits.depth_max
            or data.count(b":") + len(route.template) > limits.document_fields_max
            or b"\\u" in data
        )

    def _add(self, cursor: Cursor, operation: str, row: Row) -> bool:
        """Adds a change, unless the log has it from before a restart within its transaction."""
        count = self._seen[cursor] = self._seen[cursor] + 1
        if count <= cursor.partial:
            return False
        cursor.partial = count
        cursor.changes.operations.append(operation)
        cursor.changes.rows.append(row)
        return True


def _row(data: bytes, at: int, places: Sequence[int], template: Row) -> tuple[Row, int]:
    """Parses a row, and returns it with its end. Columns added later get their default."""
    row = template.copy()
    at += 2
    for place in places:
        if data[at] == _TEXT:
            begin = at + 5
            at = begin + _U32(data, at + 1)[0]
            row[place] = data[begin:at]
        else:
            row[place] = None if data[at] == _NULL else UNSENT
            at += 1
    row[-1] = template[-1]  # Excluded columns have gone here.
    return row, at


def _relation(data: bytes) -> _Relation:
    at = data.index(0, data.index(0, _KIND_AT + 5) + 1) + 2  # Skips its id, schema and name.
    found = _Relation(data[at - 1 : at] == b"f", {}, set())
    (count,) = _U16(data, at)
    at += 2
    for _ in range(count):
        end = data.index(0, at + 1)
        name = data[at + 1 : end].decode()
        found.types[name] = _TYPE(data, end + 1)
        if data[at] & 1:
            found.key.add(name)
        at = end + 9
    return found


def _route(cursor: Cursor, part: Part, relation: _Relation) -> _Route:
    table, names = cursor.table, tuple(relation.types)
    has_key = relation.key >= {*part.key} if part.key else relation.is_full or table.only_inserts
    left = tuple(name for name in names if name not in table.dropped)
    fits = has_key and table.sent_by(part)[: len(left)] == left
    defaults = [None if one.default is None else one.default.encode() for one in table.columns]
    return _Route(
        cursor,
        part,
        table.places(names) if fits else None,
        table.places(part.key),
        [*defaults, b"%d" % part.oid],
        any(one.value_type in JSONS for one in table.columns),
    )
