"""Keeps a replica that was made of a checkpoint from answering before it has caught up (I8).

Its generation does not give it away: the leaf may not have been started again since the checkpoint
was taken. So the closed replica gets the notes that :mod:`leaf.shard.completeness` reads.
"""

from contextlib import closing
from pathlib import Path

from alder.catalog.positions import PositionVector
from alder.runtime.store.rocksdb import Store
from leaf.format import keyspace


def wait_for_positions(path: Path, target: PositionVector) -> None:
    """Lets the replica answer once it has reached these positions. Raises AlderError."""
    with closing(Store(path, keyspace.FAMILIES)) as store:
        if noted := store.get(keyspace.META, keyspace.REBUILD_KEY):
            target = PositionVector({**keyspace.decode_positions(noted).offsets, **target.offsets})
        _note(store, keyspace.REBUILD_KEY, target)


def wait_for_sources(path: Path, positions: PositionVector) -> None:
    """Lets the replica, which stands at ``positions``, answer once it has all that its sources have
    when it is opened. Raises AlderError.
    """
    with closing(Store(path, keyspace.FAMILIES)) as store:
        _note(store, keyspace.REFILL_KEY, positions)


def note_generation(path: Path, generation: int) -> None:
    """Lets the copy of another leaf's replica pass for one of a leaf of this generation."""
    with closing(Store(path, keyspace.FAMILIES)) as store:
        batch = store.batch()
        batch.put(keyspace.META, keyspace.GENERATION_KEY, b"%d" % generation)
        store.write(batch)


def _note(store: Store, key: bytes, positions: PositionVector) -> None:
    batch = store.batch()
    batch.put(keyspace.META, key, keyspace.encode_positions(positions))
    store.write(batch)
