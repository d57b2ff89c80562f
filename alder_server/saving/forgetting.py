"""Removes what a server that is gone for good keeps in a store. Calls block."""

import time
from collections.abc import Callable, Sequence
from contextlib import suppress

from alder.catalog.model import Collection
from alder.common_errors import conflict, ignoring, invalid
from alder.errors import Reason
from alder.v1 import catalog_pb2
from alder.v1.storage_pb2 import OwnerRecord
from alder_common.backup import encoding
from alder_common.backup.ownership import record_key, servers_in
from alder_common.backup.pins import OF_LOGS, PINS, RESTORED, Owner, listed_pins, owner_of
from alder_common.backup.point_choice import SILENT_US
from alder_common.backup.points import OF_CATALOG, Point, listed_points, read_point
from alder_common.backup.pruning import Pruner
from alder_common.backup.shard_checkpoints import SHARDS, ShardName
from alder_common.backup.store import BackupStore
from controller.election.encoding import decode_state
from upgrade.catalog import read_collection


def forget(store: BackupStore, server: str, tell: Callable[[str], None]) -> int:
    """Returns the freed bytes. It can be repeated. Raises AlderError and OSError."""
    _mark(store, server)
    own = listed_points(store, server)
    owners = _owners(store, own)
    keys = [pin.key for pin in listed_pins(store) if pin.holder.owner in owners]
    for name in store.objects.listing(PINS):
        if f"{PINS}/{name}".startswith((f"{OF_LOGS}/{server}/", f"{RESTORED}/{server}")):
            keys.append(f"{PINS}/{name}")
    for name in store.objects.listing(SHARDS):
        folder, _, file = f"{SHARDS}/{name}".rpartition("/")
        with ignoring(Reason.CORRUPT), suppress(FileNotFoundError):
            if (shard := ShardName.parse(folder)) and (
                shard[:3] in owners
                or store.manifest(file.removesuffix(".json"), folder).server == server
            ):
                keys.append(f"{folder}/{file}")
    # The points go last, because they say what else is the server's.
    for key in (
        *keys,
        *(one.key for one in sorted(own, key=lambda one: one.subject == OF_CATALOG)),
    ):
        store.objects.delete(key)
    return Pruner(store).delete_all_unused(tell)


def _mark(store: BackupStore, server: str) -> None:
    """Keeps the server's directory from starting again."""
    key = record_key(server)
    if not server.isalnum() or (before := store.objects.versioned(key)) is None:
        raise invalid(f"{store.location} has no server {server}; see `alder storage list`")
    record = encoding.decode(OwnerRecord, before.data, f"{store.location}/{key}")
    if record.is_forgotten:
        return
    if record.is_running and time.time_ns() // 1_000 - record.written_us < SILENT_US:
        raise conflict(
            f"{server} was running less than {SILENT_US // 10**6} s ago; stop it, or wait so long"
        )
    saved = {one.server for one in listed_points(store) if one.subject == OF_CATALOG}
    if saved & servers_in(store).keys() == {server}:
        raise conflict(
            f"{server} is the only server that {store.location} can restore; start its successor "
            "first. To get rid of all data, delete the store"
        )
    record.is_forgotten = True
    if not store.objects.swap(key, before, encoding.encode(record)):
        raise conflict(f"{server} is running; stop it first")


def _owners(store: BackupStore, own: Sequence[Point]) -> set[Owner]:
    """The names of the server's collections in pins and checkpoints."""
    entries, snapshot = dict[tuple[int, int], catalog_pb2.Collection](), None
    for point in {(one.subject, one.definition): one for one in own}.values():
        with ignoring(Reason.CORRUPT), suppress(FileNotFoundError):
            content = read_point(store, point)
            entries |= {(one.collection_id, one.restore_id): one for one in content.collections}
            if content.catalog:
                snapshot = decode_state(content.catalog, store.url, read_collection).snapshot
    collections = map(Collection.from_proto, entries.values())
    return {owner_of(snapshot, one) for one in collections} if snapshot else set()
