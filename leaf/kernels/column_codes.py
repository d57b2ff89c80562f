"""Caches the values of a column as dictionary codes, numbers or flags, one per row.

A column that is stored as terms and codes is cheap: an expression over it runs once per term and
not once per row, and codes of the segment are mapped to codes of the shared dictionary. Any other
column is read whole, once (:mod:`leaf.scan.row_values`).
"""

import threading
from collections.abc import Callable, Hashable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from operator import call
from typing import Final, cast
from weakref import WeakKeyDictionary

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray

from alder.runtime.lru import CacheUsage, LruCache
from leaf.compiled import loops
from leaf.engine.duckdb_pool import Engine
from leaf.format.buffers import true_mask, validity
from leaf.kernels.global_dictionaries import Dictionaries, GlobalDictionary
from leaf.kernels.grouping import Codes
from leaf.kernels.numbering import TERMS_FEW, counts_of, numbered_values, used_terms
from leaf.kernels.states import Values, values_of
from leaf.scan.batches import Batch, Part
from leaf.scan.row_values import ReadContext, RowValue, ShardPart, ValueReader
from leaf.scan.unsupported import Unsupported
from leaf.segment.page_cache import PageCache
from leaf.segment.reader import Segment
from leaf.snapshot.memtable import MemtableChunk

_SHARE_OF_ROWS: Final = 4
"""Up to one row in so many of a part are few: then only their values are numbered."""
_ASKED_MAX: Final = 4096
"""Columns of parts that are remembered as asked for once; the next time all rows are numbered."""
NUMBERS: Final = "numbers"
FLAGS: Final = "flags"
PRESENCE: Final = "presence"
Rows = NDArray[np.intp]


@dataclass(frozen=True, slots=True)
class _LocalCodes:
    """The values of a part of a shard, numbered among themselves.

    ``terms`` are the distinct values. ``numbers`` has the number of each row's value, from 1 on,
    and 0 for NULL. ``whole``: these are all rows, so the codes can be cached under ``key``.
    """

    key: Hashable
    terms: pa.Array
    numbers: NDArray[np.integer]
    whole: bool


