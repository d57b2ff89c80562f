"""Counts distinct values across leaves exactly, fetching each sealed segment's values only once.

An exact count needs all values in one place, because a smaller summary can only estimate how many
values two leaves share (E. Kushilevitz, N. Nisan, "Communication Complexity", 1997, chapter 1). But
sealed segments do not change. So the aggregator caches their values as hashes
(:mod:`aggregator.gather.distinct_numbers`), along with the union over all leaves. The cache key is
an identifier that the leaf derives from its sealed segments and their live rows. While that
identifier is unchanged, the leaf sends only the values of its live tail. Values that can't be
hashed are compared directly.
"""

import asyncio
import re
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Final

import pyarrow as pa

from aggregator.gather.answers import Gathered
from aggregator.gather.distinct_numbers import (
    NOTHING,
    HashedValues,
    NotHashableError,
    count_new,
    hashed,
    union_of,
)
from alder.v1 import leaf_pb2
from alder_common.engine.spill_files import is_in_file
from alder_common.lru import LruCache

Call = Callable[[leaf_pb2.WantedGroups], Awaitable[Gathered]]
"""A function that fetches the specified values from all leaves."""
Key = tuple[int, bytes]
_RANGES_MAX: Final = 4
"""The values of so many ranges are kept for one key, such as a day, a week and a month."""
_ORDERS: Final = re.compile(r" ([<>]=?|BETWEEN) ")


@dataclass(frozen=True, slots=True)
class SealedValues:
    """The cached distinct values in the sealed segments of all leaves.

    ``sets`` has one set of values per leaf, keyed by the identifier that the leaf derives from its
    sealed segments. ``union`` is the union of these sets.
    """

    sets: Mapping[bytes, HashedValues] = field(default_factory=dict)
    union: HashedValues = NOTHING

    @property
    def size_bytes(self) -> int:
        """Bytes in memory."""
        return self.union.size_bytes + sum(one.size_bytes for one in self.sets.values())


SealedValuesCache = LruCache[Key, Sequence[SealedValues]]
"""A size-limited LRU cache of the distinct values in sealed segments, the latest first."""


def key_of(collection_id: int, fragment: leaf_pb2.Fragment) -> Key:
    """The cache key of a fragment. It leaves out the bounds of ranges, which move with time.

    Fragments may share a key, because the leaves decide whether they have sent their values before.
    """
    shared = leaf_pb2.Fragment(columns=fragment.columns, aggregation=fragment.aggregation)
    for condition in shared.aggregation.conditions:
        if _ORDERS.search(condition.value.sql):
            condition.value.ClearField("sql")
            condition.ClearField("terms")
    return collection_id, shared.SerializeToString(deterministic=True)


async def count_distinct(
    call: Call,
    column: str,
    key: Key,
    values: SealedValuesCache,
    keeps: bool,
    count_in_file: Callable[[pa.Table], Awaitable[int]],
) -> Gathered:
    """Returns one row with the number of distinct non-NULL values of a column across all leaves.

    If ``keeps`` is true, the values of sealed segments are cached, so that leaves need not send
    them again. ``count_in_file`` counts values that did not fit into memory. Raises AlderError.
    """
    kept = (values.get(key) if keeps else None) or ()
    sets = {name: one for entry in kept for name, one in entry.sets.items()}
    answers = await call(leaf_pb2.WantedGroups(apart=keeps, known=sorted(sets)))
    known = [leaf.sealed_name for leaf in answers.leaves if leaf.sealed_known]
    before = next((one for one in kept if not one.sets.keys().isdisjoint(known)), SealedValues())
    try:
        if is_in_file(answers.rows):
            raise NotHashableError  # Their hashes would not fit either.
        parts = _parts(answers, column)
        found = await asyncio.gather(*(asyncio.to_thread(_hashed, part.values) for part in parts))
        number, after = await asyncio.to_thread(
            _together,
            {part.name: one for part, one in zip(parts, found, strict=True) if part.name}
            | {name: sets[name] for name in known},
            [one for part, one in zip(parts, found, strict=True) if not part.name],
            before,
        )
    except NotHashableError:
        whole = answers
        if known:
            whole = await call(leaf_pb2.WantedGroups())
        if is_in_file(whole.rows):
            number = await count_in_file(whole.rows)
        else:
            number = await asyncio.to_thread(_compared, whole, column)
        after = SealedValues()
    if keeps:
        others = [one for one in values.peek(key) or () if one is not before]
        latest = [one for one in (after, *others) if one.sets][:_RANGES_MAX]
        while latest and sum(one.size_bytes for one in latest) > values.size_max:
            latest.pop()
        if latest:
            values.put(key, latest, sum(one.size_bytes for one in latest))
        else:
            values.remove(key)
    notes = f"values of sealed segments are known, of {len(known)} of {len(answers.leaves)} leaves"
    return replace(
        answers,
        finished=pa.table({column: pa.array([number], pa.int64())}),
        notes=(notes,) if known else (),
    )


@dataclass(frozen=True, slots=True)
class _Part:
    """Distinct values that a leaf sent, either from its sealed segments or from its live tail.

    ``name`` is the leaf's identifier for the sealed segments; it is empty for the live tail.
    """

    name: bytes
    values: pa.ChunkedArray


def _parts(answers: Gathered, column: str) -> list[_Part]:
    parts = []
    begin = 0
    for leaf in answers.leaves:
        values = answers.rows.column(column).slice(begin, leaf.rows)
        begin += leaf.rows
        if leaf.sealed_rows:
            parts.append(_Part(leaf.sealed_name, values.slice(0, leaf.sealed_rows)))
        parts.append(_Part(b"", values.slice(leaf.sealed_rows)))
    return parts


def _hashed(values: pa.ChunkedArray) -> HashedValues:
    return hashed(values.combine_chunks())


def _together(
    sealed: Mapping[bytes, HashedValues], others: Sequence[HashedValues], before: SealedValues
) -> tuple[int, SealedValues]:
    """Counts the distinct values in all given sets. Raises NotHashableError.

    Returns the count, and the values of sealed segments that should be cached for the next query.
    """
    after = before
    if sealed.keys() != before.sets.keys():
        after = SealedValues(sealed, union_of(list(sealed.values())))
    return len(after.union) + count_new(after.union, union_of(others)), after


def _compared(answers: Gathered, column: str) -> int:
    return len(answers.rows.column(column).unique().drop_null())
