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
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace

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
"""A cache key: the collection id and the serialized fragment."""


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


SealedValuesCache = LruCache[Key, SealedValues]
"""A size-limited LRU cache of the distinct values in sealed segments, by fragment."""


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
    before = (values.get(key) if keeps else None) or SealedValues()
    answers = await call(leaf_pb2.WantedGroups(apart=keeps, known=sorted(before.sets)))
    known = [leaf.sealed_name for leaf in answers.leaves if leaf.sealed_known]
    try:
        if is_in_file(answers.rows):
            raise NotHashableError  # Their hashes would not fit either.
        parts = _parts(answers, column)
        found = await asyncio.gather(*(asyncio.to_thread(_hashed, part.values) for part in parts))
        number, after = await asyncio.to_thread(
            _together,
            {part.name: one for part, one in zip(parts, found, strict=True) if part.name}
            | {name: before.sets[name] for name in known},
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
    if keeps and after.sets:
        values.put(key, after, after.size_bytes)
    elif keeps:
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
