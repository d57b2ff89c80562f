"""The states in which a replica or a log is not well, for queries, status and metrics alike.

Whoever keeps the data has one error that says what is wrong, and refuses calls with it. Status and
metrics are made of the same error, so they can't tell anything else.
"""

import enum
from typing import Final, Protocol

from alder.errors import AlderError, Reason
from alder.runtime.metrics import Sample
from alder.v1 import common_pb2

LOG_PART: Final = "log"


class State(enum.StrEnum):
    """An error names it as ``state`` in its metadata, where its reason does not tell it."""

    UNAVAILABLE = "unavailable"
    """Not now: nothing is lost, and it goes on by itself once the cause is gone."""
    REFILLING = "refilling"
    """A replica reads again what it had."""
    DAMAGED = "damaged"
    """A checksum says so. Only this is ever thrown away (I9)."""
    FOREIGN = "foreign"
    """Not ours: of another catalog or a newer program. It is left as it is."""
    UNCONFIRMED = "unconfirmed"
    """The log's files are a copy, and not all shards have been compared with it."""
    WENT_BACK = "went_back"
    """The log lacks records that shards have."""
    AHEAD_OF_CLOCK = "ahead_of_clock"
    """The log takes records, but gives them times that are still to come."""
    UNDER_REPLICATED = "under_replicated"
    """A shard has fewer live replicas than it should."""
    DIVERGED = "diverged"
    """Two replicas of a shard have different digests at the same positions."""


class Keeper(Protocol):
    """A leaf or the log."""

    def problems(self) -> list[common_pb2.Problem]:
        """What is wrong with the data that it keeps."""
        ...

    async def samples(self) -> list[Sample]:
        """What it keeps, for Prometheus."""
        ...


_STATES: Final = {Reason.CORRUPT: State.DAMAGED, Reason.UNSUPPORTED: State.FOREIGN}


def state_of(error: AlderError) -> str:
    """The state of what refuses with this error."""
    return error.metadata.get("state") or _STATES.get(error.reason, State.UNAVAILABLE)


def problem_of(collection: str, part: str, error: AlderError) -> common_pb2.Problem:
    """The error as an entry of a status."""
    return common_pb2.Problem(
        collection=collection, part=part, state=state_of(error), message=error.message
    )