class ColumnCodes:
    """Codes and numbers of rows. Thread-safe; calls may block on the store and the engine."""

    def __init__(self, engine: Engine, cache_bytes: int, dictionary_bytes: int) -> None:
        self.values: Final = ValueReader(engine)
        self._cache = PageCache(cache_bytes)
        self._dictionaries = Dictionaries(dictionary_bytes)
        self._asked_once: LruCache[Hashable, bool] = LruCache(_ASKED_MAX)
        self._lock = threading.Lock()
        self._of_chunks: WeakKeyDictionary[MemtableChunk, PageCache] = WeakKeyDictionary()

    def usage(self) -> Mapping[str, CacheUsage]:
        """Usage of the caches, by name."""
        return {"codes": self._cache.usage(), "dictionaries": self._dictionaries.usage()}

    def dictionary(self, value: RowValue, kind: pa.DataType) -> GlobalDictionary:
        """The dictionary of a value whose Arrow type is known. Raises Unsupported."""
        return self._dictionaries.get(value.key, kind)

    def batch(self, shard_part: ShardPart) -> Batch:
        """All rows of a part, for the row filter."""
        data = shard_part.data
        return Batch(Part(data, shard_part.streams, self._cache), range(data.rows))

    def has(
        self, shard_part: ShardPart, value: RowValue, form: int | str, context: ReadContext
    ) -> bool:
        """True if a value of all rows is cached.

        ``form`` is NUMBERS, FLAGS, PRESENCE, or the scope of the dictionary for its codes.
        """
        cache, scope = self._cache_of(shard_part)
        return (*scope, value.key, form, context.keyed) in cache

    def has_counts(
        self,
        shard_part: ShardPart,
        value: RowValue,
        dictionary: GlobalDictionary,
        context: ReadContext,
    ) -> bool:
        """True if :meth:`counts` need not read any row."""
        cache, scope = self._cache_of(shard_part)
        key = (*scope, value.key, dictionary.scope, "counts", context.keyed)
        return key in cache or _has_few_terms(shard_part, value)

    def codes(
        self,
        wanted: Sequence[tuple[ShardPart, Rows | None]],
        value: RowValue,
        dictionary: GlobalDictionary,
        context: ReadContext,
    ) -> list[Codes]:
        """For each part of a shard the codes of some rows (None: all).

        What is not cached is looked up in the dictionary together. When few rows of a part are
        asked for, and for the first time, only their values are.

        Raises Unsupported, CORRUPT, DEADLINE.
        """
        if len(wanted) == 1 and wanted[0][0].temporary:
            ((shard_part, rows),) = wanted
            column = self.values.column(shard_part, value, context, rows)
            made = dictionary.codes_of_rows(column)
            self._dictionaries.trim()
            return [made]
        codes: list[Codes | None] = []
        loads: list[Callable[[], _LocalCodes]] = []
        for shard_part, rows in wanted:
            cache, scope = self._cache_of(shard_part)
            key = (*scope, value.key, dictionary.scope, context.keyed)
            found = cache.get(key)
            codes.append(found if isinstance(found, np.ndarray) else None)
            if codes[-1] is None:
                loads.append(partial(self._local_codes, key, shard_part, rows, value, context))
        missing = context.map(call, loads, sum(one.data.rows for one, _ in wanted))
        if any(part.terms.type != dictionary.kind for part in missing):
            raise Unsupported
        numbered = iter(list(_numbered(missing, dictionary)))
        self._dictionaries.trim()
        result = []
        for (shard_part, rows), found in zip(wanted, codes, strict=True):
            if found is None:
                part, found = next(numbered)
                if not part.whole:
                    result.append(found)
                    continue
                cache, _ = self._cache_of(shard_part)
                cache.put(part.key, found, found.nbytes, replace=False, owner=shard_part.data)
            result.append(found if rows is None else found.take(rows))
        return result

    def all_codes(
        self,
        shard_part: ShardPart,
        value: RowValue,
        dictionary: GlobalDictionary,
        context: ReadContext,
    ) -> Codes:
        """The code of each row. Raises Unsupported, CORRUPT, DEADLINE."""
        (codes,) = self.codes([(shard_part, None)], value, dictionary, context)
        return codes

    def numbers(self, shard_part: ShardPart, value: RowValue, context: ReadContext) -> Values:
        """The number of each row. Raises Unsupported, CORRUPT, DEADLINE."""
        if shard_part.temporary:
            return values_of(self.values.column(shard_part, value, context))
        cache, scope = self._cache_of(shard_part)
        key = (*scope, value.key, NUMBERS, context.keyed)
        return cache.get_or_load(
            key,
            lambda: values_of(self._compact(shard_part, value, context)).narrowed(),
            lambda values: values.size_bytes,
            shard_part.data,
        )

    def flags(
        self, shard_part: ShardPart, value: RowValue, context: ReadContext
    ) -> NDArray[np.bool_]:
        """For each row whether the value, a condition, is true.

        Raises Unsupported, CORRUPT, DEADLINE.
        """
        cache, scope = self._cache_of(shard_part)
        key = (*scope, value.key, FLAGS, context.keyed)

        def load() -> NDArray[np.bool_]:
            return _true(self.values.column(shard_part, value, context))

        return cache.get_or_load(key, load, lambda flags: flags.nbytes, shard_part.data)

    def presence(
        self, shard_part: ShardPart, value: RowValue, context: ReadContext
    ) -> NDArray[np.bool_] | None:
        """True for the rows that have a value; None for all."""
        cache, scope = self._cache_of(shard_part)
        key = (*scope, value.key, PRESENCE, context.keyed)

        def load() -> tuple[NDArray[np.bool_] | None]:
            column = self._compact(shard_part, value, context)
            return (validity(column) if column.null_count else None,)

        (valid,) = cache.get_or_load(
            key, load, lambda found: 0 if found[0] is None else found[0].nbytes, shard_part.data
        )
        return valid

    def counts(
        self,
        shard_part: ShardPart,
        value: RowValue,
        dictionary: GlobalDictionary,
        context: ReadContext,
    ) -> NDArray[np.intp]:
        """How many rows have each code; codes past the end have none.

        An index on a column of few terms knows these counts, so that no row is read.
        """
        cache, scope = self._cache_of(shard_part)
        key = (*scope, value.key, dictionary.scope, "counts", context.keyed)

        def load() -> NDArray[np.intp]:
            result = self._counts_of_terms(shard_part, value, dictionary)
            if result is None:
                return counts_of(self.all_codes(shard_part, value, dictionary, context))
            return result

        return cache.get_or_load(key, load, lambda counts: counts.nbytes, shard_part.data)

    def _compact(self, shard_part: ShardPart, value: RowValue, context: ReadContext) -> pa.Array:
        """The values of all rows. Stored integers keep their narrow type, so none is copied."""
        segment, name = shard_part.data, "" if value.sql else value.stored or ""
        if isinstance(segment, Segment) and name.startswith("int:") and segment.has(name):
            return segment.whole(name)
        return self.values.column(shard_part, value, context)

    def _counts_of_terms(
        self, shard_part: ShardPart, value: RowValue, dictionary: GlobalDictionary
    ) -> NDArray[np.intp] | None:
        if not _has_few_terms(shard_part, value):
            return None
        segment = cast(Segment, shard_part.data)
        terms, rows = segment.term_counts(str(value.stored))
        if terms.type != dictionary.kind:
            return None
        codes = dictionary.codes_of(terms)
        self._dictionaries.trim()
        counts = np.zeros(int(codes.max(initial=0)) + 1, dtype=np.intp)
        counts[codes] = rows
        counts[0] = segment.rows - int(rows.sum())
        return counts

    def _local_codes(
        self,
        key: Hashable,
        shard_part: ShardPart,
        rows: Rows | None,
        value: RowValue,
        context: ReadContext,
    ) -> _LocalCodes:
        """The numbered values of all rows of a part, or only of ``rows`` if that is cheaper."""
        few = (
            rows is not None
            and not context.builds
            and len(rows) * _SHARE_OF_ROWS <= shard_part.data.rows
        )
        if (
            rows is None
            or not few
            or shard_part.data.rows <= TERMS_FEW
            or self._asked_once.get(key)
        ):
            return _LocalCodes(key, *self._encode(shard_part, value, context), whole=True)
        coded = self.values.stored_codes(shard_part, value)
        if coded is None:
            column = self.values.column(shard_part, value, context, rows)
            self._asked_once.put(key, True)
            return _LocalCodes(key, *numbered_values(column), whole=False)
        if value.sql or len(coded[0]) <= TERMS_FEW:
            return _LocalCodes(key, *self._evaluate_terms(*coded, value, context), whole=True)
        self._asked_once.put(key, True)
        terms, numbers = coded
        return _LocalCodes(key, *used_terms(terms, numbers[rows]), whole=False)

    def _cache_of(self, shard_part: ShardPart) -> tuple[PageCache, tuple[str, int]]:
        """The cache for what is computed of a part, and the beginning of its keys there.

        Chunks of live tails come and go with every push. So each has a cache of its own, which goes
        with it and is never larger than the chunk.
        """
        if isinstance(shard_part.data, Segment):
            return self._cache, ("segment", shard_part.data.scope)
        with self._lock:
            cache = self._of_chunks.get(shard_part.data)
            if cache is None:
                size_bytes = shard_part.data.table.get_total_buffer_size()
                cache = self._of_chunks[shard_part.data] = PageCache(size_bytes)
        return cache, ("tail", 0)

    def _encode(
        self, shard_part: ShardPart, value: RowValue, context: ReadContext
    ) -> tuple[pa.Array, NDArray[np.integer]]:
        """The distinct values, and the number of each row's value, from 1 on, and 0 for NULL."""
        coded = self.values.stored_codes(shard_part, value)
        if coded is None:
            return numbered_values(self.values.column(shard_part, value, context))
        return self._evaluate_terms(*coded, value, context)

    def _evaluate_terms(
        self, terms: pa.Array, numbers: NDArray[np.integer], value: RowValue, context: ReadContext
    ) -> tuple[pa.Array, NDArray[np.integer]]:
        if not value.sql:
            return terms, numbers
        results, of_term = numbered_values(self.values.of_terms(value, terms, context))
        return results, loops.take(of_term, numbers)


def _has_few_terms(shard_part: ShardPart, value: RowValue) -> bool:
    """True if the value is a column of a segment with a term index of few strings or integers."""
    stored, segment = value.stored or "", shard_part.data
    if value.sql or not stored.startswith(("string:", "int:")) or not isinstance(segment, Segment):
        return False
    indexed = segment.has(stored) and segment.has_repeated_values(stored)
    return indexed and segment.terms_count(stored) <= TERMS_FEW


def _numbered(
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
