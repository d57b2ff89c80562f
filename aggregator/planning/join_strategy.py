"""Chooses a join strategy from the exact counts of each table's filtered rows.

- `reduce` (semi-join): a small table is gathered first, and its join keys are sent to the leaves of
  the large one, which return only matching rows.
- `broadcast`: for an aggregate, small tables are sent whole to the leaves of the large one, which
  join them and return partial aggregates.
- `colocated`: like `broadcast`, for two large collections whose matching rows share a leaf.
- `gather`: all tables are gathered at once.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from aggregator.reads.join_reduction import Reduction
from alder.common_errors import invalid

STRATEGIES: Final = ("auto", "gather", "reduce", "broadcast", "colocated")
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
    broadcast_rows_max: int = 200_000
    broadcast_bytes_max: int = 16 << 20


@dataclass(frozen=True, slots=True)
class Size:
    """A table's row count before any semi-join reduction, and the estimated bytes per row."""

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


def worth_counting(bounds: Mapping[str, int], forced: str) -> bool:
    """True if the tables' rows should be counted in order to choose a join strategy.

    ``bounds`` contains an upper bound for the row count of each table.
    """
    return forced not in {"", "auto", "gather"} or any(
        rows > SMALL_ROWS for rows in bounds.values() if forced != "gather"
    )


def chosen_reductions(
    reductions: Iterable[Reduction], sizes: Mapping[str, Size], limits: JoinLimits, forced: str
) -> tuple[Reduction, ...]:
    """Selects the semi-join reductions that pay off.

    A selected semi-join always uses a smaller table to filter a larger table, so the semi-joins
    can't form a cycle.
    """
    if forced == "gather":
        return ()
    found = []
    for one in reductions:
        source, target = sizes[one.source].rows, sizes[one.target].rows
        if forced in {"", "auto"}:
            pays = target > SMALL_ROWS and source * FEWER <= target
        else:
            pays = (source, one.source) < (target, one.target)
        if pays and source <= limits.keys_max:
            found.append(one)
    return tuple(found)


def may_broadcast(
    big: str, small: Sequence[str], sizes: Mapping[str, Size], limits: JoinLimits, forced: str
) -> bool:
    """True if the ``small`` tables should be broadcast to the leaves of ``big``."""
    if not _can_send(small, sizes, limits):
        return False
    if forced in {"", "auto"}:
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
    if forced in {"", "auto"}:
        return sizes[big].rows > SMALL_ROWS and sizes[colocated].rows > SMALL_ROWS
    return forced == "colocated"


def _can_send(tables: Sequence[str], sizes: Mapping[str, Size], limits: JoinLimits) -> bool:
    rows = sum(sizes[table].rows for table in tables)
    size_bytes = sum(sizes[table].size_bytes for table in tables)
    return rows <= limits.broadcast_rows_max and size_bytes <= limits.broadcast_bytes_max


def levels(
    tables: Sequence[str], needs: Mapping[str, Iterable[str]]
) -> tuple[tuple[str, ...], ...]:
    """Sorts the tables into stages, so that each table comes after the tables that it depends on.

    The dependencies must not form a cycle.
    """
    rounds: list[tuple[str, ...]] = []
    done: set[str] = set()
    while len(done) < len(tables):
        ready = tuple(
            table for table in tables if table not in done and set(needs.get(table, ())) <= done
        )
        if not ready:
            raise AssertionError("the reads have a dependency cycle")
        rounds.append(ready)
        done |= set(ready)
    return tuple(rounds)
