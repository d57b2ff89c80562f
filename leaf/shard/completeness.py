"""Prevents a replica that lost rows from serving queries until it has caught up (invariant I8).

A replica that was wiped because of damage keeps its old positions as a catch-up target.

A replica whose disk was wiped or restored from an older copy has no record of the positions that it
served. Such a replica is detected by the leaf's generation, a counter that grows with each start of
the leaf. The catalog stores the generation. When the leaf opens a replica, it writes the generation
into that replica. So a replica that lacks the leaf's last generation is outdated. Such a replica
must catch up to the end offsets of its sources, which are fetched after the replica was opened. No
client can have seen rows beyond these offsets.
"""

import secrets

from alder.catalog.positions import PositionVector
from leaf.format import keyspace
from leaf.shard.recovery import Past
from leaf.shard.state import ReplicaState


class Completeness:
    """Tracks whether a replica has caught up enough to serve queries.

    The methods that write to the store are blocking calls.
    """

    def __init__(self, replica: ReplicaState, rebuild_to: PositionVector) -> None:
        """The replica serves queries only after it has reached the positions ``rebuild_to``."""
        self._replica = replica
        self._rebuild_to = rebuild_to
        self._generation = int(replica.store.get(keyspace.META, keyspace.GENERATION_KEY) or 0)
        since = replica.store.get(keyspace.META, keyspace.REFILL_KEY)
        self.refill_since = None if since is None else keyspace.decode_positions(since)
        """The positions at which the replica was found to have lost rows.

        None if it has lost none, or once its catch-up target is known.
        """
        self.refill_problem = ""
        """Why the catch-up target can't be determined, if there is a problem."""
        self.gap = ""
        """Set while the replica needs records that no source or copy has: "because ..."."""
        self.being_replaced = False
        """True while the replica is known to be damaged and a replacement is being copied."""
        self.opening = secrets.randbits(62)
        """A random id of this opening of the replica. Positions never go back while it is open."""

    @property
    def complete(self) -> bool:
        """False while the replica may lack rows that it has already returned to queries."""
        return not self.missing

    @property
    def missing(self) -> str:
        """Why the replica can't serve queries; empty if it can.

        The text continues a sentence such as "shard 3 ...".
        """
        if self.being_replaced:
            return "is damaged, and is being replaced by a copy"
        # Read refill_since first: another thread sets the target and only then clears refill_since.
        since = self.refill_since
        here = self._replica.view.positions
        behind = [one for one in self._rebuild_to.offsets.items() if here[one[0]] < one[1]]
        if since is None and not behind:
            return ""
        if gap := self.gap:
            return f"can't be built again, {gap}"
        what = "may lack rows that it had earlier, and is being built again from its sources"
        if since is not None:
            return f"{what}; {self.refill_problem or 'the end of the sources is being determined'}"
        key, offset = behind[0]
        return (
            f"{what}; it is at offset {here[key]} of {offset} in {key[0]}/{key[1]}; try again "
            "later, and see alder status if it does not advance"
        )

    @property
    def owed(self) -> PositionVector | None:
        """The positions that a replacement of this replica must reach before it serves queries.

        None if these positions are not known yet.
        """
        known = self.refill_since is None
        return self._replica.view.positions.merged(self._rebuild_to) if known else None

    def open_in(self, generation: int, last: int) -> bool:
        """Stores the leaf's current generation (its start counter) in the replica.

        ``last`` is the newest generation in which this shard may have served queries on the leaf,
        or 0 for none. If the generation stored in the replica is older than ``last``, the replica
        may have lost rows. The call then marks the replica for refilling and returns False.

        Raises AlderError(UNAVAILABLE) if the store can't be written.
        """
        intact = self._generation >= last
        entry = keyspace.META, keyspace.GENERATION_KEY, b"%d" % generation
        if intact and self._replica.store.put_while_resting(*entry):
            self._generation = generation
            return True
        batch = self._replica.store.batch()
        batch.put(*entry)
        with self._replica.lock:
            since = self.refill_since
            if not intact and since is None:
                since = self._replica.view.positions
                batch.put(keyspace.META, keyspace.REFILL_KEY, keyspace.encode_positions(since))
            self._replica.commit(batch)
            self._generation, self.refill_since = generation, since
        return intact

    def inherit_target(self, past: Past) -> None:
        """Makes an empty replica catch up with the damaged replica that it replaces.

        The empty replica serves no queries until it reaches the positions in ``past``. Raises
        AlderError(UNAVAILABLE) if the store can't be written.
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
        """Stops the replica from serving queries until it reaches ``target``, even after a restart.

        Raises AlderError(UNAVAILABLE) if the store can't be written.
        """
        batch = self._replica.store.batch()
        batch.put(keyspace.META, keyspace.REBUILD_KEY, keyspace.encode_positions(target))
        batch.delete(keyspace.META, keyspace.REFILL_KEY)
        with self._replica.lock:
            self._replica.commit(batch)
            self._rebuild_to, self.refill_since = target, None

    def reach_again(self, reached: PositionVector) -> None:
        """Stops the replica from serving queries while it is behind the positions ``reached``.

        Raises AlderError(UNAVAILABLE) if the store can't be written.
        """
        if self.refill_since is None and not self._replica.view.positions.reaches(reached):
            self.rebuild_to(self._rebuild_to.merged(reached))

    def maintain(self) -> None:
        """Clears the catch-up target once it is reached. Raises AlderError(UNAVAILABLE)."""
        if self._rebuild_to.offsets and self.complete:
            self.rebuild_to(PositionVector())
