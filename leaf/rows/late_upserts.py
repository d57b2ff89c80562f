"""Late upserts: rows with a key that reach the shard out of log order.

This happens when quarantined records are redriven. Afterwards, the shard must have the same
tombstones as if the late row had arrived in order (invariant I1).

To achieve that, all tombstones of the row's key are recomputed from the key's versions, which are
all its rows and deletions. The key map has the latest version in each source partition. Every other
version was deleted by a version from the same partition, so it can be found by following
tombstones. The late version is inserted among these versions, and the partitions are then replayed
one after the other, by the rules for a normal push (:mod:`leaf.rows.upserts`). The work grows with
the number of versions of the key.
"""

from bisect import bisect
from collections.abc import Callable, Container, Sequence
from dataclasses import dataclass
from functools import partial

import numpy as np
import pyarrow as pa

from alder.catalog.positions import PartitionKey
from leaf.rows.generations import NEVER_TRUNCATED, Generations
from leaf.rows.key_map import UNNUMBERED, Version, Versions, decode, parsed
from leaf.rows.row_ids import RowIds
from leaf.rows.tombstones import Mask, TombstoneBlock, Tombstones, is_member
from leaf.rows.upserts import Resolution, deleted_by, is_of_files, resolve


@dataclass(frozen=True, slots=True)
class Insertion(Resolution):
    """The changes to a keyed shard that result from inserting redriven rows out of log order.

    ``replaced`` lists the existing tombstones that no longer apply, as (deleted row id, deleting
    row id) pairs. The set ``refused`` has the ids of the redriven rows that can't be inserted. A
    refused row changes nothing.
    """

    replaced: frozenset[tuple[int, int]]
    refused: frozenset[int]


def insert(
    keys: Sequence[bytes],
    versions: Versions,
    streams: Sequence[PartitionKey],
    tombstones: Tombstones,
    lookup: Callable[[Sequence[bytes]], list[bytes | None]],
    are_rows: Callable[[RowIds], Mask],
    generations: Generations = NEVER_TRUNCATED,
) -> Insertion:
    """Computes the tombstone and key map changes for redriven rows, which arrive out of order.

    The rows must come from one source partition and have distinct keys. ``versions`` has the row
    id, version number and log time of each row. The function ``are_rows`` returns True for the row
    id of a document, and False for the row id of a deletion.

    A row is refused if inserting it could alter a later row or deletion with the same key in the
    partition. There are two such cases. In the first case, the key's next row or deletion has an
    earlier log time than the redriven row. In the second case, a later deletion would have
    inherited the version number of the redriven row.

    Raises AlderError(CORRUPT) if the key map is damaged.
    """
    entries = lookup(keys)
    parsed(entries, 0)
    changed: dict[bytes, bytes] = {}
    replaced: set[tuple[int, int]] = set()
    refused: set[int] = set()
    added = [TombstoneBlock.of_rows([])]
    for key, entry, fields in zip(keys, entries, versions.tolist(), strict=True):
        late = Version(*fields)
        history = KeyHistory.of(decode(entry), tombstones)
        is_ranked = late.is_of_table or is_of_files(streams[late.stream])
        if not history.takes(late, is_ranked, are_rows, generations):
            refused.add(late.row_id)
            continue
        before = history.tombstones(tombstones)
        changed[key], after = history.decided(key, streams, generations)
        pairs, remain = _pairs(before), _pairs(after)
        replaced |= pairs - remain
        rows = zip(*(column.tolist() for column in after.columns), strict=True)
        added.append(TombstoneBlock.of_rows([row for row in rows if row[:2] not in pairs]))
    return Insertion(TombstoneBlock.merged(added), changed, frozenset(replaced), frozenset(refused))


def _pairs(block: TombstoneBlock) -> set[tuple[int, int]]:
    return set(zip(block.deleted.tolist(), block.deleted_by.tolist(), strict=True))


