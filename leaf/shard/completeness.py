"""Whether a replica stands where it once stood, so that its answers never go back (I8).

A replica that was emptied because it was damaged knows where it had been. One whose disk somebody
emptied, or put back to an older copy, does not, but it can be told from a sound one: each start of
a leaf has a number, the generation, which the catalog keeps and every shard that is opened writes
down. A shard that was not written to in the last generation is not the one that served last. It
answers again when it has reached where its sources ended at a moment after that, which is at least
as far as anybody can have been told.
"""

import secrets

from alder.catalog.positions import PositionVector
from leaf.format import keyspace
from leaf.shard.recovery import Past
from leaf.shard.state import ReplicaState


class Completeness:
    """What a replica knows of where it has been. Methods that write block."""

    def __init__(self, replica: ReplicaState, rebuild_to: PositionVector) -> None:
        """``rebuild_to`` is where the replica has to come before it answers."""
        self._replica = replica
        self._rebuild_to = rebuild_to
        self._generation = int(replica.store.get(keyspace.META, keyspace.GENERATION_KEY) or 0)
        since = replica.store.get(keyspace.META, keyspace.REFILL_KEY)
        self.refill_since = None if since is None else keyspace.decode_positions(since)
        """Where the replica began when it had lost rows, until it is known where it has to come."""
        self.refill_problem = ""
        """What keeps that from being known."""
        self.being_replaced = False
        """True while it is known to be damaged, and a copy is on its way."""
        self.opening = secrets.randbits(62)
        """Another number for each opening: positions go back between two only."""

    @property
    def complete(self) -> bool:
        """False while the replica may be behind where it once stood."""
        return not self.missing

    @property
    def missing(self) -> str:
        """Why the replica does not answer, as a part of a sentence; empty if it does."""
        if self.being_replaced:
            return "is damaged, and is being replaced by a copy"
        # Before the target, which another thread sets first and then clears this.
        since = self.refill_since
        here = self._replica.view.positions
        behind = [one for one in self._rebuild_to.offsets.items() if here[one[0]] < one[1]]
        if since is None and not behind:
            return ""
        what = (
            "was damaged, or its disk emptied or put back to an older copy, and is being built "
            "again from its sources"
        )
        if since is not None:
            return f"{what}; {self.refill_problem or 'it is being asked how far they go'}"
        key, offset = behind[0]
        return (
            f"{what}; it is at offset {here[key]} of {offset} in {key[0]}/{key[1]}; try again "
            "later, and see alder status if it does not move"
        )

    @property
    def owed(self) -> PositionVector | None:
        """How far a successor has to come before it answers; None if that is not known."""
        known = self.refill_since is None
        return self._replica.view.positions.merged(self._rebuild_to) if known else None

    def open_in(self, generation: int, last: int) -> bool:
        """Notes in which generation the replica is open; False if it has lost rows.

        ``last`` is the newest generation in which a replica of this shard may have answered, 0 for
        none. Raises AlderError(UNAVAILABLE) where the store can't write.
        """
        sound = self._generation >= last
        batch = self._replica.store.batch()
        batch.put(keyspace.META, keyspace.GENERATION_KEY, b"%d" % generation)
        with self._replica.lock:
            since = self.refill_since
            if not sound and since is None:
                since = self._replica.view.positions
                batch.put(keyspace.META, keyspace.REFILL_KEY, keyspace.encode_positions(since))
            self._replica.commit(batch)
            self._generation, self.refill_since = generation, since
        return sound

    def go_on_from(self, past: Past) -> None:
        """Makes an empty replica the successor of one that was damaged.

        Raises AlderError(UNAVAILABLE) where the store can't write.
        """
        batch = self._replica.store.batch()
        batch.put(keyspace.META, keyspace.REBUILD_KEY, keyspace.encode_positions(past.reached))
        batch.put(keyspace.META, keyspace.GENERATION_KEY, b"%d" % past.generation)
        if not past.known:
            beginning = keyspace.encode_positions(PositionVector())
            batch.put(keyspace.META, keyspace.REFILL_KEY, beginning)
        with self._replica.lock:
            self._replica.commit(batch)

    def rebuild_to(self, target: PositionVector) -> None:
        """Makes the replica incomplete until it has reached these positions, also after a restart.

        Raises AlderError(UNAVAILABLE) where the store can't write.
        """
        batch = self._replica.store.batch()
        batch.put(keyspace.META, keyspace.REBUILD_KEY, keyspace.encode_positions(target))
        batch.delete(keyspace.META, keyspace.REFILL_KEY)
        with self._replica.lock:
            self._replica.commit(batch)
            self._rebuild_to, self.refill_since = target, None

    def reach_again(self, reached: PositionVector) -> None:
        """Makes the replica incomplete if it is behind. Raises as :meth:`rebuild_to`."""
        if self.refill_since is None and not self._replica.view.positions.reaches(reached):
            self.rebuild_to(self._rebuild_to.merged(reached))

    def maintain(self) -> None:
        """Forgets what has been reached. Raises AlderError(UNAVAILABLE) as :meth:`rebuild_to`."""
        if self._rebuild_to.offsets and self.complete:
            self.rebuild_to(PositionVector())
