"""Makes sure that only one data directory writes to a store for each node (invariant I16).

The store has a record for the controller and for each leaf of a server. The node's directory has
the record's token in a file. The node regularly replaces both, the record by a conditional write.
So an old copy of the directory, or a clone that came second, finds a token that it does not know.

A restore gives the copy another name, and so records of its own. All calls block.
"""

import os
import re
import secrets
import threading
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

import orjson

from alder.common_errors import invalid, unavailable
from alder.errors import AlderError, Reason
from alder.v1.storage_pb2 import OwnerRecord
from alder_common.backup import encoding
from alder_common.backup.objects import Versioned, make_directory, sync
from alder_common.backup.pins import PINS, key_part
from alder_common.backup.store import BackupStore

SERVERS: Final = "servers"
NOTE_FILE: Final = "STORE"
_CONTROLLER: Final = re.compile(r"([0-9a-f]+)/controller")
_ATTEMPTS_MAX: Final = 3


class NotOwner(AlderError):
    """The directory must not write to the store, and waiting does not help."""

    def __init__(self, message: str) -> None:
        super().__init__(Reason.CONFLICT, message)


class Note(NamedTuple):
    """What a directory remembers of its store. ``proposed`` is a token that may be stored."""

    url: str = ""
    server: str = ""
    directory: str = ""
    token: str = ""
    proposed: str = ""
    sequence: int = 0

    @classmethod
    def read(cls, directory: Path) -> Note:
        """Raises OSError, and AlderError if the file is damaged."""
        try:
            stored = orjson.loads((directory / NOTE_FILE).read_bytes())
            return cls(**{name: stored[name] for name in cls._fields})
        except FileNotFoundError:
            return cls()
        except (ValueError, KeyError, TypeError) as error:
            raise invalid(
                f"{directory / NOTE_FILE} is damaged; delete it if this is the newest copy of the "
                "directory"
            ) from error

    def write(self, directory: Path) -> None:
        """Replaces the file durably. Raises OSError."""
        make_directory(directory)
        (new := directory / f"{NOTE_FILE}.new").write_bytes(orjson.dumps(self._asdict()))
        sync(new)
        new.replace(directory / NOTE_FILE)
        sync(directory)


def forgotten_option(directory: Path) -> AlderError:
    """The error for a directory that has used object storage, and is started without it."""
    url = Note.read(directory).url or "STORE"
    return invalid(
        f"{directory} keeps data in object storage, which can't be turned off; start it with "
        f'`--storage {url}`, or with `storage = "{url}"` in its settings file'
    )


def record_key(server: str, leaf: str = "") -> str:
    """The key of a leaf's record, or of the controller's."""
    return f"{SERVERS}/{server}/" + (f"leaf={key_part(leaf)}" if leaf else "controller")


def read_record(store: BackupStore, server: str) -> OwnerRecord | None:
    """The record of a server's controller. Raises AlderError and OSError."""
    with suppress(FileNotFoundError):
        key = record_key(server)
        return encoding.decode(OwnerRecord, store.objects.get(key), f"{store.location}/{key}")
    return None


def servers_in(store: BackupStore) -> Mapping[str, OwnerRecord]:
    """The servers of a store that were not forgotten, by name. Raises AlderError and OSError."""
    names = (
        found[1] for found in map(_CONTROLLER.fullmatch, store.objects.listing(SERVERS)) if found
    )
    records = {name: read_record(store, name) for name in names}
    return {name: one for name, one in records.items() if one and not one.is_forgotten}


def has_unnamed_server(store: BackupStore) -> bool:
    """True if the store has the objects of release 0.3, whose servers left no record."""
    has_record = any(map(_CONTROLLER.fullmatch, store.objects.listing(SERVERS)))
    return not has_record and bool(store.objects.listing(PINS))


class Ownership:
    """One directory's claim to one record. Thread-safe.

    ``advice`` tells the operator what to do with a directory that is not the owner.
    """

    def __init__(self, store: BackupStore, directory: Path, leaf: str, advice: str) -> None:
        self._store, self._directory, self._leaf, self._advice = store, directory, leaf, advice
        self._lock = threading.Lock()

    def advance(self, server: str, update: Callable[[OwnerRecord], None] = lambda _: None) -> None:
        """Replaces the record and the token. A directory without a token takes the record over.

        ``update`` may change the record, or refuse. It has the sequence 0 if it is new. Raises
        NotOwner, and the errors of the store.
        """
        key, store = record_key(server, self._leaf), self._store
        with self._lock:
            for _ in range(_ATTEMPTS_MAX):
                note, before, record = self._checked(server)
                update(record)
                if note.proposed and record.token == note.proposed:
                    note = note._replace(token=record.token, proposed="", sequence=record.sequence)
                # A write whose outcome is unknown may still arrive, so its token is used again.
                note = note._replace(proposed=note.proposed or secrets.token_hex(16))
                note.write(self._directory)
                record.token, record.written_us = note.proposed, time.time_ns() // 1_000
                record.sequence = max(record.sequence, note.sequence) + 1
                record.created_us = record.created_us or record.written_us
                if store.objects.swap(key, before, encoding.encode(record)):
                    place = store.url, server, os.path.abspath(self._directory)
                    Note(*place, record.token, "", record.sequence).write(self._directory)
                    return
        raise unavailable(f"{store.location}/{key} keeps changing")

    def check(self, server: str) -> None:
        """Raises as :meth:`advance` would, but writes nothing."""
        with self._lock:
            self._checked(server)

    def _checked(self, server: str) -> tuple[Note, Versioned | None, OwnerRecord]:
        key, note = record_key(server, self._leaf), Note.read(self._directory)
        note = note if note.server == server else Note(note.url, server)
        before, record = self._store.objects.versioned(key), OwnerRecord()
        if before:
            record = encoding.decode(OwnerRecord, before.data, f"{self._store.location}/{key}")
        self._check(note, record)
        return note, before, record

    def _check(self, note: Note, record: OwnerRecord) -> None:
        here, url = self._directory, self._store.url
        if record.is_forgotten:
            raise NotOwner(f"the server of {here} was forgotten in {url}; {self._advice}")
        if not note.token:
            return
        if record.sequence < note.sequence and note.url != url:
            raise NotOwner(
                f"{here} belongs to the store {note.url}, and {url} is not a complete copy of "
                "that; correct `storage`, or copy the store again while the server is stopped"
            )
        if not record.sequence:
            raise unavailable(f"{url} lacks the record of {here}; is the store still mounted?")
        # A lower sequence is a write that outlasted its lock, in a store without conditions.
        if record.sequence >= note.sequence and record.token not in (note.token, note.proposed):
            raise NotOwner(
                f"{here} is behind its store {url}, to which another copy of this directory has "
                f"written since; nothing was deleted. Use that copy, or {self._advice}"
            )
        if self._has_twin(note):
            raise NotOwner(
                f"{here} is a copy of {note.directory}, and only one of them may use {url}. If you "
                f"have moved the server, rename or delete the original; otherwise {self._advice}"
            )

    def _has_twin(self, note: Note) -> bool:
        """True if the directory that this one was copied from could start just as well."""
        with suppress(OSError, AlderError):
            original = Path(note.directory)
            return not original.samefile(self._directory) and Note.read(original) == note
        return False
