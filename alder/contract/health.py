"""The unhealthy states of a replica or a log, as reported by queries, status and metrics.

The leaf or log that stores the data keeps one error that describes the problem, and rejects calls
with that error. Status and metrics are derived from the same error, so queries, status and metrics
always agree.
"""

import enum
from typing import Final, Protocol

from alder.errors import AlderError, Reason
from alder.runtime.metrics import Sample
from alder.v1 import common_pb2

LOG_PART: Final = "log"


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
    AMBIGUOUS = "ambiguous"
    """A name in a view's subquery may mean another table than its author meant."""


class Keeper(Protocol):
    """A component that stores data and reports its health: a leaf or the log."""

    def problems(self) -> list[common_pb2.Problem]:
        """The current problems of the stored data."""
        ...

    async def samples(self) -> list[Sample]:
        """Prometheus samples that describe the stored data."""
        ...


_STATES: Final = {Reason.CORRUPT: State.DAMAGED, Reason.UNSUPPORTED: State.FOREIGN}


def state_of(error: AlderError) -> str:
    """Returns the unhealthy state that an error indicates."""
    return error.metadata.get("state") or _STATES.get(error.reason, State.UNAVAILABLE)


def problem_of(collection: str, part: str, error: AlderError) -> common_pb2.Problem:
    """Converts an error to an entry of the status report."""
    return common_pb2.Problem(
        collection=collection, part=part, state=state_of(error), message=error.message
    )
