"""The unhealthy states of a replica, the log or a node."""

import enum


class State(enum.StrEnum):
    """The ways in which a replica, the log or a node can be unhealthy.

    An AlderError carries the state in its metadata, under the key ``state``. The key is omitted if
    the error's reason already implies the state.
    """

    UNAVAILABLE = "unavailable"
    """Temporarily unavailable.

    Nothing is lost, and recovery is automatic once the cause is gone.
    """
    REFILLING = "refilling"
    """A replica is reading its lost rows again from the sources."""
    CANNOT_REFILL = "cannot_refill"
    """A replica needs records that its sources no longer have. Waiting does not help."""
    DAMAGED = "damaged"
    """A checksum failed. Only data in this state is ever discarded (invariant I9)."""
    FOREIGN = "foreign"
    """The data belongs to another catalog or a newer version of Alder. It is left untouched."""
    UNCONFIRMED = "unconfirmed"
    """The log's files were copied or restored, and are not yet checked against all shards."""
    WENT_BACK = "went_back"
    """The log was rolled back: it lacks records that shards already have."""
    AHEAD_OF_CLOCK = "ahead_of_clock"
    """The log accepts records, but gives them timestamps that are in the future."""
    UNDER_REPLICATED = "under_replicated"
    """A shard has fewer live replicas than it should."""
    DIVERGED = "diverged"
    """Two replicas of a shard have different digests at the same positions."""
    DUPLICATE = "duplicate"
    """A second process tried to run with the id of a live node."""
    HELD = "held"
    """A restored server does not act as its original until it is promoted."""
    AMBIGUOUS = "ambiguous"
    """A view or saved query fails, because a name in it may not mean what its author meant."""
