"""Finds what is common among the values of a shard's fields, and the rows that have other values.

See :mod:`alder_common.sql.common_types`.
"""

from collections import Counter
from collections.abc import Iterator
from functools import partial
from typing import Final

import numpy as np

from alder.catalog.field_types import column_name, split_column_name
from alder.v1 import leaf_pb2
from alder_common.arrays.buffers import single_array, validity
from alder_common.fragments.derived_columns import derived_column
from alder_common.sql import common_types
from alder_common.sql.spellings import Spellings, has_layout, layout_of, spellings_of_text
from leaf.segment.columns import SPAN_ROWS_MAX
from leaf.segment.dead_rows import DeadRows, bitmap_of, rows_of, united
from leaf.segment.reader import Segment
from leaf.snapshot.memtable import MemtableChunk
from leaf.snapshot.selection import Rows, SelectedRows, stored_column
from leaf.snapshot.view import ShardView

_SAMPLE_ROWS: Final = 64


def find_common_forms(view: ShardView, key: str) -> Spellings:
    """The flags of a shard's segments under a key. Raises AlderError(CORRUPT)."""
    path = common_types.path_of(key)
    count = _count_types if key == common_types.types_key(path) else _count_layouts
    return view.segments.derived(key, lambda: common_types.find_flags(count(view, path)))


def _count_types(view: ShardView, path: str) -> dict[str, int]:
    segments, fields = view.segments, view.schema.fields

    def count(tag: str, own: str) -> int:
        return segments.rows_count - int(segments.bounds(column_name(tag, own)).nulls.sum())

    members = (one for one in fields if one.startswith(f"{path}."))
    objects = max((count(tag, one) for one in members for tag in fields[one]), default=0)
    return {tag: count(tag, path) for tag in fields.get(path, ())} | {common_types.OBJECT: objects}


def _count_layouts(view: ShardView, path: str) -> Counter[str]:
    """Takes each segment's strings for being in its most frequent layout."""
    column, counts = column_name("string", path), Counter[str]()
    layouts = view.segments.each(("layout", column), partial(_main_layout, column), object)
    strings = view.segments.rows - view.segments.bounds(column).nulls
    for layout, count in zip(layouts, strings.tolist(), strict=True):
        counts[layout or common_types.NO_LAYOUT] += count
    return counts


def _main_layout(column: str, segment: Segment) -> str:
    if not segment.has(column):
        return ""
    if layout := layout_of(segment.spellings(column)):
        return layout
    sample = segment.column(column, range(min(segment.rows, _SAMPLE_ROWS))).drop_null().to_pylist()
    layouts = Counter(layout_of(spellings_of_text(one)) for one in sample)
    return max(layouts, key=layouts.__getitem__, default="")


class RareValues:
    """The rows of a shard that the form ``usual`` of a fragment leaves out.

    ``places`` are the positions of the segments that have any. Raises AlderError(CORRUPT).
    """

    def __init__(self, view: ShardView, usual: leaf_pb2.Fragment) -> None:
        self._columns, self._layouts = (*usual.rare_columns,), (*sorted(usual.layouts.items()),)
        key, segments = (RareValues, self._columns, self._layouts), view.segments

        def of_segments() -> tuple[frozenset[int], dict[int, DeadRows]]:
            every = segments.each(key, lambda one: DeadRows(bitmap_of(self._find(one))), object)
            places = [at for at, rows in enumerate(every) if rows.bitmap]
            return frozenset(places), {segments[at].scope: every[at] for at in places}

        places, self._sealed = segments.derived(key, of_segments)
        self.places: Final = places

    def among(self, selected: SelectedRows) -> SelectedRows:
        """Those of the selected rows that have a rare value."""
        if not isinstance(part := selected.part, Segment):
            return selected.narrowed(self._find(part))
        return selected.narrowed(rows_of(self._sealed[part.scope].bitmap))

    def without(self, selected: SelectedRows) -> SelectedRows:
        """The others."""
        if not isinstance(part := selected.part, Segment):
            rare = self._find(part)
            return selected.narrowed(np.delete(np.arange(part.rows), rare) if len(rare) else None)
        if (hidden := self._sealed.get(part.scope)) is None:
            return selected
        if selected.dead is not None:
            return SelectedRows(part, None, DeadRows(united([selected.dead.bitmap, hidden.bitmap])))
        return SelectedRows(part, None, hidden).narrowed(selected.rows)

    def _find(self, part: Segment | MemtableChunk) -> Rows:
        found = [np.empty(0, np.int64)]
        for name in self._columns:
            if part.has(name) or derived_column(split_column_name(name)[1]):
                values = stored_column(SelectedRows(part, None), name)
                found.append(np.flatnonzero(values.is_valid()))
        for path, layout in self._layouts:
            found += _in_other_layouts(part, column_name("string", path), layout)
        return np.unique(np.concatenate(found))


def _in_other_layouts(part: Segment | MemtableChunk, column: str, layout: str) -> Iterator[Rows]:
    if not part.has(column) or (isinstance(part, Segment) and _has_only(part, column, layout)):
        return
    for begin in range(0, part.rows, SPAN_ROWS_MAX):
        rows = np.arange(begin, min(begin + SPAN_ROWS_MAX, part.rows))
        strings = single_array(part.column(column, rows))
        yield rows[validity(strings) & ~has_layout(strings, layout)]


def _has_only(segment: Segment, column: str, layout: str) -> bool:
    """Spellings cover the strings that begin with a digit, and bounds show if there are others."""
    low, high = (bounds := segment.bounds(column)).low, bounds.high
    are_digits = isinstance(low, str) and isinstance(high, str) and low >= "0" and high < ":"
    return are_digits and segment.spellings(column) <= {layout}
