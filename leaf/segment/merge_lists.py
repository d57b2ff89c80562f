"""Prepares the merge of one field's lists, which then proceeds as for ordinary columns.

All inputs must store the member columns that the result will store, and no others, because their
skeletons are copied. An input that does not is parsed, and replaced by small segments in memory.
"""

from collections import Counter
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Final

import numpy as np
import pyarrow as pa

from alder.catalog.index_settings import NONE
from alder_common.arrays.buffers import single_array
from leaf.format.segment_meta import ColumnMeta, ListsMeta, SegmentMeta
from leaf.format.shredding import list_columns, table_of, united
from leaf.segment.builder import seal_lists
from leaf.segment.member_choice import chosen_columns
from leaf.segment.merge_columns import Compute, Order
from leaf.segment.reader import Segment

PARSED_BYTES_MAX: Final = 16 << 20
"""About this much JSON is sent to a worker at once."""
_READ_PAGES: Final = 16


@dataclass(frozen=True, slots=True)
class Input:
    """An input of a merge. ``block`` reads a page or a dictionary by its key suffix."""

    meta: SegmentMeta
    block: Callable[[bytes], bytes]


@dataclass(frozen=True, slots=True)
class PreparedLists:
    """Inputs that agree on the member columns ``names``, and the order of their rows.

    ``meta`` describes all their rows, and has no ``starts``.
    """

    inputs: list[Input]
    order: Order
    names: list[str]
    meta: ListsMeta


def prepared(
    field: str,
    inputs: Sequence[Input],
    opened: Callable[[int], Segment],
    order: Order,
    limit: int,
    compute: Compute,
) -> PreparedLists:
    """Chooses up to ``limit`` member columns, and converts the inputs that store others."""
    convert = partial(_converted, field, compute)
    groups = [
        [one]
        if field in one.meta.lists or one.meta.columns.keys().isdisjoint(list_columns(field))
        else list(convert(opened(at), one.meta, limit))
        for at, one in enumerate(inputs)
    ]
    meta = _summed(field, groups)
    names = chosen_columns(meta.values, meta.rows, limit)
    while odd := [at for at, group in enumerate(groups) if not _agree(field, group, names)]:
        for at in odd:
            groups[at] = list(convert(opened(at), inputs[at].meta, names))
        # Divided differently, lists near a limit may have other open paths.
        meta = _summed(field, groups)
        names = [name for name in names if name in meta.values]
    parts = [one for group in groups for one in group]
    if len(parts) > len(inputs):
        rows = np.cumsum([0, *(one.meta.rows for one in inputs)])[order.segments] + order.rows
        begins = np.cumsum([0, *(one.meta.rows for one in parts)])
        numbers = begins.searchsorted(rows, "right") - 1
        order = Order(numbers.astype(np.uint16), (rows - begins[numbers]).astype(np.uint32))
    return PreparedLists(parts, order, names, meta)


def merged_meta(
    lists: PreparedLists,
    columns: Mapping[str, ColumnMeta],
    rows: Mapping[str, int],
    starts: Mapping[str, tuple[int, ...]],
) -> ListsMeta:
    """Describes the merged lists, without the columns whose values were all in dropped rows."""
    gone = {name for name in lists.names if name not in columns}
    for name in sorted(lists.meta.values, key=lambda name: len(table_of(name))):
        if f"list:{table_of(name)}" in gone:
            gone.add(name)
    values = {
        name: columns[name].values if name in columns else count
        for name, count in lists.meta.values.items()
        if name not in gone
    }
    structure = tuple(flag for flag in lists.meta.structure if flag not in gone)
    return ListsMeta(structure, values, {**lists.meta.rows, **rows}, starts)


def _summed(field: str, groups: Sequence[Sequence[Input]]) -> ListsMeta:
    segments = [one.meta for group in groups for one in group]
    metas = [one.lists[field] for one in segments if field in one.lists]
    structure = united(field, (frozenset(one.structure) for one in metas))
    values: Counter[str] = Counter()
    rows: Counter[str] = Counter()
    for one in metas:
        values.update({name: count for name, count in one.values.items() if name in structure})
        rows.update(
            {path: count for path, count in one.rows.items() if f"list:{path}" in structure}
        )
    rows[""] = sum(one.rows for one in segments)
    return ListsMeta(tuple(sorted(structure)), dict(values), dict(rows), {})


def _agree(field: str, inputs: Sequence[Input], names: Collection[str]) -> bool:
    return all(
        set(one.meta.member_columns(field)) == one.meta.lists[field].values.keys() & names
        for one in inputs
        if field in one.meta.lists
    )


def _converted(
    field: str, compute: Compute, segment: Segment, meta: SegmentMeta, wanted: int | Collection[str]
) -> Iterator[Input]:
    json, empty = list_columns(field)
    step = _READ_PAGES * meta.columns[json].page_rows if segment.has(json) else meta.rows
    begin, size, texts = 0, 0, []
    for at in range(0, meta.rows, step):
        rows = range(at, min(at + step, meta.rows))
        texts.append(_read(segment, json, rows))
        size += texts[-1].nbytes
        if size >= PARSED_BYTES_MAX or rows.stop == meta.rows:
            rows = range(begin, rows.stop)
            others = _read(segment, empty, rows) if segment.has(empty) else None
            own, columns, blocks = compute(
                seal_lists, 0, field, pa.concat_arrays(texts), others, wanted, NONE
            )
            stored = {block.suffix: block.value for block in blocks}
            yield Input(SegmentMeta(len(rows), (), columns, (), {field: own}), stored.__getitem__)
            begin, size, texts = rows.stop, 0, []


def _read(segment: Segment, name: str, rows: range) -> pa.Array:
    if not segment.has(name):
        return pa.nulls(len(rows), pa.string())
    return single_array(segment.column(name, rows))
