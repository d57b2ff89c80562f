"""Pins: the lists of the objects that replicas and topics need. All calls block.

A pruner deletes no segment that any pin lists. A pin never changes and never expires. To change its
list, a replica writes a new pin and then deletes the older ones, so a delayed write can only
protect too much.

A new pin also acts as a claim (:mod:`alder_common.backup.claims`): its writer reads the deletion
notices afterwards, and neither relies on the pin nor deletes older ones while a notice lists any of
its segments.
"""

import hashlib
import re
import secrets
from collections.abc import Collection
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple
from urllib.parse import quote, unquote

from alder.catalog.model import Collection as CatalogEntry
from alder.catalog.model import Snapshot
from alder.common_errors import corrupt, unsupported
from alder.errors import AlderError, Reason
from alder_common.backup.claims import DELETIONS, Notice
from alder_common.backup.store import BackupStore

PINS: Final = "pins"
PIN_FORMAT: Final = 1
RESTORED: Final = f"{PINS}/restored"
"""The folder for the pins of replicas that were restored, and have not written their own yet."""
RESTORED_PIN_FILE: Final = "RESTORED_PIN"
"""The file in a restored replica's directory that has the key of that pin."""
OWNERS: Final = "pinned"
"""A folder of a leaf, with an empty file for each collection that it has written pins for."""
OF_LOGS: Final = f"{PINS}/log"
"""The folder for the pins of topics, by server and topic id."""
_OTHER_KEY: Final = re.compile(rf"({RESTORED}|{OF_LOGS}/[0-9a-f]+/[\w-]+)/[0-9a-f]+")
_KEY: Final = re.compile(rf"{PINS}/(\d+)_(\d+)_(\d+)/(\d+)_([0-9a-zA-Z_.+-]+)/(\d+)-[0-9a-f]+")


class BeingPruned(AlderError):
    """A pruner may be deleting an object of a new pin."""


class Owner(NamedTuple):
    """A collection, with the numbers that tell it from those of lost or restored catalogs."""

    origin: int
    collection_id: int
    restore_id: int

    def __str__(self) -> str:
        return "_".join(map(str, self))


class Holder(NamedTuple):
    """A replica."""

    owner: Owner
    shard: int
    leaf: str

    def new_key(self, revision: int) -> str:
        """A key for a new pin. ``revision`` is one in which the catalog has the replica."""
        folder = f"{PINS}/{self.owner}/{self.shard}_{key_part(self.leaf)}"
        return f"{folder}/{revision}-{secrets.token_hex(8)}"


class Pin(NamedTuple):
    """A replica's stored pin."""

    key: str
    holder: Holder
    revision: int


def owner_of(snapshot: Snapshot, collection: CatalogEntry) -> Owner:
    """The name of a collection in pins."""
    number = collection.collection_id
    return Owner(snapshot.origins.of(number), number, collection.restore_id)


def key_part(name: str) -> str:
    """Escapes a name for a key. Stores differ in how they treat a percent sign or a tilde."""
    return quote(name, safe="").replace("~", "%7E").replace("%", "+")


def listed_pins(store: BackupStore) -> list[Pin]:
    """The pins of all replicas, including those of other servers."""
    pins = []
    for name in store.objects.listing(PINS):
        if parts := _KEY.fullmatch(f"{PINS}/{name}"):
            owner = Owner(*map(int, parts.groups()[:3]))
            holder = Holder(owner, int(parts[4]), unquote(parts[5].replace("+", "%")))
            pins.append(Pin(parts[0], holder, int(parts[6])))
    return pins


def write_pin(store: BackupStore, key: str, segments: Collection[str]) -> None:
    """Protects those of the segments that exist now or are stored later.

    Raises BeingPruned, and the errors of the store.
    """
    content = "\n".join(sorted(segments)).encode()
    store.objects.put(key, b"%d %s\n%s" % (PIN_FORMAT, _checksum(content), content))
    notice = Notice(store.objects, DELETIONS, segments)
    if notice.contested(DELETIONS, lambda: _written_s(store, key)):
        store.objects.delete(key)
        message = f"{store.location} is being pruned; this is retried automatically"
        raise BeingPruned(Reason.UNAVAILABLE, message)


def read_pin(store: BackupStore, key: str) -> frozenset[str]:
    """The segments of a pin; none for a stray file, such as .DS_Store.

    Raises FileNotFoundError, AlderError(CORRUPT, UNSUPPORTED).
    """
    header, _, content = store.objects.get(key).partition(b"\n")
    version, _, checksum = header.partition(b" ")
    if version.isdigit() and int(version) > PIN_FORMAT:
        raise unsupported(f"can't prune: a newer version of Alder wrote {store.location}/{key}")
    if checksum != _checksum(content):
        if not (_KEY.fullmatch(key) or _OTHER_KEY.fullmatch(key)):
            return frozenset()
        raise corrupt(
            f"can't prune: {store.location}/{key} is damaged, so its segments are unknown; "
            "restart the node that it names, which then replaces it"
        )
    return frozenset(content.decode().split())


def delete_restored_pin(store: BackupStore, replica: Path) -> None:
    """Deletes the pin that a restore has written for a replica, if any. Raises OSError."""
    with suppress(FileNotFoundError):
        name = (replica / RESTORED_PIN_FILE).read_text().removeprefix(f"{RESTORED}/")
        if name.isalnum():
            store.objects.delete(f"{RESTORED}/{name}")
        (replica / RESTORED_PIN_FILE).unlink()


def _written_s(store: BackupStore, key: str) -> float:
    folder, _, name = key.rpartition("/")
    listed = store.objects.listing(folder).get(name)
    return listed.written_s if listed else 0.0


def _checksum(content: bytes) -> bytes:
    return hashlib.sha256(content).hexdigest().encode()
