"""Upserts: decides which rows with the same key replace each other, in any arrival order.

Each row or deletion with a given key is called a version of that key. The versions are totally
ordered by (version number, running maximum of the log time within the partition, source, partition,
offset). If the collection has no version field, all version numbers are equal, so the versions
within a partition are ordered by offset. A deletion without a version number inherits the key's
highest number so far in its partition, so it deletes all earlier versions from that partition. So
does a row of a database snapshot that has no number. History comes before all other versions,
whatever their numbers: the rows of history sources, and the log's rows that are marked as history.
So do the versions from before a TRUNCATE (:mod:`leaf.rows.generations`).

A version is invisible at a cut if the cut includes a higher version of the key. Tombstones store
this fact. They depend only on the log, not on the order in which partitions arrive. This keeps
replicas equal (invariant I1) and cuts exact (invariant I4). There are two cases:

- If a version is the highest in its partition on arrival, it gets at most one tombstone from each
  partition. That tombstone comes from the first higher version in that partition.
- Any other version is outdated on arrival and is never visible. It is deleted once, by the version
  that is the highest in its partition at that time.

The key map holds each key's latest version per partition. Keys that occur in only one partition are
resolved from the key map alone, with vectorized code. For a key in several partitions, another
partition may be ahead of the pushed partition. The key's older versions in that other partition are
then found by following tombstones backwards.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray

from alder.catalog.positions import HISTORY, PartitionKey
from leaf.rows.generations import NEVER_TRUNCATED, Generations
from leaf.rows.key_map import (
    LIVE_US_MIN,
    NUMBER,
    ROW_ID,
    TIME_US,
    UNNUMBERED,
    KnownKeys,
    Version,
    Versions,
    decode,
    distinct_keys,
    encode,
    encoded,
    parsed,
)
from leaf.rows.row_ids import PLACE_BITS, streams_of
from leaf.rows.tombstones import TombstoneBlock, Tombstones


@dataclass(frozen=True, slots=True)
class Resolution:
    """The changes that a push makes to a keyed shard.

    ``tombstones`` are the new tombstones. ``keys`` has the updated entries of the key map, which
    stores each key's latest row or deletion in each source partition.
    """

    tombstones: TombstoneBlock
    keys: Mapping[bytes, bytes]


def running_maximum(times_us: NDArray[np.int64], before_us: int) -> NDArray[np.int64]:
    """Computes the running maximum of log times, with ``before_us`` as the initial value."""
    result: NDArray[np.int64] = np.maximum.accumulate(np.maximum(times_us, before_us))
    return result


def resolve(
    keys: pa.Array,
    versions: Versions,
    streams: Sequence[PartitionKey],
    tombstones: Tombstones,
    lookup: Callable[[Sequence[bytes]], list[bytes | None]],
    generations: Generations = NEVER_TRUNCATED,
) -> Resolution:
    """Computes the tombstones and key map changes for the upserts in a push.

    The rows must come from one source partition and have ascending row ids, and there must be at
    least one row. ``keys`` has each row's key as a string. ``versions`` has each row's row id,
    version number and log time. ``streams`` lists the shard's source partitions, including the
    pushed partition. Raises AlderError(CORRUPT) if the key map is damaged.
    """
    distinct, owners = distinct_keys(keys)
    names: list[bytes] = distinct.to_pylist()
    known = parsed(lookup(names), int(streams_of(versions[:1, ROW_ID])[0]))
    is_spread = known.spread[owners]
    block, lasts, of = _of_one_stream(versions[~is_spread], owners[~is_spread], known, generations)
    changed = dict(zip([names[key] for key in of.tolist()], encoded(lasts), strict=True))
    if not is_spread.any():
        return Resolution(block, changed)
    resolver = _Resolver(streams, tombstones, generations)
    open_keys = {key: decode(known.entries[key]) for key in np.unique(owners[is_spread]).tolist()}
    for key, fields in zip(owners[is_spread].tolist(), versions[is_spread].tolist(), strict=True):
        resolver.add(open_keys[key], Version(*fields))
    changed.update({names[key]: encode(found) for key, found in open_keys.items()})
    return Resolution(TombstoneBlock.merged([block, resolver.tombstones()]), changed)


def _of_one_stream(
    versions: Versions, owners: NDArray[np.int64], known: KnownKeys, generations: Generations
) -> tuple[TombstoneBlock, Versions, NDArray[np.int64]]:
    """Resolves the upserts of keys that occur only in the pushed source partition.

    Returns the new tombstones, the latest row or deletion for each key, and the index of each of
    these keys.
    """
    mine = np.flatnonzero(known.known & (np.bincount(owners, minlength=len(known.known)) > 0))
    rows, owners = np.concatenate([known.lasts[mine], versions]), np.concatenate([mine, owners])
    order = np.argsort(owners, kind="stable")
    rows, owners = rows[order], owners[order]
    is_first = np.diff(owners, prepend=-1) != 0
    wins = is_first | _is_highest(rows, owners, generations)
    places = np.arange(len(rows))
    lasts = np.maximum.accumulate(np.where(wins, places, 0))
    later = places[~is_first]
    before = lasts[later - 1]
    losers, winners = (np.where(wins[later], *pair) for pair in ((before, later), (later, before)))
    ends = np.flatnonzero(np.diff(owners, append=-1))
    dead = rows[losers]
    block = TombstoneBlock(
        dead[:, ROW_ID], rows[winners, ROW_ID], dead[:, TIME_US], dead[:, NUMBER]
    )
    return block, rows[lasts[ends]], owners[ends]


def _is_highest(
    rows: Versions, owners: NDArray[np.int64], generations: Generations
) -> NDArray[np.bool_]:
    """Returns a mask of the rows whose version number is the highest so far for their key.

    A tie counts as highest. If a row has no version number, this function modifies the row: it gets
    its key's highest number so far. ``owners`` has each row's key index and must be sorted; the
    rows of a key must be in arrival order.
    """
    numbers, levels = np.unique(rows[:, NUMBER], return_inverse=True)
    eras = (rows[:, TIME_US] >= LIVE_US_MIN).astype(np.int64)
    if generations:
        eras += 2 * np.unique(generations.of_rows(rows[:, ROW_ID]), return_inverse=True)[1]
    levels += len(numbers) * eras
    # Shift the ranks of each key above those of all earlier keys, so one pass handles all keys.
    base = owners * (eras.max(initial=0) + 1) * len(numbers)
    tops = np.maximum.accumulate(base + levels)
    unnumbered = rows[:, NUMBER] == UNNUMBERED
    rows[unnumbered, NUMBER] = numbers[tops[unnumbered] % len(numbers)]
    mask: NDArray[np.bool_] = (base + levels == tops) | unnumbered
    return mask


class _Resolver:
    """Computes tombstones, one row at a time, for keys that occur in several source partitions."""

    def __init__(
        self, streams: Sequence[PartitionKey], tombstones: Tombstones, generations: Generations
    ) -> None:
        self._generation_of = generations.of_row
        self._streams = streams
        self._tombstones = tombstones
        self._found: list[tuple[int, int, int, int]] = []

    def add(self, lasts: dict[int, Version], version: Version) -> None:
        """Adds a new version (a row or deletion) of a key, and creates the resulting tombstones.

        The argument ``lasts`` has the key's latest version in each source partition, and is updated
        in place.
        """
        previous = lasts.get(version.stream)
        if (
            previous is not None
            and version.number == UNNUMBERED
            and previous.is_live
            and self._generation_of(previous.row_id) == self._generation_of(version.row_id)
        ):
            version = version._replace(number=previous.number)
        if previous is not None and self._order(previous) > self._order(version):
            self._delete(version, previous)
            return
        self._place(lasts, previous, version)
        lasts[version.stream] = version

    def tombstones(self) -> TombstoneBlock:
        """Returns the tombstones that all calls of :meth:`add` have recorded so far."""
        return TombstoneBlock.of_rows(self._found)

    def _place(
        self, lasts: Mapping[int, Version], previous: Version | None, version: Version
    ) -> None:
        """Creates the tombstones for a row or deletion that is now its key's highest version.

        "Highest" refers only to the row's own source partition. ``previous`` is the version that
        was the highest in that partition until now, if any.
        """
        if previous is not None:
            self._delete(previous, version)
        for stream, last in lasts.items():
            if stream != version.stream and (
                previous is None or self._order(last) > self._order(previous)
            ):
                self._meet(last, previous, version)

    def _meet(self, last: Version, previous: Version | None, version: Version) -> None:
        """Creates the tombstones for a new row or deletion whose key is also in another partition.

        Each row or deletion of the key is called a version. ``last`` is the highest version in the
        other partition. ``previous`` is the version that the new version replaces in its own
        partition. The other partition's versions that are higher than ``previous`` are compared
        with the new version. The new version deletes all lower ones. If there are higher ones, the
        lowest of them deletes the new version.
        """
        successor: Version | None = None
        other: Version | None = last
        while other is not None and (
            previous is None or self._order(other) > self._order(previous)
        ):
            if self._order(other) > self._order(version):
                successor = other
            else:
                self._delete(other, version)
            other = self._predecessor(other)
        if successor is not None:
            self._delete(version, successor)

    def _delete(self, version: Version, by: Version) -> None:
        self._found.append((version.row_id, by.row_id, version.time_us, version.number))

    def _order(self, version: Version) -> tuple[int, bool, int, int, PartitionKey, int]:
        row_id, number, time_us = version
        key = self._streams[row_id >> PLACE_BITS]
        is_live = time_us >= LIVE_US_MIN and not key[0].startswith(HISTORY)
        return self._generation_of(row_id), is_live, number, time_us, key, row_id

    def _predecessor(self, version: Version) -> Version | None:
        """Finds the row or deletion that ``version`` replaced in its source partition, or None.

        Only tombstones from earlier pushes are searched.
        """
        for replaced in deleted_by(version, self._tombstones):
            # Skip versions that were already outdated on arrival: they come later in the log than
            # the version that deleted them.
            if replaced.row_id < version.row_id:
                return replaced
        return None


def deleted_by(version: Version, tombstones: Tombstones) -> Iterator[Version]:
    """Yields the entries (rows or deletions) that ``version`` deleted in its source partition."""
    for block in tombstones.made_by(version.row_id):
        deleters = block.deleters_ascending
        place = int(np.searchsorted(deleters, version.row_id))
        while place < len(deleters) and deleters[place] == version.row_id:
            row = int(block.order_by_deleter[place])
            columns = (block.deleted, block.numbers, block.times)
            found = Version(*(int(column[row]) for column in columns))
            if found.stream == version.stream:
                yield found
            place += 1
