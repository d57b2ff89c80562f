"""Keeps other writes away from a name while CREATE TABLE ... AS creates and fills its topic.

Otherwise a write could be acknowledged and then dropped, or could find the new topic still empty.
Nothing is stored, and a reservation expires, so that a crashed aggregator blocks nobody for long.
"""

import time
from typing import Final

from alder.common_errors import conflict, unavailable
from alder.v1.log_pb2 import StatementPart
from alder_log.topics import Topic

RESERVED_S_MAX: Final = 60.0


class Reservations:
    """The reserved names, each with its owner's random number and the time when it expires."""

    def __init__(self) -> None:
        self._held: dict[str, tuple[int, float]] = {}

    def is_held(self, name: str) -> bool:
        """True if a statement has reserved the name."""
        return name in self._held and time.monotonic() < self._held[name][1]

    def check(self, name: str, statement: StatementPart | None = None) -> None:
        """Refuses an append with UNAVAILABLE, and another owner's statement with CONFLICT."""
        owner, until_s = self._held.get(name, (0, 0.0))
        if owner and time.monotonic() < until_s:
            if statement is None:
                raise unavailable(f"{name} is being created or replaced; try again")
            if statement.reservation != owner:
                raise conflict(f"another statement is creating or replacing {name}")

    def change(self, name: str, topic: Topic | None, statement: StatementPart) -> None:
        """Reserves or releases a name. Call it while no other write runs."""
        self.check(name, statement)
        now_s = time.monotonic()
        self._held = {key: one for key, one in self._held.items() if key != name and now_s < one[1]}
        if statement.reserve_s > 0:
            if statement.number and not (topic and _is_unchanged(topic, statement)):
                raise conflict(f"another write has changed {name} since this statement read it")
            until_s = now_s + min(statement.reserve_s, RESERVED_S_MAX)
            self._held[name] = statement.reservation, until_s


def _is_unchanged(topic: Topic, statement: StatementPart) -> bool:
    read = {one.partition: one.next_offset for one in statement.read_to.positions}
    return statement.number == topic.statement_number and all(
        one.bounds.end == read.get(one.number, 0) for one in topic.partitions
    )