class KeyHistory:
    """All rows and deletions (versions) of one key, by source partition and sorted by row id."""

    def __init__(self, streams: dict[int, list[Version]]) -> None:
        self._streams = streams

    @classmethod
    def of(cls, lasts: dict[int, Version], tombstones: Tombstones) -> KeyHistory:
        """Finds all rows and deletions of a key by following tombstones backwards."""
        streams = {}
        for stream, last in lasts.items():
            found = {last.row_id: last}
            waiting = [last]
            while waiting:
                for earlier in deleted_by(waiting.pop(), tombstones):
                    if earlier.row_id not in found:
                        found[earlier.row_id] = earlier
                        waiting.append(earlier)
            streams[stream] = [found[row_id] for row_id in sorted(found)]
        return cls(streams)

    @property
    def row_ids(self) -> list[int]:
        """The ids of all versions."""
        return [one.row_id for mine in self._streams.values() for one in mine]

    def without(self, row_ids: Container[int]) -> KeyHistory:
        """The history that the key would have without these versions."""
        kept = (
            (n, [one for one in mine if one.row_id not in row_ids])
            for n, mine in self._streams.items()
        )
        return KeyHistory({stream: mine for stream, mine in kept if mine})

    def takes(
        self,
        late: Version,
        is_ranked: bool,
        are_rows: Callable[[RowIds], Mask],
        generations: Generations,
    ) -> bool:
        """Inserts a redriven row or deletion into the key's history, in log order.

        Returns False, and inserts nothing, if the insertion could change the time or the version
        number of a later entry in the history. ``is_ranked``: it has a file's rank, not a log time.
        """
        mine = self._streams.setdefault(late.stream, [])
        place = bisect([version.row_id for version in mine], late.row_id)
        before, after = mine[:place], mine[place:]
        if not is_ranked:
            late = late._replace(time_us=max(one.unmarked_us for one in (late, *before)))
            timed = (one for one in after if not one.is_of_table)
            if late.time_us > next(timed, late).unmarked_us:
                return False
        generation = generations.of_row(late.row_id)
        numbers = (one.number for one in before if generations.of_row(one.row_id) == generation)
        top = max(numbers, default=UNNUMBERED)
        is_row = are_rows(np.asarray([one.row_id for one in after], dtype=np.int64))
        for one, row in zip(after, is_row.tolist(), strict=True):
            # This deletion may have arrived without a number, and would then have taken the late
            # row's number.
            if not row and one.number == top and late.number > top:
                return False
            top = max(top, one.number)
        mine.insert(place, late)
        return True

    def tombstones(self, tombstones: Tombstones) -> TombstoneBlock:
        """Selects the existing tombstones that delete an entry of this key's history."""
        row_ids = np.sort(self.row_ids)
        blocks = [
            block.chosen(is_member(block.deleted, row_ids) & block.by_key)
            for block in tombstones.deleting(row_ids)
        ]
        return TombstoneBlock.merged(blocks)

    def decided(
        self, key: bytes, streams: Sequence[PartitionKey], generations: Generations
    ) -> tuple[bytes, TombstoneBlock]:
        """Recomputes the key's tombstones and its key map entry from the key's history.

        The rows and deletions in the history are replayed as pushes, one source partition after the
        other.
        """
        entry: bytes | None = None
        tombstones = Tombstones()
        blocks = [TombstoneBlock.of_rows([])]
        for mine in self._streams.values():
            keys = pa.array([key.decode()] * len(mine))
            versions = np.asarray(mine, dtype=np.int64)
            found = resolve(
                keys, versions, streams, tombstones, partial(_single, entry), generations
            )
            entry = found.keys[key]
            tombstones = tombstones.added(found.tombstones)
            blocks.append(found.tombstones)
        return entry or b"", TombstoneBlock.merged(blocks)


def _single(entry: bytes | None, _: Sequence[bytes]) -> list[bytes | None]:
    return [entry]
