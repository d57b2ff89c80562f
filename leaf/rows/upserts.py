"""Upserts: decides which rows with the same key replace each other, in any arrival order.

Each row or deletion with a given key is called a version of that key. Of two versions, the higher
one is decided by the first of these that differs:

1. The generation (:mod:`leaf.rows.generations`).
2. The version number. If the collection has no version field, all numbers are equal.
3. The kind of source: files and tables rank below the log and topics.
4. The rank of the file, or else the running maximum of the log time within the partition.
5. The source, partition and offset.

A deletion without a version number inherits the key's highest number so far in its partition, so it
deletes all earlier versions from that partition. So does a row of a database snapshot that has no
number. An archive may have higher numbers than a topic that has expired its old records. So such a
version, and all later ones of its partition, are *final*: they beat files whatever the numbers.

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
from typing import Final

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray

from alder.catalog.positions import FILES, HISTORY, PartitionKey
from leaf.rows.generations import NEVER_TRUNCATED, Generations
from leaf.rows.key_map import (
    FINAL_SHIFT_US,
    FINAL_US_MIN,
    NUMBER,
    ROW_ID,
    TABLE_US_MAX,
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

_TABLES_AND_HISTORY: Final = 0
_FILES: Final = 1
_STREAMS: Final = 2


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


def is_of_files(partition: PartitionKey) -> bool:
    """True if the rows of a partition are read from files, and not from the log or a topic."""
    return partition[0].startswith((FILES, HISTORY))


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
    stream = int(streams_of(versions[:1, ROW_ID])[0])
    known = parsed(lookup(names), stream)
    is_spread = known.spread[owners]
    block, lasts, of = _of_one_stream(
        versions[~is_spread], owners[~is_spread], known, generations, is_of_files(streams[stream])
    )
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
    versions: Versions,
    owners: NDArray[np.int64],
    known: KnownKeys,
    generations: Generations,
    are_files: bool,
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
    wins = is_first | _is_highest(rows, owners, generations, are_files)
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
    rows: Versions, owners: NDArray[np.int64], generations: Generations, are_files: bool
) -> NDArray[np.bool_]:
    """Returns a mask of the rows that are the highest version so far of their key.

    A tie counts as highest. This function modifies the rows: one without a version number gets its
    key's highest number so far, and final ones are marked. ``owners`` has each row's key index and
    must be sorted; the rows of a key must be in arrival order.
    """
    times, unnumbered = rows[:, TIME_US], rows[:, NUMBER] == UNNUMBERED
    numbers, levels = np.unique(rows[:, NUMBER], return_inverse=True)
    is_ranked = (times < TABLE_US_MAX) | are_files
    if is_ranked.any():
        # Log times never decrease within a partition, so only ranks need to be compared.
        ranks, ties = np.unique(np.where(is_ranked, times, FINAL_US_MIN), return_inverse=True)
        pairs, levels = np.unique(levels * len(ranks) + ties, return_inverse=True)
        numbers = numbers[pairs // len(ranks)]
    groups = owners
    if generations:
        eras = np.unique(generations.of_rows(rows[:, ROW_ID]), return_inverse=True)[1]
        groups = owners * (eras.max(initial=0) + 1) + eras
    is_marked, is_void = times >= FINAL_US_MIN, np.zeros(len(rows), np.bool_)
    if not are_files and (unnumbered.any() or is_marked.any()):
        is_final = np.maximum.accumulate(2 * groups + (unnumbered | is_marked)) % 2 == 1
        is_void = is_final & is_ranked
        times[is_final & ~is_void & ~is_marked] += FINAL_SHIFT_US
    # Shift the levels of each key above those of all earlier keys, so one pass handles all keys.
    levels = groups * len(numbers) + np.where(is_void, 0, levels)
    tops = np.maximum.accumulate(levels)
    rows[unnumbered, NUMBER] = numbers[tops[unnumbered] % len(numbers)]
    mask: NDArray[np.bool_] = ((levels == tops) | unnumbered) & ~is_void
    return mask


class VersionOrder:
    """Compares the versions of a key."""

    def __init__(self, streams: Sequence[PartitionKey], generations: Generations) -> None:
        self._streams = streams
        self._generation_of = generations.of_row

    def beats(self, version: Version, other: Version) -> bool:
        """True if ``version`` is higher than ``other``."""
        return self._level(version, other) > self._level(other, version)

    def after(self, previous: Version, version: Version) -> Version:
        """A version with what it inherits from the highest earlier one of its partition."""
        if self._generation_of(previous.row_id) != self._generation_of(version.row_id):
            return self.first(version)
        version = self.first(version, is_final=previous.is_final)
        return version._replace(number=previous.number) if version.number == UNNUMBERED else version

    def first(self, version: Version, is_final: bool = False) -> Version:
        """Marks a version if it is final."""
        if (is_final or version.is_final) and self._tier(version) == _STREAMS:
            return version._replace(time_us=version.unmarked_us + FINAL_SHIFT_US)
        return version

    def _level(self, version: Version, other: Version) -> tuple[object, ...]:
        tier, row_id = self._tier(version), version.row_id
        overrides = version.is_final and tier == _STREAMS > self._tier(other)
        position = self._streams[row_id >> PLACE_BITS], row_id
        era = self._generation_of(row_id)
        return era, overrides, version.number, tier, version.unmarked_us, position

    def _tier(self, version: Version) -> int:
        source = self._streams[version.row_id >> PLACE_BITS][0]
        if version.is_of_table or source.startswith(HISTORY):
            return _TABLES_AND_HISTORY
        return _FILES if source.startswith(FILES) else _STREAMS


class _Resolver:
    """Computes tombstones, one row at a time, for keys that occur in several source partitions."""

    def __init__(
        self, streams: Sequence[PartitionKey], tombstones: Tombstones, generations: Generations
    ) -> None:
        self._order = VersionOrder(streams, generations)
        self._beats = self._order.beats
        self._tombstones = tombstones
        self._found: list[tuple[int, int, int, int]] = []

    def add(self, lasts: dict[int, Version], version: Version) -> None:
        """Adds a new version (a row or deletion) of a key, and creates the resulting tombstones.

        The argument ``lasts`` has the key's latest version in each source partition, and is updated
        in place.
        """
        previous = lasts.get(version.stream)
        version = self._order.after(previous, version) if previous else self._order.first(version)
        if previous is not None and self._beats(previous, version):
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
            if stream != version.stream and (previous is None or self._beats(last, previous)):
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
        while other is not None and (previous is None or self._beats(other, previous)):
            if self._beats(other, version):
                successor = other
            else:
                self._delete(other, version)
            other = self._predecessor(other)
        if successor is not None:
            self._delete(version, successor)

    def _delete(self, version: Version, by: Version) -> None:
        self._found.append((version.row_id, by.row_id, version.time_us, version.number))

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
