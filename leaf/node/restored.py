"""Prevents a replica restored from a checkpoint from serving queries before it has caught up.

A leaf normally detects an outdated replica by the leaf's start counter (its generation), which is
stored in every replica. That fails if the leaf has not restarted since the checkpoint was taken. So
these functions write a catch-up requirement into the closed replica, where
:mod:`leaf.shard.completeness` finds it (invariant I8).
"""

from contextlib import closing
from pathlib import Path

from alder.catalog.positions import PositionVector
from alder.v1.backup_pb2 import FileChunk
from alder_common.store.rocksdb import Store
from leaf.format import keyspace
from leaf.segment.blocks import stored_locations


def wait_for_positions(path: Path, target: PositionVector) -> None:
    """Marks a closed replica so that it serves queries only after it has reached ``target``.

    Raises AlderError.
    """
    with closing(Store(path, keyspace.FAMILIES)) as store:
        if noted := store.get(keyspace.META, keyspace.REBUILD_KEY):
            target = PositionVector({**keyspace.decode_positions(noted).offsets, **target.offsets})
        _note(store, keyspace.REBUILD_KEY, keyspace.encode_positions(target))


def wait_for_sources(path: Path, positions: PositionVector) -> None:
    """Marks a closed replica so that it serves queries only after catching up with its sources.

    ``positions`` are the replica's current positions. Raises AlderError.
    """
    with closing(Store(path, keyspace.FAMILIES)) as store:
        _note(store, keyspace.REFILL_KEY, keyspace.encode_positions(positions))


def note_generation(path: Path, generation: int) -> None:
    """Stores a leaf's generation (its start counter) in a copied replica.

    Otherwise, the leaf that receives the replica could treat the replica as outdated.
    """
    with closing(Store(path, keyspace.FAMILIES)) as store:
        _note(store, keyspace.GENERATION_KEY, b"%d" % generation)


def objects_of(path: Path) -> list[FileChunk]:
    """The segments that a closed replica has in object storage. Raises AlderError."""
    store = Store(path, keyspace.FAMILIES, read_only=True)  # It closes with its last reference.
    if (manifest := store.get(keyspace.META, keyspace.MANIFEST_KEY)) is None:
        return []
    locations = stored_locations(store, sorted(keyspace.decode_manifest(manifest).numbers))
    return [FileChunk(sha256=one.name, size_bytes=one.size_bytes) for one in locations.values()]


def _note(store: Store, key: bytes, value: bytes) -> None:
    batch = store.batch()
    batch.put(keyspace.META, key, value)
    store.write(batch)
