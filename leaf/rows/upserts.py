"""Upserts: decides which rows a key's later versions delete, in any order of arrival.

The versions of a key are totally ordered by (version number, running maximum of the log time within
the partition, source, partition, offset). Without a version field the number is constant, and the
order agrees with the offsets within a partition. A deletion without a number takes the key's
highest number so far in its partition, so it deletes all versions from that partition.

A version is dead at a cut if a later version is in the cut. The tombstones depend only on the log,
not on the order in which partitions arrive, which keeps replicas equal (I1) and cuts exact (I4). A
version that is the highest of its partition when it arrives is deleted once per partition, by its
first successor there. Any other version is deleted once, by the version that is highest at that
time, and is never visible.

The key map holds the last version per partition. Keys that occur in only one partition are resolved
from the key map alone, vectorized. If a key occurs in several partitions and another one is ahead
of the pushed one, its older versions are found by following that partition's tombstones backwards.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray

from alder.catalog.positions import PartitionKey
from leaf.rows.key_map import (
    NUMBER,
    ROW_ID,
    TIME_US,
    UNNUMBERED,
    KnownKeys,
    Version,
    Versions,
    decode,
    encode,
    encoded,
    parsed,
)
from leaf.rows.row_ids import streams_of
from leaf.rows.tombstones import TombstoneBlock, Tombstones


@dataclass(frozen=True, slots=True)
class Resolution:
    """The changes that a push makes to a keyed shard: new tombstones and key map entries."""

    tombstones: TombstoneBlock
    keys: Mapping[bytes, bytes]


def running_maximum(times_us: NDArray[np.int64], before_us: int) -> NDArray[np.int64]:
    """The running maximum of log times; ``before_us`` is the maximum of the earlier rows."""
    result: NDArray[np.int64] = np.maximum.accumulate(np.maximum(times_us, before_us))
    return result


def resolve(
    keys: pa.Array,
    versions: Versions,
    streams: Sequence[PartitionKey],
    tombstones: Tombstones,
    lookup: Callable[[Sequence[bytes]], list[bytes | None]],
) -> Resolution:
    """Resolves the upserts in a non-empty push to one stream, with ascending row ids.

    ``keys`` are strings, ``versions`` (int64) has the columns of :mod:`leaf.rows.key_map`.
    ``streams`` must include the pushed one. Raises AlderError(CORRUPT) for a damaged key map.
    """
    distinct = keys.dictionary_encode()
    names: list[bytes] = distinct.dictionary.cast(pa.binary()).to_pylist()
    owners = distinct.indices.to_numpy().astype(np.int64)
    known = parsed(lookup(names), int(streams_of(versions[:1, ROW_ID])[0]))
    is_spread = known.spread[owners]
    block, lasts, of = _of_one_stream(versions[~is_spread], owners[~is_spread], known)
    changed = dict(zip([names[key] for key in of.tolist()], encoded(lasts), strict=True))
    if not is_spread.any():
        return Resolution(block, changed)
    resolver = _Resolver(streams, tombstones)
    open_keys = {key: decode(known.entries[key]) for key in np.unique(owners[is_spread]).tolist()}
    for key, fields in zip(owners[is_spread].tolist(), versions[is_spread].tolist(), strict=True):
        resolver.add(open_keys[key], Version(*fields))
    changed.update({names[key]: encode(found) for key, found in open_keys.items()})
    return Resolution(TombstoneBlock.merged([block, resolver.tombstones()]), changed)


def _of_one_stream(
    versions: Versions, owners: NDArray[np.int64], known: KnownKeys
) -> tuple[TombstoneBlock, Versions, NDArray[np.int64]]:
    """Resolves keys that no other stream has. Returns tombstones, last versions and their keys."""
    mine = np.unique(owners)
    mine = mine[known.known[mine]]
    rows, owners = np.concatenate([known.lasts[mine], versions]), np.concatenate([mine, owners])
    order = np.argsort(owners, kind="stable")
    rows, owners = rows[order], owners[order]
    is_first = np.diff(owners, prepend=-1) != 0
    wins = is_first | _is_highest(rows, owners)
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


def _is_highest(rows: Versions, owners: NDArray[np.int64]) -> NDArray[np.bool_]:
    """True for each row whose version number is at least that of all earlier rows of its key.

    Also fills in the number of unnumbered rows. ``owners`` is sorted, and the rows of a key are in
    arrival order.
    """
    numbers, levels = np.unique(rows[:, NUMBER], return_inverse=True)
    # Offset each key's levels above those of all earlier keys, so that one pass handles all keys.
    base = owners * len(numbers)
    tops = np.maximum.accumulate(base + levels)
    unnumbered = rows[:, NUMBER] == UNNUMBERED
    rows[unnumbered, NUMBER] = numbers[(tops - base)[unnumbered]]
    mask: NDArray[np.bool_] = (base + levels == tops) | unnumbered
    return mask


class _Resolver:
    """Resolves, one version at a time, the keys that occur in several streams."""

    def __init__(self, streams: Sequence[PartitionKey], tombstones: Tombstones) -> None:
        self._streams = streams
        self._tombstones = tombstones
        self._found: list[tuple[int, int, int, int]] = []

    def add(self, lasts: dict[int, Version], version: Version) -> None:
        """Adds a version of a key; ``lasts`` has the key's last version in each stream."""
        previous = lasts.get(version.stream)
        if previous is not None and version.number == UNNUMBERED:
            version = version._replace(number=previous.number)
        if previous is not None and self._order(previous) > self._order(version):
            self._delete(version, previous)
            return
        self._place(lasts, previous, version)
        lasts[version.stream] = version

    def tombstones(self) -> TombstoneBlock:
        """The tombstones that the versions added so far have produced."""
        return TombstoneBlock.of_rows(self._found)

    def _place(
        self, lasts: Mapping[int, Version], previous: Version | None, version: Version
    ) -> None:
        """Records the tombstones for a version that follows ``previous`` in its stream."""
        if previous is not None:
            self._delete(previous, version)
        for stream, last in lasts.items():
            if stream != version.stream and (
                previous is None or self._order(last) > self._order(previous)
            ):
                self._meet(last, previous, version)

    def _meet(self, last: Version, previous: Version | None, version: Version) -> None:
        """Resolves ``version`` against another stream's versions that follow ``previous``."""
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

    def _order(self, version: Version) -> tuple[int, int, PartitionKey, int]:
        return version.number, version.time_us, self._streams[version.stream], version.row_id

    def _predecessor(self, version: Version) -> Version | None:
        """The version of the same key and stream that this one replaced, in an earlier push."""
        for replaced in deleted_by(version, self._tombstones):
            # Skip versions that were already outdated on arrival: they come later in the log than
            # the version that deleted them.
            if replaced.row_id < version.row_id:
                return replaced
        return None


def deleted_by(version: Version, tombstones: Tombstones) -> Iterator[Version]:
    """Yields the versions in the same stream that ``version`` deleted."""
    for block in tombstones.blocks:
        deleters = block.deleters_ascending
        place = int(np.searchsorted(deleters, version.row_id))
        while place < len(deleters) and deleters[place] == version.row_id:
            row = int(block.order_by_deleter[place])
            columns = (block.deleted, block.numbers, block.times)
            found = Version(*(int(column[row]) for column in columns))
            if found.stream == version.stream:
                yield found
            place += 1
