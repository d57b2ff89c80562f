"""The catalog on disk: a SQLite file with one row per collection, definition, node, job and alert.

A commit is one transaction. It succeeds only if the catalog's revision has not changed since the
changes were computed. If two writers start from the same revision, the second writer has to retry.
The revision never decreases, even across restarts. Liveness is not stored: after a start, the
controller waits for each node's heartbeat.

SQLite has no checksums, so each commit stores a checksum of all rows. The file uses a rollback
journal instead of a write-ahead log, because damage to a write-ahead log would silently undo
commits.
"""

import sqlite3
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, contextmanager, suppress
from dataclasses import replace
from pathlib import Path
from typing import Any, Final

import xxhash
from google.protobuf.message import DecodeError, Message

from alder.auth.access_list import AccessList
from alder.catalog.definitions import Definition
from alder.catalog.identity import ServerIdentity
from alder.catalog.model import Collection, Node, Snapshot
from alder.catalog.origins import Origins
from alder.catalog.proto_fields import from_message, to_message
from alder.common_errors import conflict, corrupt, unavailable, unsupported
from alder.states.jobs import Job
from alder.v1 import access_pb2, alert_pb2, catalog_pb2, cluster_pb2
from alder_common.store.failures import gone
from controller.changes import (
    CatalogState,
    Change,
    NewOrigin,
    PurgeJournal,
    PutAccess,
    PutAlert,
    PutAutoBalance,
    PutCollection,
    PutDefinition,
    PutIdentity,
    PutJob,
    PutNode,
    RemoveAlert,
    RemoveCollection,
    RemoveDefinition,
    RemoveJob,
    RemoveNode,
)

CATALOG_FORMAT: Final = 7
"""The format version of the catalog file, stored as SQLite's ``user_version``.

:mod:`upgrade.catalog` converts the files of earlier releases.
"""
FIRST_REVISION: Final = 1
"""The revision of a new catalog.

It must be above 0, because a new watcher requests the snapshots that are newer than revision 0.
"""
_HEADER_BYTES: Final = 100
_WRITE_VERSION_AT: Final = 18
_BUSY_TIMEOUT_S: Final = 5.0
_SCHEMA: Final = f"""
BEGIN IMMEDIATE;
CREATE TABLE IF NOT EXISTS catalog (
    one INTEGER PRIMARY KEY CHECK (one = 1),
    revision INTEGER NOT NULL,
    next_collection_id INTEGER NOT NULL
) STRICT;
CREATE TABLE IF NOT EXISTS collections (name TEXT PRIMARY KEY, message BLOB NOT NULL) STRICT;
CREATE TABLE IF NOT EXISTS nodes (node_id TEXT PRIMARY KEY, message BLOB NOT NULL) STRICT;
CREATE TABLE IF NOT EXISTS definitions (name TEXT PRIMARY KEY, message BLOB NOT NULL) STRICT;
CREATE TABLE IF NOT EXISTS alerts (name TEXT PRIMARY KEY, message BLOB NOT NULL) STRICT;
CREATE TABLE IF NOT EXISTS jobs (job_id INTEGER PRIMARY KEY, message BLOB NOT NULL) STRICT;
CREATE TABLE IF NOT EXISTS auto_balance (
    one INTEGER PRIMARY KEY CHECK (one = 1), message BLOB NOT NULL
) STRICT;
CREATE TABLE IF NOT EXISTS access (
    one INTEGER PRIMARY KEY CHECK (one = 1), message BLOB NOT NULL
) STRICT;
CREATE TABLE IF NOT EXISTS identity (
    one INTEGER PRIMARY KEY CHECK (one = 1), message BLOB NOT NULL
) STRICT;
CREATE TABLE IF NOT EXISTS origins (
    first_collection_id INTEGER PRIMARY KEY, origin INTEGER NOT NULL
) STRICT;
CREATE TABLE IF NOT EXISTS checksum (
    one INTEGER PRIMARY KEY CHECK (one = 1), revision INTEGER NOT NULL, rows BLOB NOT NULL
) STRICT;
-- The first release does not check the format, and is the only one that commits with an UPDATE.
CREATE TRIGGER IF NOT EXISTS newer_format BEFORE UPDATE ON catalog BEGIN
    SELECT RAISE(ABORT, 'a later version of Alder has upgraded this data; run that version');
END;
INSERT OR IGNORE INTO catalog VALUES (1, {FIRST_REVISION}, 1);
COMMIT;
"""
_KEYS: Final = {
    "catalog": "one",
    "collections": "name",
    "nodes": "node_id",
    "definitions": "name",
    "alerts": "name",
    "jobs": "job_id",
    "auto_balance": "one",
    "access": "one",
    "identity": "one",
    "origins": "first_collection_id",
}
"""The tables that the checksum covers, each with the name of its primary key column."""
_TRANSIENT: Final = (
    sqlite3.SQLITE_BUSY,
    sqlite3.SQLITE_CANTOPEN,
    sqlite3.SQLITE_FULL,
    sqlite3.SQLITE_IOERR,
    sqlite3.SQLITE_LOCKED,
    sqlite3.SQLITE_PERM,
    sqlite3.SQLITE_READONLY,
)
_Values = tuple[bytes | str | int, ...]


