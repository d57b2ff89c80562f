"""Chooses a join strategy from the sizes of a join's tables.

- `reduce` (semi-join): a small table is gathered first, and its join keys are sent to the leaves of
  the large one, which return only matching rows (:mod:`aggregator.planning.join_order`).
- `broadcast`: for an aggregate, small tables are sent whole to the leaves of the large one, which
  join them and return partial aggregates.
- `colocated`: like `broadcast`, for two large collections whose matching rows share a leaf.
- `preaggregate`: the leaves of the large table aggregate it by its join keys, and the join runs on
  the partials (:mod:`aggregator.planning.preaggregation`).
- `gather`: all tables are gathered at once.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from alder.common_errors import invalid

PREAGGREGATE: Final = "preaggregate"
STRATEGIES: Final = ("auto", "gather", "reduce", "broadcast", "colocated", PREAGGREGATE)
AUTO: Final = frozenset({"", "auto"})
SMALL_ROWS: Final = 20_000
"""A table with at most this many rows is gathered whole, because a round trip costs more."""
FEWER: Final = 2
"""The minimum ratio between the sizes of the large and the small table of a join."""


@dataclass(frozen=True, slots=True)
class JoinLimits:
    """Limits on the data sent to leaves with a fragment: join keys, and broadcast rows and
    bytes.
    """

    keys_max: int = 1_000_000
    broadcast_rows_max: int = 1_000_000
    broadcast_bytes_max: int = 16 << 20


@dataclass(frozen=True, slots=True)
class Size:
    """A table's real or estimated row count, and the estimated bytes per row."""

    rows: int
    row_bytes: int

    @property
    def size_bytes(self) -> int:
        """The estimated bytes of all rows."""
        return self.rows * self.row_bytes


def check_strategy(name: str) -> None:
    """Raises AlderError(INVALID_ARGUMENT) for an unknown join strategy. "" means auto."""
    if name and name not in STRATEGIES:
        raise invalid(f"unknown join strategy {name!r}; use {', '.join(STRATEGIES)}")


def may_join_on_leaves(forced: str, shares_memory: bool) -> bool:
    """False if no broadcast or colocated join will be chosen, so that none needs to be planned.

    Leaves in this process stream their rows into the aggregator's join, which costs no more.
    """
    return not shares_memory if forced in AUTO else forced in {"broadcast", "colocated"}


def may_broadcast(
    big: str, small: Sequence[str], sizes: Mapping[str, Size], limits: JoinLimits, forced: str
) -> bool:
    """True if the ``small`` tables should be broadcast to the leaves of ``big``."""
    if not _can_send(small, sizes, limits):
        return False
    if forced in AUTO:
        size_bytes = sum(sizes[table].size_bytes for table in small)
        return sizes[big].rows > SMALL_ROWS and size_bytes * FEWER <= sizes[big].size_bytes
    return forced == "broadcast"


def may_colocate(
    big: str,
    colocated: str,
    small: Sequence[str],
    sizes: Mapping[str, Size],
    limits: JoinLimits,
    forced: str,
) -> bool:
    """True if the leaves of ``big`` should join ``colocated`` locally, with ``small`` broadcast."""
    if not _can_send(small, sizes, limits):
        return False
    if forced in AUTO:
        return sizes[big].rows > SMALL_ROWS and sizes[colocated].rows > SMALL_ROWS
    return forced == "colocated"


def _can_send(tables: Sequence[str], sizes: Mapping[str, Size], limits: JoinLimits) -> bool:
    rows = sum(sizes[table].rows for table in tables)
    size_bytes = sum(sizes[table].size_bytes for table in tables)
    return rows <= limits.broadcast_rows_max and size_bytes <= limits.broadcast_bytes_max
