"""Lists the segments and chunks of the live tail for the compiled search, the best first."""

from collections.abc import Sequence
from typing import NamedTuple, cast

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray

from leaf.compiled import value_source
from leaf.compiled.page_loops import integers
from leaf.compiled.value_source import KEY_MAX, PART_HIDES, PART_WORDS
from leaf.indexes.sorted_values import keys_of
from leaf.rows.tombstones import Mask
from leaf.segment.descriptions import Parts
from leaf.segment.segment_list import Segments
from leaf.snapshot.memtable import MemtableChunk
from leaf.snapshot.visibility import Visibility


class Order(NamedTuple):
    """A stored column of numbers to sort by, with NULL last. ``is_only``: ties are in any order."""

    column: str
    descending: bool
    is_only: bool


def segments_to_search(
    segments: Segments, wanted: Mask | Sequence[int], hiding: frozenset[int], order: Order | None
) -> Parts:
    """The ``wanted`` segments, those with the best bounds first. ``hiding`` ones hide rows."""
    key = order and order[:2]
    facts, places = segments.derived(("search", key), lambda: _segment_facts(segments, order))
    if hiding:
        facts = facts.copy()
        facts[[*hiding], PART_HIDES] = 1
    is_wanted = np.zeros(len(segments), np.bool_)
    is_wanted[wanted if len(wanted) else []] = True
    places = places[is_wanted[places]]
    cache = segments[0].blocks.cache if segments else None
    return Parts([*map(segments.__getitem__, places.tolist())], facts[places].tobytes(), cache)


def _segment_facts(
    segments: Segments, order: Order | None
) -> tuple[NDArray[np.int64], NDArray[np.intp]]:
    facts = np.zeros((len(segments), PART_WORDS), np.int64)
    facts[:, value_source.PART_NUMBER] = segments.scopes
    facts[:, value_source.PART_ROWS] = segments.rows
    bests = facts[:, value_source.PART_BEST]
    if order:
        bounds = segments.bounds(order.column)
        bests[:] = keys_of(pa.array(bounds.highs if order.descending else bounds.lows))
        bests ^= -order.descending
        bests[~bounds.known] = -KEY_MAX - 1
        bests[bounds.nulls == bounds.sizes] = KEY_MAX
    return facts, bests.argsort(kind="stable")


def parts_to_search(at: Visibility, wanted: Mask, order: Order | None) -> Parts:
    """The live tail of a shard, and its ``wanted`` segments."""
    key, (filled, _, tail, _) = (Parts, order and order[:2]), at.summary
    if wanted is filled and (known := at.derived.get(key)):
        return cast(Parts, known)
    segments, facts, cache = segments_to_search(at.segments, wanted, at.partly_visible, order)
    chunks = [one.part for one in tail if isinstance(one.part, MemtableChunk)]
    words = [
        word
        for chunk, one in zip(chunks, tail, strict=True)
        for word in (chunk.number, id(chunk.described), chunk.rows, not one.is_whole, -KEY_MAX - 1)
    ]
    # The newest rows often have the largest values, which let the search skip segments.
    if order and order.descending:
        made = Parts([*chunks, *segments], integers(words).tobytes() + facts, cache)
    else:
        made = Parts([*segments, *chunks], facts + integers(words).tobytes(), cache)
    if wanted is filled:
        at.derived[key] = made
    return made