class CatalogStore:
    """The catalog in a SQLite file. Its methods are blocking; call them on one thread at a time."""

    def __init__(self, path: Path) -> None:
        """Opens or creates the file. Raises AlderError(UNAVAILABLE, CORRUPT)."""
        self._path = path
        with self._translated():
            path.parent.mkdir(parents=True, exist_ok=True)
            _check_header(path)
            self._connection = sqlite3.connect(
                path, timeout=_BUSY_TIMEOUT_S, isolation_level=None, check_same_thread=False
            )
            try:
                self._prepare()
            except BaseException:
                self._connection.close()
                raise
            self._inode = path.stat().st_ino

    def load(self) -> CatalogState:
        """Loads the catalog. Marks all nodes as down, because the file does not store liveness."""
        with self._translated(), self._transaction("DEFERRED"):
            self._check_intact()
            revision, next_collection_id = self._numbers()
            collections = self._load("collections", catalog_pb2.Collection, self._read_collection)
            nodes = self._load("nodes", catalog_pb2.Node, Node.from_proto)
            definitions = self._load("definitions", catalog_pb2.Definition, Definition.from_proto)
            origins = Origins(dict(self._connection.execute("SELECT * FROM origins")))
            jobs = self._load("jobs", cluster_pb2.Job, Job.from_proto)
            alerts = self._load("alerts", alert_pb2.Alert, lambda one: one)
            auto_balance = cluster_pb2.AutoBalance()
            for (message,) in self._connection.execute("SELECT message FROM auto_balance"):
                auto_balance.ParseFromString(message)
            access = AccessList()
            for (message,) in self._connection.execute("SELECT message FROM access"):
                access = AccessList(access_pb2.AccessList.FromString(message))
            identity = ServerIdentity()
            for (message,) in self._connection.execute("SELECT message FROM identity"):
                stored = catalog_pb2.ServerIdentity.FromString(message)
                identity = from_message(ServerIdentity, stored)
        snapshot = Snapshot(revision, collections, nodes, definitions, 0, origins, access, identity)
        return CatalogState(snapshot, next_collection_id, jobs, auto_balance, alerts)

    def commit(self, expected: CatalogState, changes: Sequence[Change]) -> CatalogState:
        """Commits changes, and returns the new state once it is on disk.

        The argument ``expected`` is the state on which the changes are based. Raises
        AlderError(CONFLICT) if the stored catalog has a different revision.
        """
        following = expected.applied(changes)
        with self._translated():
            if not self._path.exists() or self._path.stat().st_ino != self._inode:
                raise gone(self._path)
            # Otherwise the journal keeps its size, so that commits need no free space.
            journal_bytes = 0 if PurgeJournal() in changes else -1
            self._connection.execute(f"PRAGMA journal_size_limit = {journal_bytes}")
        with self._translated(), self._transaction("IMMEDIATE"):
            if self._numbers()[0] != expected.snapshot.revision:
                raise conflict("the catalog changed meanwhile; try again")
            self._write(changes, following)
        return following

    def fill(self, state: CatalogState) -> None:
        """Writes a complete catalog state into this store, which must be new."""
        everything: list[Change] = [
            *map(PutCollection, state.snapshot.collections.values()),
            *map(PutNode, state.snapshot.nodes.values()),
            *map(PutDefinition, state.snapshot.definitions.values()),
            *map(PutJob, state.jobs.values()),
            *map(PutAlert, state.alerts.values()),
            PutAutoBalance(state.auto_balance),
            PutAccess(state.snapshot.access),
            PutIdentity(state.snapshot.identity),
            NewOrigin(state.snapshot.origins.of(state.next_collection_id)),
        ]
        with self._translated(), self._transaction("IMMEDIATE"):
            self._write(everything, state)

    def checkpoint(self, target: Path) -> CatalogState:
        """Copies the catalog to a new file, and returns the state that was copied."""
        state = self.load()
        with self._translated():
            target.parent.mkdir(parents=True, exist_ok=True)
            with closing(sqlite3.connect(target)) as copy:
                self._connection.backup(copy)
        return state

    def close(self) -> None:
        """Closes the file."""
        self._connection.close()

    def _load[M: Message, T](
        self, table: str, kind: type[M], from_proto: Callable[[M], T]
    ) -> dict[Any, T]:
        """Decodes the protobuf messages stored in a SQLite table, in key order."""
        rows = self._connection.execute(f"SELECT {_KEYS[table]}, message FROM {table} ORDER BY 1")
        return {key: from_proto(kind.FromString(message)) for key, message in rows}

    def _write(self, changes: Sequence[Change], following: CatalogState) -> None:
        _, checksum = self._stored_checksum()
        numbers = "catalog", 1, (following.snapshot.revision, following.next_collection_id)
        for row in [*(row for one in changes for row in _rows(one, following)), numbers]:
            checksum ^= self._put(*row)
        self._put_checksum(checksum)

    def _numbers(self) -> tuple[int, int]:
        revision, next_collection_id = self._connection.execute(
            "SELECT revision, next_collection_id FROM catalog"
        ).fetchone()
        return int(revision), int(next_collection_id)

    def _read_collection(self, message: catalog_pb2.Collection) -> Collection:
        return Collection.from_proto(message)

    def _can_open(self, version: int) -> bool:
        return version in (0, CATALOG_FORMAT)

    def _prepare(self) -> None:
        execute = self._connection.execute
        (version,) = execute("PRAGMA user_version").fetchone()
        if not self._can_open(version):
            raise unsupported(
                f"{self._path} is stored in format {version}, but this version uses format "
                f"{CATALOG_FORMAT}; run the version that wrote it, or else {self._advice}"
            )
        execute("PRAGMA journal_mode = PERSIST")
        execute("PRAGMA synchronous = FULL")
        execute("PRAGMA secure_delete = ON")  # Alerts hold values that may have to be erased.
        if version < CATALOG_FORMAT:
            self._connection.executescript(_SCHEMA)
            with self._transaction("IMMEDIATE"):
                # The first release commits without the checksum, even to a later format.
                if not version or self._stored_checksum()[0] < self._numbers()[0]:
                    self._put_checksum(self._checksum())
                execute(f"PRAGMA user_version = {CATALOG_FORMAT}")

    def _check_intact(self) -> None:
        (verdict,) = self._connection.execute("PRAGMA integrity_check(1)").fetchone()
        if verdict != "ok":
            raise sqlite3.DatabaseError(verdict)
        if self._stored_checksum()[1] != self._checksum():
            raise sqlite3.DatabaseError("its checksum does not match")

    def _checksum(self) -> int:
        """Computes the checksum of the whole catalog as the XOR of the checksums of all rows.

        With XOR, a commit can update the checksum from only the rows that it changes.
        """
        checksum = 0
        for table, key in _KEYS.items():
            for row in self._connection.execute(f"SELECT * FROM {table} ORDER BY {key}"):
                checksum ^= _row_checksum(table, row)
        return checksum

    def _stored_checksum(self) -> tuple[int, int]:
        revision, rows = self._connection.execute("SELECT revision, rows FROM checksum").fetchone()
        return revision, int.from_bytes(rows)

    def _put_checksum(self, checksum: int) -> None:
        self._connection.execute(
            "INSERT OR REPLACE INTO checksum SELECT 1, revision, ? FROM catalog",
            (checksum.to_bytes(8),),
        )

    def _put(self, table: str, key: str | int, values: _Values | None) -> int:
        """Replaces or removes a row. Returns the value to XOR into the checksum."""
        where = f"FROM {table} WHERE {_KEYS[table]} = ?"
        before = self._connection.execute(f"SELECT * {where}", (key,)).fetchone()
        change = 0 if before is None else _row_checksum(table, before)
        if values is None:
            self._connection.execute(f"DELETE {where}", (key,))
            return change
        row, places = (key, *values), ", ?" * len(values)
        self._connection.execute(f"INSERT OR REPLACE INTO {table} VALUES (?{places})", row)
        return change ^ _row_checksum(table, row)

    @contextmanager
    def _transaction(self, kind: str) -> Iterator[None]:
        self._connection.execute(f"BEGIN {kind}")
        try:
            yield
            self._connection.execute("COMMIT")
        finally:
            if self._connection.in_transaction:
                self._connection.execute("ROLLBACK")

    @property
    def _advice(self) -> str:
        return (
            "move it away, and restore it with `alder backup restore STORE --data "
            f"{self._path.parent} --only catalog`; see 'Damaged disk' in the manual"
        )

    @contextmanager
    def _translated(self) -> Iterator[None]:
        try:
            yield
        # Damaged rows can have values of any type, and strings that are not UTF-8.
        except (OSError, sqlite3.Error, DecodeError, TypeError, UnicodeError) as error:
            if (
                isinstance(error, OSError)
                or getattr(error, "sqlite_errorcode", 0) & 255 in _TRANSIENT
            ):
                raise unavailable(
                    f"the catalog {self._path} can't be used for now ({error}); check its "
                    "directory, the disk's space and the limit of open files"
                ) from error
            message = f"the catalog {self._path} is damaged; {self._advice} ({error})"
            raise corrupt(message) from error


