"""Keeps a replica restored from a checkpoint from serving before it has caught up (I8).

Its generation does not reveal that it is behind, because the leaf may not have restarted since the
checkpoint was taken. So these functions write the records that :mod:`leaf.shard.completeness` reads
into the closed replica.
"""

from contextlib import closing
from pathlib import Path

from alder.catalog.positions import PositionVector
from alder.runtime.store.rocksdb import Store
from leaf.format import keyspace


def wait_for_positions(path: Path, target: PositionVector) -> None:
    """Makes a closed replica wait for ``target`` before it serves queries. Raises AlderError."""
    with closing(Store(path, keyspace.FAMILIES)) as store:
        if noted := store.get(keyspace.META, keyspace.REBUILD_KEY):
            target = PositionVector({**keyspace.decode_positions(noted).offsets, **target.offsets})
        _note(store, keyspace.REBUILD_KEY, keyspace.encode_positions(target))


def wait_for_sources(path: Path, positions: PositionVector) -> None:
    """Makes a closed replica catch up with its sources before it serves queries.

    ``positions`` are the replica's current positions. Raises AlderError.
    """
    with closing(Store(path, keyspace.FAMILIES)) as store:
        _note(store, keyspace.REFILL_KEY, keyspace.encode_positions(positions))


def note_generation(path: Path, generation: int) -> None:
    """Sets the leaf generation in a copied replica, so that its new leaf accepts it as current."""
    with closing(Store(path, keyspace.FAMILIES)) as store:
        _note(store, keyspace.GENERATION_KEY, b"%d" % generation)


def _note(store: Store, key: bytes, value: bytes) -> None:
    batch = store.batch()
    batch.put(keyspace.META, key, value)
    store.write(batch)
