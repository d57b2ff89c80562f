"""Finds what fires and what resolves when an alert's result changes. Does no I/O.

The state is a hash of each row's key. Unlike a position alone, it also gives an exact transition
when the earlier result can't be computed any more.
"""

from dataclasses import dataclass
from typing import Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from alder.common_errors import over_limit

Hashes = NDArray[np.uint64]
HASH: Final = np.dtype("<u8")
NO_KEYS: Final[Hashes] = np.empty(0, HASH)
ROWS_MAX: Final = 10_000


@dataclass(frozen=True, slots=True)
class Rows:
    """Rows of a result: the hashes of their keys, and their JSON, which is null if too long."""

    keys: Hashes
    texts: pa.Array

    def __getitem__(self, part: slice) -> Rows:
        return Rows(self.keys[part], self.texts[part])


NO_ROWS: Final = Rows(NO_KEYS, pa.array([], pa.string()))


@dataclass(frozen=True, slots=True)
class Changes:
    """The ids that fired or resolved, with one row for each. An unknown row has a null text."""

    ids: Hashes
    rows: Rows


@dataclass(frozen=True, slots=True)
class Transition:
    """The effect of one batch. ``keys`` is the new state, in which ``firing`` ids are firing."""

    keys: Hashes
    firing: int
    fired: Changes
    resolved: Changes

    def __bool__(self) -> bool:
        return bool(len(self.fired.ids) or len(self.resolved.ids))


def check_size(rows: int) -> None:
    """Raises AlderError(LIMIT) if a result has too many rows for an alert."""
    if rows > ROWS_MAX:
        raise over_limit(
            f"the alert's result has {rows:,} rows, the limit is {ROWS_MAX:,}; count them with "
            "GROUP BY, or select only recent ones, as in _log_time > now() - INTERVAL 1 HOUR"
        )


def transition(
    before: Hashes, removed: Rows, added: Rows, *, is_snapshot: bool, each_row: bool
) -> Transition:
    """Applies a batch to the sorted keys ``before``. A snapshot's ``added`` is the whole result."""
    if is_snapshot:
        after = np.sort(added.keys)
    else:
        both = np.sort(np.concatenate([before, added.keys]))
        after = both[~np.isin(_numbered(both), _numbered(np.sort(removed.keys)))]
    old, new = (before, after) if each_row else (np.unique(before), np.unique(after))
    return Transition(after, len(new), _only_in(new, old, added), _only_in(old, new, removed))


def id_text(number: int) -> str:
    """An id as users see it."""
    return f"{number:016x}"


def _numbered(keys: Hashes) -> Hashes:
    """Gives the copies of each of the sorted keys consecutive ids, beginning with the key."""
    return keys + (np.arange(len(keys)) - np.searchsorted(keys, keys)).astype(HASH)


def _only_in(keys: Hashes, others: Hashes, rows: Rows) -> Changes:
    ids = _numbered(keys)
    changed = ~np.isin(ids, _numbered(others))
    found = pc.index_in(pa.array(keys[changed]), pa.array(rows.keys))
    return Changes(ids[changed], Rows(keys[changed], rows.texts.take(found)))
