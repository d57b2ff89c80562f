"""Lets the queries of a transaction see the changes that it has not committed yet."""

from collections.abc import Iterator, Mapping, Sequence
from contextvars import ContextVar
from types import MappingProxyType
from typing import Final, Protocol


class StagedRecords(Protocol):
    """What a transaction has written to one collection so far."""

    @property
    def versions(self) -> Sequence[str]:
        """A random token for each batch, which identifies the records up to its end."""

    @property
    def size_bytes(self) -> int:
        """The size of all batches."""

    @property
    def records(self) -> int:
        """The number of records in all batches."""

    def batches(self, first: int = 0) -> Iterator[bytes]:
        """Yields the batches from an index on, encoded as in an append message. It blocks."""


OWN_CHANGES: Final[ContextVar[Mapping[int, StagedRecords]]] = ContextVar(
    "own_changes", default=MappingProxyType({})
)
"""By collection id, the changes that the current statement reads on top of its cut."""
