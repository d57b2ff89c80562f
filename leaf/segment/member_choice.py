"""Chooses the member columns that a segment stores, and splits lists into them and skeletons."""

from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass
from typing import Final

import numpy as np
import pyarrow as pa

from alder_common.arrays.json_tokens import offsets_of
from alder_common.catalog.members import LIST
from leaf.format import shredding
from leaf.format.pages import PAGE_BYTES_TARGET, PAGE_ROWS
from leaf.format.segment_meta import ListsMeta, SegmentMeta, sparse_names
from leaf.format.shredding import Shredded, path_of, table_of
from leaf.format.skeletons import cuts_of, placeholder, skeletons

TEXT_BYTES_MIN: Final = 256 << 10
"""A field with less JSON has no stored members, because a query parses it in milliseconds."""
FIELD_COLUMNS_MAX: Final = 128
SEGMENT_COLUMNS_MAX: Final = 512
ELEMENTS_MAX: Final = 1 << 24
"""The members of lists with more elements are not stored, because a merge holds whole columns."""
MERGED_ELEMENTS_MAX: Final = 1 << 22
"""Segments are not merged if the lists at one path would then have more elements."""
CELLS_PER_VALUE_MAX: Final = 32
"""Limits the nulls of a field's stored columns, which take time to encode."""
_RARE_SHARE: Final = 8
_RARE_ROW_BYTES: Final = 24
"""Lists in under 1/8 of the rows keep their values in the text if that costs so little per row.
Lookups of documents then read no member columns."""


@dataclass(frozen=True, slots=True)
class SplitLists:
    """A field's lists as they are stored. ``names`` are those of the stored member columns."""

    meta: ListsMeta
    skeletons: pa.Array
    names: list[str]
    shredded: Shredded

    def columns(self) -> Iterator[tuple[str, pa.Array]]:
        """Yields the stored columns, of which only one at a time has its nulls in memory."""
        for name in self.names:
            yield name, self.shredded.columns[name].dense(self.meta.rows[table_of(name)])


def text_bytes(rows: int, page_rows: int) -> int:
    """Estimates the size of a column of strings from its rows per page, without the offsets."""
    return rows * max(0, PAGE_BYTES_TARGET // page_rows - 6)


def is_large(size_bytes: int) -> bool:
    """True if the members of this much JSON are worth storing."""
    return size_bytes >= TEXT_BYTES_MIN


def large_fields(metas: Iterable[SegmentMeta]) -> list[str]:
    """The fields whose members are stored when these segments are merged."""
    sizes: dict[str, int] = {}
    for meta in metas:
        for name, column in meta.columns.items():
            if name.startswith("json:") and name not in sparse_names("json"):
                field = path_of(name)
                size = text_bytes(meta.rows, column.page_rows)
                sizes[field] = sizes.get(field, 0) + (
                    TEXT_BYTES_MIN if field in meta.lists else size
                )
    return [field for field, size in sizes.items() if is_large(size)]


def columns_per_field(fields: int) -> int:
    """How many member columns each of this many fields may store."""
    return min(FIELD_COLUMNS_MAX, SEGMENT_COLUMNS_MAX // fields)


def chosen_columns(values: Mapping[str, int], rows: Mapping[str, int], limit: int) -> list[str]:
    """Chooses the columns with the most values. Each comes after the lists around it.

    ``values`` and ``rows`` are as in ListsMeta.
    """
    chosen: dict[str, None] = {}
    used: set[int | None] = set()
    cells = rows[""] + CELLS_PER_VALUE_MAX * sum(values.values())
    for name in sorted(values, key=lambda name: (-values[name], name)):
        needed = [name]
        while table := table_of(needed[0]):
            needed.insert(0, f"{LIST}:{table}")
        sizes = [rows[table_of(one)] for one in needed if one not in chosen]
        fits = sum(sizes) <= cells and max(sizes, default=0) <= ELEMENTS_MAX
        if fits and len(chosen) + len(sizes) <= limit and placeholder(name) not in used:
            chosen.update(dict.fromkeys(needed))
            used |= {placeholder(name)} - {None}
            cells -= sum(sizes)
    return list(chosen)


def split_lists(
    field: str, json: pa.Array, empty: pa.Array | None, wanted: int | Collection[str]
) -> SplitLists:
    """Parses a field's two columns of lists. ``wanted`` are columns, or a limit on their number."""
    runs = shredding.runs(shredding.list_texts([json] if empty is None else [json, empty], 0))
    parts, cuts = [], []
    for run in runs:
        part, found = shredding.shred_run(run, field)
        parts.append(part)
        cuts.append(cuts_of(run, found))
    shredded = shredding.concatenated(field, parts)
    del parts
    values = {name: len(shredded.columns[name].values) for name in sorted(shredded.columns)}
    lists = [path_of(name) for name in values if name.startswith(f"{LIST}:")]
    rows = {table: shredded.table_rows(table) for table in ("", *lists)}
    if isinstance(wanted, int):
        wanted = chosen_columns(values, rows, wanted)
    names = [name for name in wanted if name in values]
    is_rare = (len(json) - json.null_count) * _RARE_SHARE < len(json)
    if is_rare and json.nbytes < _RARE_ROW_BYTES * len(json):
        cuts = [{name: one.skipping() for name, one in own.items()} for own in cuts]
    texts = pa.concat_arrays(
        skeletons(run, {name: own[name] for name in names if name in own})
        for run, own in zip(runs, cuts, strict=True)
    )
    if empty is not None:
        texts = texts.take(pa.array(np.arange(len(json)), mask=np.asarray(json.is_null())))
    starts = {
        path_of(name): zone_starts(shredded.columns[name].dense(rows[table_of(name)]))
        for name in names
        if name.startswith(f"{LIST}:")
    }
    meta = ListsMeta(tuple(sorted(shredded.structure)), values, rows, starts)
    return SplitLists(meta, texts, names, shredded)


def zone_starts(lengths: pa.Array) -> tuple[int, ...]:
    """The number of elements before each zone of a column of lengths."""
    return tuple(offsets_of(np.asarray(lengths.fill_null(0)))[:-1:PAGE_ROWS].tolist())
