"""Truncations: decides which rows a truncate event of a database deletes, in any arrival order.

Every shard gets the event. With version numbers, it deletes the rows of its source that have a
lower number, in all partitions, even if they arrive later. Without them, it deletes the earlier
rows of its own partition. So does the record of the statement TRUNCATE, which also begins a new
generation (:mod:`leaf.rows.generations`).

A truncation is not a version of any key, so it leaves the key map unchanged and only adds
tombstones. A row gets at most one from each partition: from the first truncation that deletes it,
unless an earlier record of that partition has deleted it. That depends only on the log (invariant
I1).
"""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from alder_common.records.change_events import NEW_GENERATION, TRUNCATE
from leaf.rows.generations import NEVER_TRUNCATED, Generations
from leaf.rows.key_map import NUMBER, ROW_ID, TIME_US, UNNUMBERED, Versions, unmarked
from leaf.rows.pushed_rows import PushedRows, times_of
from leaf.rows.row_ids import PLACE_BITS, RowIds, streams_of
from leaf.rows.tombstones import BY_DELETION, BY_TRUNCATION, Mask, TombstoneBlock, is_member


@dataclass(frozen=True, slots=True)
class Truncation:
    """A truncate event: its position in its partition, its version number and its log time."""

    place: int
    number: int
    time_us: int
    generation: int = 0
    """The number that the statement TRUNCATE proposes; 0 for the event of a database."""


def generations_of(by_stream: Iterable[Sequence[Truncation]]) -> Generations:
    """The generations that the truncations of a shard's partitions begin."""
    return Generations.of(
        [(one.place, one.generation) for one in own if one.generation] for own in by_stream
    )


def until_new_generation(rows: PushedRows | None) -> tuple[PushedRows | None, int | None]:
    """Ends a push behind its first record of TRUNCATE, so that its rows have one generation.

    Returns the rows up to there, and the next offset; None if the push has no such record.
    """
    if rows is None or rows.changes is None:
        return rows, None
    if (first := pc.index(rows.changes, NEW_GENERATION).as_py()) < 0:
        return rows, None
    return rows.taken(np.arange(first + 1)), int(rows.offsets[first]) + 1


def split_truncations(rows: PushedRows | None) -> tuple[PushedRows | None, tuple[Truncation, ...]]:
    """Separates the truncations of a push from its other rows, which are None if there are none."""
    if rows is None or rows.changes is None:
        return rows, ()
    mask = np.asarray(pc.is_in(rows.changes, pa.array([TRUNCATE, NEW_GENERATION])))
    if not mask.any():
        return rows, ()
    is_statement = np.asarray(pc.equal(rows.changes, NEW_GENERATION).fill_null(False))
    numbers = np.where(is_statement, UNNUMBERED, rows.numbers)
    generations = np.where(is_statement, rows.numbers, 0)
    columns = (rows.places, numbers, times_of(rows.table)[1], generations)
    found = tuple(map(Truncation, *(column[mask].tolist() for column in columns), strict=True))
    return None if mask.all() else rows.taken(np.flatnonzero(~mask)), found


def truncated(
    versions: Versions,
    stream: int,
    truncations: Sequence[Truncation],
    tombstones: Sequence[TombstoneBlock],
    unnumbered: RowIds,
    generations: Generations = NEVER_TRUNCATED,
) -> TombstoneBlock:
    """Computes the tombstones that the truncations of one partition add for some rows.

    ``versions`` describes the rows, sorted by row id, and ``tombstones`` has their tombstones so
    far. ``unnumbered`` has the ids of the pushed rows that came without a version number.
    """
    blocks = [TombstoneBlock.of_rows([])]
    row_ids = versions[:, ROW_ID]
    if not len(row_ids):
        return blocks[0]
    dead_since = np.full(len(row_ids), np.iinfo(np.int64).max)
    for block in tombstones:
        mine = (streams_of(block.deleted_by) == stream) & is_member(block.deleted, row_ids)
        mine &= block.times != BY_DELETION  # These may be added before or after this truncation.
        places = np.searchsorted(row_ids, block.deleted[mine])
        np.minimum.at(dead_since, places, block.deleted_by[mine])
    # Such a row has inherited its key's number, which may be from before the truncation.
    by_offset = np.isin(row_ids, unnumbered) & (streams_of(row_ids) == stream)
    for truncation in truncations:
        row_id = stream << PLACE_BITS | truncation.place
        mask = _deletes(truncation, stream, versions) & (dead_since > row_id)
        mask &= ~(by_offset & (row_ids > row_id))
        if generations:
            mask &= generations.of_rows(row_ids) <= generations.of_row(row_id)
        dead_since[mask] = row_id
        by, times = (np.full(mask.sum(), value) for value in (row_id, BY_TRUNCATION))
        blocks.append(TombstoneBlock(row_ids[mask], by, times, versions[mask, NUMBER]))
    return TombstoneBlock.merged(blocks)


def _deletes(truncation: Truncation, stream: int, versions: Versions) -> Mask:
    row_ids, numbers = versions[:, ROW_ID], versions[:, NUMBER]
    is_own = streams_of(row_ids) == stream
    is_earlier: Mask = is_own & (row_ids < (stream << PLACE_BITS | truncation.place))
    if truncation.number == UNNUMBERED:
        return is_earlier
    is_earlier |= ~is_own & (unmarked(versions[:, TIME_US]) < truncation.time_us)
    is_tie = (numbers == truncation.number) | (numbers == UNNUMBERED)
    return np.where(is_tie, is_earlier, numbers < truncation.number)
