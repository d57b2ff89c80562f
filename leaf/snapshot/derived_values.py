"""Computes derived columns (:mod:`alder_common.fragments.derived_columns`) for rows of a part.

Ordinary columns are read one by one, and the sparse columns of each type together.
"""

from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from functools import partial
from typing import Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from alder.catalog import paths
from alder.catalog.field_types import arrow_type, column_name, split_column_name
from alder_common.arrays.buffers import single_array, true_mask, validity
from alder_common.arrays.json_tokens import offsets_of
from alder_common.fragments.derived_columns import Derivation, DerivedColumn
from alder_common.records.sparse_columns import packed_tag
from alder_common.sql import long_fractions
from leaf.format.segment_meta import sparse_names
from leaf.indexes import words
from leaf.indexes.text import evaluated
from leaf.segment.reader import Segment
from leaf.snapshot.memtable import MemtableChunk
from leaf.snapshot.phrase_rows import Mask, PhraseRows, Rows, picked

Part = Segment | MemtableChunk
WITH_STRINGS: Final = frozenset({"string", "list<string>", "json"})
_OBJECT_OF_NULLS: Final = r'\{(\s*"([^"\\]|\\.)*"\s*:\s*null\s*,?)+\}'
_DOCUMENTS_AT_ONCE: Final = 1 << 13


@dataclass(frozen=True, slots=True)
class SparseValues:
    """The entries of one type in a part, of which the derived column covers those in ``covered``.

    ``rows`` has the row of each entry, and ``read`` reads the values of ascending entries.
    """

    tag: str
    covered: Mask
    rows: Rows
    read: Callable[[Rows], pa.Array]

    def within(self, rows: Rows | range, among: Mask | bool = True) -> tuple[Rows, Rows]:
        """The covered entries in some ascending rows, and the index of each one's row in these."""
        chosen = self.covered & among & (self.rows >= rows[0]) & (self.rows <= rows[-1])
        entries = np.flatnonzero(chosen)
        if isinstance(rows, range):
            return entries, self.rows[entries] - rows.start
        places = np.full(rows[-1] - rows[0] + 1, -1)
        places[rows - rows[0]] = np.arange(len(rows))
        places = places[self.rows[entries] - rows[0]]
        return entries[places >= 0], places[places >= 0]


def derived_values(part: Part, column: DerivedColumn, rows: Rows | range) -> pa.Array:
    """The values of a derived column in at least one ascending row. Raises CORRUPT."""
    if column.kind is Derivation.VALUES:
        return _listed(part, column, rows)
    if column.kind is Derivation.OBJECTS:
        return _objects(part, column.roots[0], rows)
    found = (with_words if column.kind is Derivation.WORDS else _present)(part, column, rows)
    return pa.array(found, mask=~found)


def ordinary_columns(part: Part, column: DerivedColumn) -> list[str]:
    """The ordinary columns of a part that a derived column is made from."""
    names = part.ordinary if isinstance(part, Segment) else part.table.column_names
    split = zip(names, map(split_column_name, names), strict=True)
    return [name for name, (tag, path) in split if path and _reads(column, tag, path)]


def sparse_values(part: Part, column: DerivedColumn) -> Iterator[SparseValues]:
    """The sparse columns of a part that a derived column is made from, by type."""

    def covered(ranges: Mapping[str, range]) -> Mask:
        flags = np.fromiter(map(column.covers, ranges), np.bool_, len(ranges))
        return flags.repeat(list(map(len, ranges.values())))

    if isinstance(part, MemtableChunk):
        for tag in filter(None, map(packed_tag, part.table.column_names)):
            if _reads(column, tag) and (own := part.columns.entries(tag)):
                yield SparseValues(tag, covered(own.ranges), own.rows, own.values.take)
    elif (sparse := part.sparse) is not None:
        for tag, ranges in sparse.ranges.items():
            if _reads(column, tag) and (flags := covered(ranges)).any():
                read = partial(sparse.stored_values, tag)
                yield SparseValues(tag, flags, sparse.all_rows(tag), read)


def with_words(part: Part, column: DerivedColumn, rows: Rows | range) -> Mask:
    """True for those of at least one ascending row that have the phrase of a derived column."""
    found, phrase = np.zeros(len(rows), np.bool_), column.argument
    for name in ordinary_columns(part, column):
        is_json = name.startswith("json:")
        if isinstance(part, MemtableChunk):
            found |= (words.json_holds if is_json else words.holds)(_read(part, name, rows), phrase)
        elif not (search := PhraseRows(part, name, phrase)).is_absent:
            own = search.mask(rows)
            if is_json and own.any():
                own[own] = words.json_holds(_read(part, name, picked(rows, own)), phrase)
            found |= own
    for sparse in sparse_values(part, column):
        holds = words.json_holds if sparse.tag == "json" else words.holds
        if isinstance(part, MemtableChunk):
            entries, places = sparse.within(rows)
        elif (search := PhraseRows(part, sparse_names(sparse.tag)[0], phrase)).is_absent:
            continue
        else:
            entries, places = sparse.within(rows, search.mask(range(len(sparse.rows))))
        if len(entries) and (sparse.tag == "json" or isinstance(part, MemtableChunk)):
            places = places[holds(sparse.read(entries), phrase)]
        found[places] = True
    return found


