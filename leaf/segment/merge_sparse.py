"""Prepares the merge of sparse columns, whose entries are then merged like rows.

A column may be sparse in some inputs and not in others, or only in the result. Such columns are
converted first, into blocks in memory.
"""

from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace

import numpy as np
import pyarrow as pa

from alder.catalog.field_types import column_name, split_column_name
from alder.catalog.index_settings import NONE
from alder_common.arrays.buffers import single_array
from alder_common.records import sparse_columns
from leaf.format.segment_meta import Block, ColumnMeta, SegmentMeta
from leaf.format.shredding import list_columns
from leaf.segment.builder import plain_column, seal_sparse
from leaf.segment.member_choice import large_fields
from leaf.segment.merge_columns import ColumnPart, Compute, Order, decoded_pages
from leaf.segment.merge_lists import Input
from leaf.segment.reader import Segment
from leaf.segment.sparse_choice import rare_columns


@dataclass(frozen=True, slots=True)
class SparseInput:
    """Sparse columns whose rows are those of the merge's input number ``origin``."""

    origin: int
    stored: Input


@dataclass(frozen=True, slots=True)
class MergedEntries:
    """The entries of one type: their order, their number by path, and the column of their rows."""

    order: Order
    counts: dict[str, int]
    rows: ColumnMeta
    blocks: tuple[Block, ...]


def prepare_sparse(
    inputs: Sequence[Input], opened: Callable[[int], Segment], pinned: set[str], compute: Compute
) -> tuple[list[Input], list[SparseInput], dict[str, list[str]]]:
    """Chooses the sparse columns of the result, and converts the inputs that differ from it.

    Returns inputs for the ordinary columns, inputs for the sparse ones, and their paths by type.
    """
    metas = [one.meta for one in inputs]
    counts: Counter[str] = Counter()
    for meta in metas:
        counts.update(_sparse_counts(meta))
        counts.update(
            {one: meta.columns[one].values for one in meta.row_columns() if one[0] != "_"}
        )
    for field in large_fields(metas):
        for name in list_columns(field):
            del counts[name]
    rare = rare_columns(counts, sum(meta.rows for meta in metas), pinned)
    ordinary, sparse = [], []
    for at, one in enumerate(inputs):
        to_ordinary = [name for name in _sparse_counts(one.meta) if name not in rare]
        to_sparse = [name for name in one.meta.columns if name in rare]
        if one.meta.sparse:
            sparse.append(SparseInput(at, one))
        if to_sparse:
            sparse.append(SparseInput(at, _as_sparse(opened(at), to_sparse, compute)))
        kept = {name: own for name, own in one.meta.columns.items() if name not in rare}
        one = replace(one, meta=replace(one.meta, columns=kept))
        ordinary.append(
            _with_columns(one, opened(at), to_ordinary, compute) if to_ordinary else one
        )
    paths: dict[str, list[str]] = {}
    for tag, path in sorted(map(split_column_name, rare)):
        paths.setdefault(tag, []).append(path)
    return ordinary, sparse, paths


def merge_entries(
    number: int,
    sources: Sequence[tuple[int, Mapping[str, int], ColumnPart]],
    paths: Sequence[str],
    order: Order,
    what: str,
) -> MergedEntries | None:
    """Orders the entries of one type at some sorted ``paths``; None if all their rows are dropped.

    Each source has its origin, its numbers of entries by path, and the column of their rows.
    """
    ranks = {path: rank for rank, path in enumerate(paths)}
    keys, origins, entries = [], [], []
    for at, (origin, counts, part) in enumerate(sources):
        rows = np.asarray(decoded_pages("int:", part, what))
        merged = np.flatnonzero(order.segments == origin)
        new_rows = np.full(max(rows.max(), order.rows[merged].max(initial=0)) + 1, -1)
        new_rows[order.rows[merged]] = merged
        rows = new_rows[rows]
        own = np.repeat([ranks.get(path, -1) for path in counts], list(counts.values()))
        kept = np.flatnonzero((rows >= 0) & (own >= 0))
        keys.append(own[kept] << 32 | rows[kept])
        origins.append(np.full(len(kept), at, np.uint16))
        entries.append(kept.astype(np.uint32))
    if not len(joined := np.concatenate(keys)):
        return None
    places = joined.argsort(kind="stable")
    joined = joined[places]
    totals = np.bincount(joined >> 32).tolist()
    return MergedEntries(
        Order(np.concatenate(origins)[places], np.concatenate(entries)[places]),
        {path: count for path, count in zip(paths, totals, strict=False) if count},
        *plain_column(number, "int", pa.array(joined & 0xFFFF_FFFF), NONE),
    )


def _sparse_counts(meta: SegmentMeta) -> dict[str, int]:
    by_tag = meta.sparse.items()
    return {column_name(tag, path): count for tag, own in by_tag for path, count in own.items()}


def _as_sparse(segment: Segment, names: Sequence[str], compute: Compute) -> Input:
    by_tag: dict[str, list[sparse_columns.Entries]] = {}
    for name in names:
        tag, path = split_column_name(name)
        column = pa.chunked_array([segment.uncached(name)])
        by_tag.setdefault(tag, []).append(sparse_columns.column_entries(path, column))
    entries = {
        tag: sparse_columns.sort_entries(sparse_columns.join_entries(parts))
        for tag, parts in by_tag.items()
    }
    counts, columns, blocks = compute(seal_sparse, 0, entries, NONE)
    stored = {block.suffix: block.value for block in blocks}
    return Input(SegmentMeta(segment.rows, (), columns, sparse=counts), stored.__getitem__)


def _with_columns(one: Input, segment: Segment, names: Sequence[str], compute: Compute) -> Input:
    """Adds ordinary columns for some sparse ones to an input."""
    columns, blocks = dict(one.meta.columns), dict[bytes, bytes]()
    for number, name in enumerate(names, max(own.number for own in columns.values()) + 1):
        values, tag = single_array(segment.column(name, None)), split_column_name(name)[0]
        columns[name], own = compute(plain_column, number, tag, values, NONE)
        blocks |= {block.suffix: block.value for block in own}
    return Input(replace(one.meta, columns=columns), lambda key: blocks.get(key) or one.block(key))
