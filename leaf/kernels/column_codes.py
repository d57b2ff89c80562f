"""Caches the values of a column as dictionary codes, numbers or flags, one per row.

A column that is stored as terms and codes is cheap: an expression over it runs once per term and
not once per row, and codes of the segment are mapped to codes of the shared dictionary. Any other
column is read whole, once (:mod:`leaf.scan.row_values`).

The first query that needs only a few rows of a segment's column reads these and caches nothing.
"""

import threading
from collections.abc import Callable, Hashable, Iterator, Sequence
from dataclasses import dataclass, field
from functools import partial
from operator import attrgetter, call
from typing import Final, cast
from weakref import WeakKeyDictionary

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray

from alder_common.arrays.buffers import converted, true_mask, validity
from alder_common.lru import LruCache
from alder_common.telemetry.metrics import Cache
from leaf.compiled import loops
from leaf.kernels.global_dictionaries import Dictionaries, GlobalDictionary
from leaf.kernels.grouping import Codes, Mask
from leaf.kernels.numbering import TERMS_FEW, counts_of, numbered_values, used_terms
from leaf.kernels.states import Values, values_of
from leaf.scan.batches import Batch, Part
from leaf.scan.checks import joined_masks
from leaf.scan.row_filter import RowCondition
from leaf.scan.row_values import Rows, RowValue, ShardPart, ValueReader
from leaf.scan.unsupported import Unsupported
from leaf.segment.page_cache import PageCache, WorkingSetCache
from leaf.segment.reader import Segment
from leaf.snapshot.memtable import MemtableChunk

_FEW_ROWS_SHARE: Final = 4
"""If a query needs at most 1/N of a part's rows, only their values are read."""
_PARTLY_READ_MAX: Final = 4096
"""This many such columns are remembered. The second query on one reads all its rows."""
_GROUPINGS_MAX: Final = 512
NUMBERS: Final = "numbers"
FLAGS: Final = "flags"
PRESENCE: Final = "presence"
_COUNTS: Final = "counts"


@dataclass(frozen=True, slots=True)
class _LocalCodes:
    """Values that are encoded with a dictionary of their own, ``terms``.

    ``numbers`` has the code of each row, from 1, and 0 for NULL. ``whole``: these are all rows of
    the part, so the codes can be cached.
    """

    terms: pa.Array
    numbers: NDArray[np.integer]
    whole: bool = True


class InputCaches:
    """The kernels' inputs that all queries share. Thread-safe."""

    def __init__(self, cache_bytes: int, dictionary_bytes: int) -> None:
        self.segments: Final = WorkingSetCache(cache_bytes, Cache.CODES)
        self.dictionaries: Final = Dictionaries(dictionary_bytes)
        self.partly_read: LruCache[Hashable, bool] = LruCache(_PARTLY_READ_MAX)
        self.are_unique: LruCache[Hashable, bool] = LruCache(_GROUPINGS_MAX)
        """Whether recent groupings suit :mod:`leaf.kernels.unique_keys`."""
        self._lock = threading.Lock()
        self._chunks: WeakKeyDictionary[MemtableChunk, PageCache] = WeakKeyDictionary()

    def of(self, data: Segment | MemtableChunk) -> PageCache:
        """The cache for the inputs of a part.

        Every push replaces chunks of the live tail. So each chunk has a cache of its own, which is
        freed with it and is never larger than it.
        """
        if isinstance(data, Segment):
            return self.segments
        with self._lock:
            if data not in self._chunks:
                self._chunks[data] = PageCache(data.table.get_total_buffer_size())
            return self._chunks[data]