def _check_header(path: Path) -> None:
    """Detects header damage that SQLite would mistake for an empty or a read-only file."""
    with suppress(FileNotFoundError), path.open("rb") as file:
        header = file.read(_HEADER_BYTES)
        if header and (len(header) < _HEADER_BYTES or header[_WRITE_VERSION_AT] > 2):
            raise sqlite3.DatabaseError("its header is wrong")


def _rows(change: Change, following: CatalogState) -> list[tuple[str, str | int, _Values | None]]:
    """Converts a catalog change to SQLite rows, each as (table, key, other column values).

    The values are None for a row to delete.
    """
    match change:
        case PutCollection(one):
            return [("collections", one.name, (one.to_proto().SerializeToString(),))]
        case RemoveCollection(name):
            return [("collections", name, None)]
        case PutNode(node):
            known = replace(node, live=False).to_proto()
            return [("nodes", node.node_id, (known.SerializeToString(),))]
        case RemoveNode(node_id):
            return [("nodes", node_id, None)]
        case PutJob(job):
            return [("jobs", job.job_id, (job.to_proto().SerializeToString(),))]
        case RemoveJob(job_id):
            return [("jobs", job_id, None)]
        case PutAutoBalance(auto_balance):
            return [("auto_balance", 1, (auto_balance.SerializeToString(),))]
        case PutAccess(access):
            return [("access", 1, (access.message.SerializeToString(),))]
        case PutIdentity(identity):
            message = to_message(catalog_pb2.ServerIdentity, identity)
            return [("identity", 1, (message.SerializeToString(),))]
        case PutDefinition(definition):
            return [("definitions", definition.name, (definition.to_proto().SerializeToString(),))]
        case RemoveDefinition(name):
            return [("definitions", name, None)]
        case PutAlert(alert):
            return [("alerts", alert.name, (alert.SerializeToString(),))]
        case RemoveAlert(name):
            return [("alerts", name, None)]
        case PurgeJournal():
            return []
        case NewOrigin():
            origins = following.snapshot.origins.by_first_id
            return [("origins", first, (origin,)) for first, origin in origins.items()]


def _row_checksum(table: str, row: _Values) -> int:
    parts = (one if isinstance(one, bytes) else str(one).encode() for one in (table, *row))
    return xxhash.xxh3_64_intdigest(b"\0".join(parts))
