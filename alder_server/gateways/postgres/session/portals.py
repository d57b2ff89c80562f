"""A session's named objects: prepared statements, and portals (cursors in SQL)."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

import pyarrow as pa

from alder.conversion.parameters import Value
from alder_server.gateways.postgres.errors import PgError, State
from alder_server.gateways.postgres.session.results import Result
from alder_server.gateways.postgres.session.statements import Statement

STATEMENTS_MAX: Final = 1_000
PORTALS_MAX: Final = 16
HELD_BYTES_MAX: Final = 8 << 20
"""The limit on the total size of a session's prepared statements.

The same limit applies separately to the parameter values of all its portals.
"""


@dataclass(slots=True)
class Prepared:
    """A prepared statement. ``statement`` is None if the SQL text was empty.

    ``described`` holds the result columns that the server last reported to the client in response
    to a Describe message. ``request`` is the Parse message of an unnamed INSERT.
    """

    statement: Statement | None
    oids: Sequence[int] = ()
    size_bytes: int = 0
    described: pa.Schema | None = None
    request: bytes = b""
    inferred: frozenset[int] = frozenset()
    """The indexes of the parameters whose types the server has chosen."""


@dataclass(slots=True)
class Portal:
    """A statement with its bound parameter values and, once it runs, its result."""

    prepared: Prepared
    values: Sequence[Value] = ()
    formats: Sequence[int] = ()
    size_bytes: int = 0
    hold: bool = False
    result: Result | None = None


class Named[Item: (Prepared, Portal)]:
    """A registry of a session's prepared statements or portals, with limits on count and size."""

    def __init__(self, what: str, count_max: int, unknown: State, duplicate: State) -> None:
        self.items: dict[str, Item] = {}
        self._what = what
        self._count_max = count_max
        self._unknown = unknown
        self._duplicate = duplicate
        self._size_bytes = 0

    def get(self, name: str) -> Item:
        """Returns the item with this name. Raises PgError if there is none."""
        if name not in self.items:
            raise PgError(self._unknown, f'{self._what} "{name}" does not exist')
        return self.items[name]

    def add(self, name: str, item: Item) -> None:
        """Adds an item. Raises PgError if the name is taken or a limit would be exceeded."""
        if name in self.items:
            raise PgError(self._duplicate, f'{self._what} "{name}" already exists')
        size_bytes = self._size_bytes + len(name) + item.size_bytes
        count = len(self.items) - ("" in self.items)
        # The unnamed item is exempt from the limits, because a client needs it to close others.
        if name and (count >= self._count_max or size_bytes > HELD_BYTES_MAX):
            raise PgError(
                State.LIMIT,
                f"a session may have at most {self._count_max} {self._what}s, with a total "
                f"size of {HELD_BYTES_MAX >> 20} MiB; close the {self._what}s that you don't need",
            )
        self.items[name], self._size_bytes = item, size_bytes

    def remove(self, name: str) -> Item | None:
        """Removes and returns the item with this name, or returns None if there is none."""
        item = self.items.pop(name, None)
        if item is not None:
            self._size_bytes -= len(name) + item.size_bytes
        return item