@dataclass(frozen=True, slots=True)
class ColumnCodes:
    """Reads the inputs of one query through the caches. Thread-safe.

    ``computed`` caches the results of conditions and expressions. It is ``caches``, unless the
    query must not share these results with other queries.

    Methods raise Unsupported, and AlderError: CORRUPT, DEADLINE.
    """

    caches: InputCaches
    reader: ValueReader
    computed: InputCaches
    _partly_read: set[Hashable] = field(default_factory=set)

    def batch(self, part: ShardPart) -> Batch:
        """All rows of a part, for the row filter."""
        return Batch(Part(part.data, part.streams, self.computed.segments), range(part.data.rows))

    def has(self, part: ShardPart, value: RowValue, form: Hashable) -> bool:
        """True if a value is cached as NUMBERS, FLAGS, PRESENCE, or for a dictionary's scope."""
        return self._key(part, value, form) in self._cache(part, value)

    def has_counts(self, part: ShardPart, value: RowValue, dictionary: GlobalDictionary) -> bool:
        """True if :meth:`counts` need not read any row."""
        return self.has(part, value, (_COUNTS, dictionary.scope)) or _has_few_terms(part, value)

    def codes(
        self,
        wanted: Sequence[tuple[ShardPart, Rows | None]],
        value: RowValue,
        dictionary: GlobalDictionary,
    ) -> list[Codes]:
        """For each part, the codes of some rows (None: all).

        The values of all parts that are not cached are looked up in the dictionary together.
        """
        if len(wanted) == 1 and wanted[0][0].temporary:
            ((part, rows),) = wanted
            size = dictionary.size
            made = dictionary.codes_of_rows(self.reader.column(part, value, rows))
            if dictionary.size > size:
                self.caches.dictionaries.trim()
            return [made]
        entries, loads = [], list[Callable[[], _LocalCodes]]()
        for part, rows in wanted:
            cache, key = self._cache(part, value), self._key(part, value, dictionary.scope)
            entries.append((cache, key, found := cache.get(key)))
            if found is None:
                loads.append(partial(self._local_codes, part, rows, value, dictionary.scope))
        missing = self.reader.map(call, loads, sum(one.data.rows for one, _ in wanted))
        if any(local.terms.type != dictionary.kind for local in missing):
            raise Unsupported
        encoded, result = _global_codes(missing, dictionary), []
        for (part, rows), (cache, key, found) in zip(wanted, entries, strict=True):
            is_whole = True
            if not isinstance(found, np.ndarray):
                local, found = next(encoded)
                if is_whole := local.whole:
                    cache.put(key, found, found.nbytes, replace=False, owner=part.data)
            result.append(found.take(rows) if is_whole and rows is not None else found)
        self.caches.dictionaries.trim()
        return result

    def numbers(self, part: ShardPart, value: RowValue, rows: Rows | None = None) -> Values:
        """The value of each of some rows (None: all) as a number."""
        if part.temporary or self.reads_partly(part, value, NUMBERS, rows):
            return values_of(self.reader.column(part, value, rows))
        found = self._cached(
            part, value, NUMBERS, lambda: values_of(self._compact(part, value)).narrowed()
        )
        return found if rows is None else found.taken(rows)

    def flags(self, part: ShardPart, condition: RowCondition) -> Mask:
        """True for the rows that meet a condition."""
        return self._cached(part, condition.value, FLAGS, partial(self.tested, part, condition))

    def tested(self, part: ShardPart, condition: RowCondition, rows: Rows | None = None) -> Mask:
        """True for those of at least one row (None: all) that meet a condition. Not cached."""
        reader, value, own = self.reader, condition.value, Part(part.data, part.streams)

        def test(some: Rows | range) -> Mask | None:
            reader.cancellation.check()
            return condition.mask(Batch(own, some), reader)

        if condition.checks:
            batch = Batch(own, range(part.data.rows) if rows is None else rows)
            names = reader.projection(value.bindings).needs.stored
            if (found := joined_masks(reader.map_shared(test, batch.split(names)))) is not None:
                return found
        return _true(reader.column(part, value, rows))

    def reads_partly(
        self, part: ShardPart, value: RowValue, form: Hashable, rows: Rows | None
    ) -> bool:
        """True if some rows are few, and no earlier query has needed a value of their part."""
        total = part.data.rows
        if rows is None or total <= TERMS_FEW or len(rows) * _FEW_ROWS_SHARE > total:
            return False
        key = self._key(part, value, form)
        if self.reader.builds or key in self._cache(part, value):
            return False
        earlier = (self.computed if value.sql else self.caches).partly_read
        if not earlier.get(key):
            self._partly_read.add(key)
            earlier.put(key, True)
        return key in self._partly_read

    def presence(self, part: ShardPart, value: RowValue) -> Mask | None:
        """True for the rows whose value is not NULL; None if that holds for all."""

        def load() -> Mask:
            column = self._compact(part, value)
            return validity(column) if column.null_count else np.empty(0, bool)

        valid = self._cached(part, value, PRESENCE, load)
        return valid if len(valid) else None

    def counts(self, part: ShardPart, value: RowValue, dictionary: GlobalDictionary) -> Rows:
        """The number of rows with each code. A term index with few terms has these counts."""

        def load() -> Rows:
            if _has_few_terms(part, value):
                terms, rows = cast(Segment, part.data).term_counts(str(value.stored))
                if terms.type == dictionary.kind:
                    codes = dictionary.codes_of(terms)
                    self.caches.dictionaries.trim()
                    counts = np.zeros(int(codes.max(initial=0)) + 1, dtype=np.intp)
                    counts[codes], counts[0] = rows, part.data.rows - int(rows.sum())
                    return counts
            return counts_of(self.codes([(part, None)], value, dictionary)[0])

        return self._cached(part, value, (_COUNTS, dictionary.scope), load)

    def _cached[T](
        self, part: ShardPart, value: RowValue, form: Hashable, load: Callable[[], T]
    ) -> T:
        key = self._key(part, value, form)
        size: Callable[[T], int] = attrgetter("nbytes")
        return self._cache(part, value).get_or_load(key, load, size, part.data)

    def _cache(self, part: ShardPart, value: RowValue) -> PageCache:
        return (self.computed if value.sql else self.caches).of(part.data)

    def _key(self, part: ShardPart, value: RowValue, form: Hashable) -> Hashable:
        scope = part.data.scope if isinstance(part.data, Segment) else None
        return scope, value.key, form, self.reader.keyed

    def _compact(self, part: ShardPart, value: RowValue) -> pa.Array:
        """The values of all rows. Stored integers keep their narrow type, so none is copied."""
        segment, name = part.data, "" if value.sql else value.stored or ""
        if isinstance(segment, Segment) and name.startswith("int:") and segment.has(name):
            return segment.whole(name)
        return self.reader.column(part, value)

    def _numbered(self, part: ShardPart, value: RowValue) -> tuple[pa.Array, Codes]:
        terms, numbers = numbered_values(self._compact(part, value))
        is_narrowed = not value.sql and (value.stored or "").startswith("int:")
        return converted(terms, pa.int64()) if is_narrowed else terms, numbers

    def _local_codes(
        self, part: ShardPart, rows: Rows | None, value: RowValue, scope: int
    ) -> _LocalCodes:
        """Encodes all rows of a part, or only ``rows`` if that is cheaper."""
        coded = self.reader.stored_codes(part, value)
        if coded is not None and value.sql:
            results, of_term = numbered_values(self.reader.of_terms(value, coded[0]))
            return _LocalCodes(results, loops.take(of_term, coded[1]))
        is_cheap = coded is not None and len(coded[0]) <= TERMS_FEW
        if is_cheap or not self.reads_partly(part, value, scope, rows):
            return _LocalCodes(*coded or self._numbered(part, value))
        if coded is None:
            return _LocalCodes(*numbered_values(self.reader.column(part, value, rows)), False)
        return _LocalCodes(*used_terms(coded[0], coded[1][rows]), False)


