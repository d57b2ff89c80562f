"""Finds the top-N groups by an aggregate across leaves, without fetching all groups.

Each leaf sends its local top-N groups. A group's value on a leaf that did not send it lies between
two bounds, so each group that was sent has a lower and an upper bound for its total. The N-th best
lower bound is the threshold. A group that no leaf sent can reach the threshold only if some leaf
has at least an equal share of the threshold, that is, the threshold divided by the number of leaves
that omitted groups. So the second round fetches all groups that have such a share on some leaf. The
last round fetches, from all leaves, the groups whose upper bound reaches the threshold. Their
totals are then exact, and no other group can beat or tie with the last of them.

Source: P. Cao, Z. Wang, "Efficient Top-K Query Calculation in Distributed Networks", PODC 2004
(TPUT), for sums of non-negative numbers; with the lower bounds of J. Jestes, K. Yi, F. Li,
"Building Wavelet Histograms on Large Data in MapReduce", VLDB 2011, for sums of any integers. For
max and min, the local top-N groups already include the global ones.

This module does no I/O: :mod:`aggregator.gather.top_groups` sends the requests, all at one cut.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray

from aggregator.reads.distribution import TopSearch

CANDIDATES_MAX: Final = 1 << 16
"""If there are more top-N candidates than this, leaves send all groups instead."""
_SUM_MAX: Final = 1 << 53
Numbers = NDArray[np.int64 | np.float64]


@dataclass(frozen=True, slots=True)
class LeafGroups:
    """The groups that a leaf sent, which include its local top-N.

    ``left_out``: the leaf has more groups than it sent. No omitted group has a worse sort value
    than ``worst``.
    """

    groups: pa.Table
    left_out: bool = False
    worst: int = 0


@dataclass(frozen=True, slots=True)
class NextRound:
    """The next request of a top-N search.

    ``leaves`` must send the groups whose value reaches ``threshold``, or the groups with the given
    ``keys``.
    """

    leaves: tuple[str, ...]
    threshold: int | None = None
    keys: pa.Table | None = None


class TooManyCandidates(Exception):
    """Raised if the top-N search would not reduce the data. Leaves must then send all groups."""


@dataclass(frozen=True, slots=True)
class _SentRows:
    """The groups that leaves have sent so far, as parallel arrays of leaf, group number and value.

    Rows whose value is NULL are left out, and a larger value always ranks higher. ``firsts``: for
    each group, the index of one of its rows among all received rows.
    """

    leaves: NDArray[np.intp]
    groups: NDArray[np.intp]
    numbers: Numbers
    firsts: NDArray[np.intp]


class ThresholdSearch:
    """The state of one top-N search.

    Leaves first send their local top-N groups, and then the groups that :meth:`next_round`
    requests.
    """

    def __init__(self, search: TopSearch) -> None:
        self._search = search
        self._parts: dict[str, LeafGroups] = {}
        self._below: dict[str, int] = {}
        self._has_threshold = not search.adds
        self._keys: pa.Table | None = None

    def take(self, parts: Mapping[str, LeafGroups]) -> None:
        """Stores the leaves' responses to the latest round of requests."""
        self._parts |= parts

    def next_round(self) -> NextRound | None:
        """Returns the next request, or None when the search is done. Raises TooManyCandidates."""
        open_leaves = [leaf for leaf, part in self._parts.items() if part.left_out]
        if not open_leaves or self._keys is not None:
            return None
        sent_rows = self._sent_rows()
        lower, upper = self._bounds(sent_rows)
        best = _nth_best(lower, self._search.rows)
        if not self._has_threshold:
            self._has_threshold = True
            share = -(-int(best) // len(open_leaves)) if best > 0 else int(best)
            asked = tuple(
                leaf for leaf in open_leaves if self._unsent_max(leaf, sent_rows) >= share
            )
            if asked:
                self._below |= dict.fromkeys(asked, share - 1)
                return NextRound(asked, threshold=share if self._search.descending else -share)
        candidates = np.flatnonzero(upper >= best)
        if len(candidates) > CANDIDATES_MAX:
            raise TooManyCandidates
        self._keys = self._sent_keys().take(pa.array(sent_rows.firsts[candidates]))
        is_candidate = np.zeros(len(lower), dtype=bool)
        is_candidate[candidates] = True
        counts = np.bincount(
            sent_rows.leaves[is_candidate[sent_rows.groups]], minlength=len(self._parts)
        )
        have = dict(zip(self._parts, counts.tolist(), strict=True))
        asked = tuple(leaf for leaf in open_leaves if have[leaf] < len(candidates))
        return NextRound(asked, keys=self._keys) if asked else None

    def groups(self) -> pa.Table:
        """Returns the partial aggregates from all leaves for the top-N candidates."""
        tables = [part.groups for part in self._parts.values()]
        if self._keys is None:
            return pa.concat_tables(tables)
        numbers = _numbered(pa.concat_tables([self._keys, self._sent_keys()]))
        wanted = numbers[: self._keys.num_rows]
        mask = np.isin(numbers[self._keys.num_rows :], wanted)
        return pa.concat_tables(tables).filter(pa.array(mask))

    def _sent_keys(self) -> pa.Table:
        names = list(self._search.keys)
        return pa.concat_tables([part.groups.select(names) for part in self._parts.values()])

    def _sent_rows(self) -> _SentRows:
        sizes = [part.groups.num_rows for part in self._parts.values()]
        sent = [part.groups.select([self._search.order]) for part in self._parts.values()]
        numbers, valid = _as_numbers(pa.concat_tables(sent).column(0))
        present = np.flatnonzero(valid)
        found = _numbered(self._sent_keys())[present]
        _, firsts, places = np.unique(found, return_index=True, return_inverse=True)
        return _SentRows(
            leaves=np.repeat(np.arange(len(sizes)), sizes)[present],
            groups=places.reshape(-1),
            numbers=numbers[present] if self._search.descending else -numbers[present],
            firsts=present[firsts],
        )

    def _bounds(self, sent_rows: _SentRows) -> tuple[Numbers, Numbers]:
        """The lower and the upper bound of each group's total over all leaves."""
        count = len(sent_rows.firsts)
        if not self._search.adds:
            best = np.full(count, _least(sent_rows.numbers), dtype=sent_rows.numbers.dtype)
            np.maximum.at(best, sent_rows.groups, sent_rows.numbers)
            return best, best
        least = [self._unsent_min(leaf) for leaf in self._parts]
        most = [max(0, self._unsent_max(leaf, sent_rows)) for leaf in self._parts]
        totals = np.zeros(count, dtype=np.int64)
        np.add.at(totals, sent_rows.groups, sent_rows.numbers.astype(np.int64))
        bounds = []
        for of_leaf in (least, most):
            sent = np.zeros(count, dtype=np.int64)
            np.add.at(sent, sent_rows.groups, np.array(of_leaf, dtype=np.int64)[sent_rows.leaves])
            bounds.append(totals + sum(of_leaf) - sent)
        return bounds[0], bounds[1]

    def _unsent_min(self, leaf: str) -> int:
        part = self._parts[leaf]
        worst = part.worst if self._search.descending else -part.worst
        return min(0, worst) if part.left_out else 0

    def _unsent_max(self, leaf: str, sent_rows: _SentRows) -> int:
        """Returns the highest value that a group can have on a leaf that did not send the group."""
        if not self._parts[leaf].left_out:
            return 0
        own = sent_rows.numbers[sent_rows.leaves == list(self._parts).index(leaf)]
        most = int(_nth_best(own, self._search.rows))
        return min(most, self._below.get(leaf, most))


def _as_numbers(column: pa.ChunkedArray) -> tuple[Numbers, NDArray[np.bool_]]:
    """Converts a column to int64 or float64, and returns it with its non-NULL mask.

    Raises TooManyCandidates for numbers that can't be added or compared exactly.
    """
    valid = np.asarray(column.is_valid())
    kind = column.type
    try:
        if pa.types.is_floating(kind):
            floats = np.asarray(column.cast(pa.float64()).fill_null(0.0))
            if not np.isfinite(floats).all():
                raise TooManyCandidates
            return floats, valid
        if pa.types.is_date32(kind):
            column = column.cast(pa.int32())
        integers = np.asarray(column.cast(pa.int64()).fill_null(0))
    except (pa.ArrowInvalid, pa.ArrowNotImplementedError) as error:
        raise TooManyCandidates from error
    if pa.types.is_decimal(kind) and len(integers) and np.abs(integers).max() > _SUM_MAX:
        raise TooManyCandidates
    return integers, valid


def _least(numbers: Numbers) -> float | int:
    return -np.inf if numbers.dtype == np.float64 else np.iinfo(np.int64).min


def _nth_best(numbers: Numbers, rows: int) -> float | int:
    """Returns the ``rows``-th largest number, or the smallest if there are fewer numbers."""
    place = max(len(numbers) - rows, 0)
    found: float | int = np.partition(numbers, place)[place].item()
    return found


def _numbered(keys: pa.Table) -> NDArray[np.int64]:
    """Assigns each row a group number, equal for rows with equal keys. NULL equals NULL."""
    numbers = np.zeros(keys.num_rows, dtype=np.int64)
    for column in keys.columns:
        encoded = column.combine_chunks().dictionary_encode(null_encoding="encode")
        codes = np.asarray(encoded.indices).astype(np.int64)
        _, numbers = np.unique(numbers * (len(encoded.dictionary) + 1) + codes, return_inverse=True)
    return numbers.reshape(-1)