def _reads(column: DerivedColumn, tag: str, path: str | None = None) -> bool:
    if column.kind is Derivation.WORDS:
        has_type = tag in WITH_STRINGS
    else:
        has_type = column.kind is Derivation.PRESENT or tag in (column.argument, column.tag)
    return has_type and (path is None or column.covers(path))


def _read(part: Part, name: str, rows: Rows | range) -> pa.Array:
    """Reads an ordinary column, without the values of the same name that a chunk has packed."""
    if isinstance(part, Segment):
        return single_array(part.column(name, rows))
    values = part.table.column(name)
    own = values.slice(rows.start, len(rows)) if isinstance(rows, range) else values.take(rows)
    return single_array(own)


def _listed(part: Part, column: DerivedColumn, rows: Rows | range) -> pa.Array:
    found = [(np.empty(0, np.int64), pa.array([], arrow_type(column.argument)))]
    for name in ordinary_columns(part, column):
        values = _read(part, name, rows)
        found.append((np.flatnonzero(validity(values)), values.drop_null()))
    for sparse in sparse_values(part, column):
        entries, places = sparse.within(rows)
        if len(entries):
            found.append((places, sparse.read(entries)))
    for at, (places, values) in enumerate(found):
        if values.type == arrow_type(column.tag):
            found[at] = places.repeat(np.asarray(values.value_lengths())), values.flatten()
    owners = np.concatenate([places for places, _ in found])
    values = pa.concat_arrays([values for _, values in found]).take(owners.argsort(kind="stable"))
    offsets = offsets_of(np.bincount(owners, minlength=len(rows)))
    return pa.ListArray.from_arrays(pa.array(offsets, pa.int32()), values)


def _present(part: Part, column: DerivedColumn, rows: Rows | range) -> Mask:
    found = np.zeros(len(rows), np.bool_)
    for sparse in sparse_values(part, column):
        found[sparse.within(rows)[1]] = True
    names = ordinary_columns(part, column)
    for name in sorted(names, key=lambda name: part.bounds(name).nulls):
        if not part.bounds(name).nulls or found.all():
            return np.ones(len(rows), np.bool_)
        found[~found] = validity(_read(part, name, picked(rows, ~found)))
    if not found.all():
        found[~found] = _in_documents(part, column.roots[0], picked(rows, ~found))
    return found


def _objects(part: Part, path: str, rows: Rows | range) -> pa.Array:
    """Reads the documents of only those rows that have a value at a path, but in no column."""
    left = np.ones(len(rows), np.bool_)
    whole = DerivedColumn(Derivation.PRESENT, (path,))
    for name in ordinary_columns(part, whole):
        if split_column_name(name)[1] == path:
            left &= ~validity(_read(part, name, rows))
    if left.any():
        left[left] = _present(part, whole, picked(rows, left))
    if not left.any():
        return pa.nulls(len(rows), pa.string())
    pointer = paths.json_pointer(paths.split(path)).replace("'", "''")
    found = long_fractions.extract("t", f"'{pointer}'")
    documents = single_array(part.column("_doc", picked(rows, left)))
    texts = evaluated(f"CASE WHEN json_type(t, '{pointer}') = 'OBJECT' THEN {found} END", documents)
    return texts.cast(pa.string()).take(pa.array(left.cumsum() - 1, mask=~left))


def _in_documents(part: Part, path: str, rows: Rows) -> Mask:
    """Whether rows have a value at a path although none of its columns has one.

    That is an object whose members are all null, or a part of an outer value that is kept as JSON.
    """
    keys = paths.split(path)
    pointer = paths.json_pointer(keys).replace("'", "''")
    is_inside = np.zeros(len(rows), np.bool_)
    for name in (column_name("json", paths.join(keys[:end])) for end in range(1, len(keys))):
        if part.has(name):
            is_inside |= true_mask(pc.starts_with(single_array(part.column(name, rows)), '{"'))
    # Rows with the same template have the same keys and nulls, so one of them is tested.
    alike = np.arange(len(rows))
    if isinstance(part, Segment):
        alike[~is_inside] = alike[~is_inside][part.first_with_template(rows[~is_inside])]
    found, tested = np.zeros(len(rows), np.bool_), np.flatnonzero(alike == np.arange(len(rows)))
    for begin in range(0, len(tested), _DOCUMENTS_AT_ONCE):
        own = tested[begin : begin + _DOCUMENTS_AT_ONCE]
        texts = single_array(part.column("_doc", rows[own]))
        may_have = is_inside[own] | true_mask(pc.match_substring_regex(texts, _OBJECT_OF_NULLS))
        if may_have.any():
            is_value = f"json_type(t, '{pointer}') <> 'NULL'"
            found[own[may_have]] = true_mask(evaluated(is_value, texts.filter(may_have)))
    return found[alike]