def _has_few_terms(shard_part: ShardPart, value: RowValue) -> bool:
    """True if the value is a column of a segment with a term index of few strings or integers."""
    stored, segment = value.stored or "", shard_part.data
    if value.sql or not stored.startswith(("string:", "int:")) or not isinstance(segment, Segment):
        return False
    indexed = segment.has(stored) and segment.has_repeated_values(stored)
    return indexed and segment.terms_count(stored) <= TERMS_FEW


def _global_codes(
    parts: Sequence[_LocalCodes], dictionary: GlobalDictionary
) -> Iterator[tuple[_LocalCodes, Codes]]:
    """The codes of each part's rows. Several parts are made distinct first, which is cheaper."""
    if len(parts) == 1:
        together = dictionary.codes_of(parts[0].terms)
    elif parts:
        if sum(part.terms.nbytes for part in parts) >= 1 << 31:
            raise Unsupported("the keys are too large for one dictionary")
        unique = loops.dictionary_encode(pa.concat_arrays([part.terms for part in parts]))
        together = loops.take(dictionary.codes_of(unique.dictionary), np.asarray(unique.indices))
    begin = 0
    for part in parts:
        own = together[begin : begin + len(part.terms)]
        begin += len(part.terms)
        known = np.concatenate([np.zeros(1, dtype=np.int32), own])
        highest = int(known.max())
        kind: type[np.integer] = np.int32
        if highest < 1 << 16:
            kind = np.uint8 if highest < 1 << 8 else np.uint16
        if (known == np.arange(len(known))).all():
            yield part, part.numbers.astype(kind, copy=False)
        else:
            yield part, loops.take(known.astype(kind, copy=False), part.numbers)


def _true(column: pa.Array) -> NDArray[np.bool_]:
    if not pa.types.is_boolean(column.type):
        raise Unsupported
    return true_mask(column)
