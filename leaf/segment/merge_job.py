"""Runs a segment merge: reads the input blocks, merges them in a worker, and writes the result.

Each worker merges one column at a time, and a large column one range of pages at a time, so
memory use does not depend on the segment's size. Queries see the new segment only once the shard's
manifest lists it, so a merge that fails or crashes leaves only unused blocks behind.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from itertools import count
from typing import Final

import numpy as np
from numpy.typing import NDArray

from alder.catalog.index_settings import NONE, IndexSetting, settings_digest
from alder_common.catalog.members import LIST, OBJECT
from alder_common.sql import spellings
from alder_common.store.rocksdb import Store
from leaf.format.dictionary import mean_term_bytes, pages_after
from leaf.format.frame import payload_bytes
from leaf.format.keyspace import SegmentEntry
from leaf.format.meta_block import decode_meta
from leaf.format.segment_meta import (
    META_SUFFIX,
    PAGE,
    TEMPLATES,
    TERMS,
    ColumnMeta,
    IndexMeta,
    ListsMeta,
    SegmentMeta,
    column_meta,
    sparse_names,
    suffix,
    zone_blocks,
)
from leaf.format.shredding import path_of, table_of
from leaf.format.zonemap import Zone
from leaf.indexes.registry import WORDS_ONLY, has_index, partwise
from leaf.remote.reading import ObjectStorage
from leaf.segment.blocks import SegmentBlocks
from leaf.segment.builder import closing_blocks, index_of, member_index_of, tag_of
from leaf.segment.files import BlockWriter
from leaf.segment.member_choice import columns_per_field, large_fields
from leaf.segment.merge_columns import (
    ColumnPart,
    Compute,
    Order,
    merge_column,
    merge_elements,
    merge_pages,
    merge_row_ids,
)
from leaf.segment.merge_lists import Input, PreparedLists, merged_meta, prepared
from leaf.segment.merge_sparse import SparseInput, merge_entries, prepare_sparse
from leaf.segment.page_cache import PageCache
from leaf.segment.read_ahead import ColumnStream
from leaf.segment.reader import Segment
from leaf.segment.row_order import key_columns
from leaf.segment.sparse_choice import pinned_paths

RUN_BYTES_MAX: Final = 8 << 20
"""The size of the stored pages that are merged in one step."""
_COMPRESSION_MAX: Final = 8
"""A page counts as at least 1/N of its decoded size. Skeletons shrink a hundredfold."""
_CACHE_BYTES: Final = 32 << 20
WHOLE_BYTES_MAX: Final = 128 << 20
"""An indexed column up to this decoded size is merged in one step, and may have any index."""


@dataclass(frozen=True, slots=True)
class MergePlan:
    """A plan to merge several segments (``inputs``) into one new segment.

    Rows are sorted by the paths in ``cluster_by``. ``indexes`` are the collection's index settings.
    ``dropped`` lists, for each input segment, the rows to leave out; it is empty if all rows are
    kept. ``history`` is a second output of the same inputs, which has their dead rows. A ``plain``
    merge builds no dictionaries, no indexes of fields, and no new member columns.
    """

    segment: int
    inputs: tuple[int, ...]
    cluster_by: tuple[str, ...] = ()
    dropped: tuple[NDArray[np.int64], ...] = ()
    indexes: tuple[IndexSetting, ...] = ()
    history: MergePlan | None = None
    plain: bool = False

    @property
    def outputs(self) -> list[MergePlan]:
        """The plan of each new segment."""
        return [self] if self.history is None else [self.history, self]


def merge_stored(
    store: Store,
    name: str,
    plan: MergePlan,
    writer: BlockWriter,
    compute: Compute,
    workers: int = 1,
    storage: ObjectStorage | None = None,
) -> SegmentEntry | None:
    """Merges segments of one shard, and writes the new segment to the store.

    Returns the manifest entry of the new segment, or None if all rows were dropped. The caller adds
    the entry to the manifest. Raises AlderError: CORRUPT for a damaged block, UNAVAILABLE if the
    store can't be written, and any error of ``compute``.
    """
    what = f"a block in one of the segments {list(plan.inputs)} of shard {name}"

    def blocks_of(at: int) -> SegmentBlocks:
        return SegmentBlocks(store, name, plan.inputs[at], PageCache(_CACHE_BYTES), storage)

    def opened(at: int) -> Segment:
        return Segment(blocks_of(at))

    inputs = []
    for blocks in map(blocks_of, range(len(plan.inputs))):
        blocks.locate()
        block = ColumnStream(blocks)
        inputs.append(Input(decode_meta(block(META_SUFFIX), what), block))
    pinned = pinned_paths(plan.cluster_by, plan.indexes)
    inputs, sparse, paths = prepare_sparse(inputs, opened, pinned, compute)
    return _Merge(inputs, what, plan, writer, compute).run(opened, sparse, paths, workers)


class _Merge:
    def __init__(
        self,
        inputs: Sequence[Input],
        what: str,
        plan: MergePlan,
        writer: BlockWriter,
        compute: Compute,
    ) -> None:
        self._what = what
        self._inputs = inputs
        self._plan = plan
        self._cluster_by = plan.cluster_by
        self._compute = compute
        self._metas = [one.meta for one in inputs]
        self._writer = writer

    def run(
        self,
        opened: Callable[[int], Segment],
        sparse_inputs: Sequence[SparseInput],
        sparse_paths: Mapping[str, Sequence[str]],
        workers: int,
    ) -> SegmentEntry | None:
        plan, parts = self._plan, self._parts("_birth")
        names = dict.fromkeys(name for meta in self._metas for name in meta.row_columns())
        row_ids = self._compute(merge_row_ids, parts, self._keys(names), plan.dropped, self._what)
        if not len(order := row_ids.order):
            return None
        columns: dict[str, ColumnMeta] = {}
        sparse: dict[str, dict[str, int]] = {}
        for tag, paths in sparse_paths.items():
            sources = [one for one in sparse_inputs if tag in one.stored.meta.sparse]
            stored = [one.stored for one in sources]
            merge = _Merge(stored, self._what, plan, self._writer, self._compute)
            if counts := merge._add_entries(columns, tag, paths, sources, order):
                sparse[tag] = counts
        lists: dict[str, ListsMeta] = {}
        fields = large_fields(self._metas)
        if plan.plain:
            fields = [one for one in fields if any(one in meta.lists for meta in self._metas)]
        for field in fields:
            del names[f"json:{field}"]
            limit = columns_per_field(len(fields))
            own = prepared(field, self._inputs, opened, order, limit, self._compute)
            merge = _Merge(own.inputs, self._what, plan, self._writer, self._compute)
            if merge._add(columns, f"json:{field}", own.order, NONE):
                lists[field] = merge._add_members(columns, field, own)

        def merged(number: int, name: str) -> ColumnMeta | None:
            return self._column(number, name, order, index_of(name, plan.indexes, plan.plain))

        with ThreadPoolExecutor(workers, "leaf-merge") as threads:
            found = threads.map(merged, count(len(columns)), names)
            columns |= {name: meta for name, meta in zip(names, found, strict=True) if meta}
        first, last = row_ids.first_row_ids, row_ids.last_row_ids
        kept = zip(self._metas, np.bincount(order.segments).tolist(), strict=False)
        long_bytes = sum(one.long_bytes * rows // one.rows for one, rows in kept)
        meta = SegmentMeta(
            len(order),
            last,
            columns,
            self._cluster_by,
            lists,
            sparse,
            first,
            long_bytes,
            settings_digest(plan.indexes),
        )
        self._writer.put(closing_blocks(meta, self._writer.entries))
        return SegmentEntry(self._writer.segment, meta.rows, self._writer.finish())

    def _add_entries(
        self,
        columns: dict[str, ColumnMeta],
        tag: str,
        paths: Sequence[str],
        sources: Sequence[SparseInput],
        order: Order,
    ) -> dict[str, int]:
        """Merges the sparse columns of one type. Returns their numbers of entries by path."""
        values, rows = sparse_names(tag)
        parts = zip(sources, self._parts(rows), strict=True)
        own = [(one.origin, one.stored.meta.sparse[tag], part) for one, part in parts]
        merged = self._compute(merge_entries, len(columns), own, paths, order, self._what)
        if merged is None:
            return {}
        columns[rows] = merged.rows
        self._writer.put(merged.blocks)
        wanted = NONE if self._plan.plain else WORDS_ONLY
        if meta := self._column_in_runs(len(columns), values, merged.order, wanted):
            columns[values] = meta
        return merged.counts

    def _add_members(
        self, columns: dict[str, ColumnMeta], field: str, lists: PreparedLists
    ) -> ListsMeta:
        """Merges member columns, each in the order of the elements that are its rows."""
        wanted = NONE if self._plan.plain else member_index_of(field, self._plan.indexes)
        tables = set(map(table_of, lists.names))
        rows, starts = {"": len(lists.order)}, {}
        waiting = [("", lists.order)]
        while waiting:
            table, order = waiting.pop()
            for name in (one for one in lists.names if table_of(one) == table):
                if self._add(columns, name, order, wanted) and tag_of(name) == LIST:
                    path = path_of(name)
                    elements, rows[path], starts[path] = self._compute(
                        merge_elements, name, self._parts(name), order, path in tables, self._what
                    )
                    if elements:
                        waiting.append((path, elements))
        return merged_meta(lists, columns, rows, starts)

    def _add(self, columns: dict[str, ColumnMeta], name: str, order: Order, wanted: str) -> bool:
        """Merges a column and adds it to ``columns``, unless no row has a value."""
        if (column := self._column(len(columns), name, order, wanted)) is not None:
            columns[name] = column
        return column is not None

    def _parts(self, name: str) -> list[ColumnPart]:
        return [self._part(i, name, None) for i in range(len(self._inputs))]

    def _keys(self, names: Iterable[str]) -> dict[str, list[ColumnPart]]:
        """Reads the sort key columns for the merged segment, the most significant first.

        If a column is too large to decode at once, that column and all later ones are left out.
        """
        keys: dict[str, list[ColumnPart]] = {}
        for name in key_columns(self._cluster_by, names):
            parts = self._whole_parts(name)
            if parts is None:
                break
            keys[name] = parts
        return keys

    def _column(self, number: int, name: str, order: Order, wanted: str) -> ColumnMeta | None:
        """Merges and writes one column. Returns its metadata, or None if no row has a value."""
        is_indexed = has_index(tag_of(name)) and not self._plan.plain
        if is_indexed or tag_of(name) in (LIST, OBJECT) or name == TEMPLATES:
            parts = self._whole_parts(name)
            if parts is not None:
                merged = self._compute(
                    merge_column, number, name, parts, order.compact, wanted, self._what
                )
                if merged is None:
                    return None
                self._writer.put(merged[1])
                return merged[0]
        return self._column_in_runs(number, name, order, wanted)

    def _whole_parts(self, name: str) -> list[ColumnPart] | None:
        """Reads a whole column from all input segments; None if it is too large to decode at once.

        The column of document templates is exempt from the size check, because sealing already
        limits the size of each segment's templates.
        """
        parts, decoded_bytes = [], 0
        stays_coded = all(one.columns[name].coded for one in self._metas if name in one.columns)
        for i in range(len(self._inputs)):
            part = self._part(i, name, None)
            stored = [*(part.pages or {}).values(), *part.terms]
            decoded_bytes += sum(map(payload_bytes, stored))
            if part.meta is not None and part.terms and not stays_coded:
                decoded_bytes += part.meta.values * mean_term_bytes(part.terms, self._what)
            if decoded_bytes > WHOLE_BYTES_MAX and name != TEMPLATES:
                return None
            parts.append(part)
        return parts

    def _column_in_runs(
        self, number: int, name: str, order: Order, wanted: str
    ) -> ColumnMeta | None:
        found = [meta.columns[name] for meta in self._metas if name in meta.columns]
        page_rows = min(meta.page_rows for meta in found)
        zone_rows = found[0].zone_rows
        tag = tag_of(name, bool(self._cluster_by))
        kinds = partwise(tag, wanted)
        zones: list[Zone] = []
        index_parts = []
        spelled = spellings.NONE
        while (first := len(zones)) * zone_rows < len(order):
            parts, end = self._run(name, order, first, zone_rows)
            merged = self._compute(
                merge_pages,
                number,
                name,
                parts,
                order.part(first * zone_rows, end * zone_rows),
                page_rows,
                first * zone_rows,
                kinds,
                self._what,
            )
            zones.extend(merged.pages[0])
            self._writer.put(merged.pages[1])
            spelled = spellings.merged(spelled, merged.spellings)
            index_parts.append(merged.index_parts)
        if all(zone.empty for zone in zones):
            return None
        indexes: tuple[IndexMeta, ...] = ()
        for kind, own in zip(kinds, zip(*index_parts, strict=True), strict=True):
            built = self._compute(kind.joined, number, own)
            indexes += (built.meta,)
            self._writer.put(built.blocks)
        noted = tuple(sorted(spelled)) if tag == "string" else None
        self._writer.put(zone_blocks(number, zones))
        return column_meta(number, page_rows, zones, indexes, False, noted, zone_rows)

    def _run(
        self, name: str, order: Order, first: int, zone_rows: int
    ) -> tuple[list[ColumnPart], int]:
        """Reads the input pages for the next step of merging a large column.

        A step covers whole zones of the merged segment, where a zone is ``zone_rows`` rows. The
        argument ``first`` is the step's first zone. The step ends once about RUN_BYTES_MAX bytes
        have been read. Returns the pages of each input segment, and the zone at which the next step
        starts.
        """
        pages: list[dict[int, bytes]] = [{} for _ in self._inputs]
        stored_bytes, end = 0, first
        while end * zone_rows < len(order) and (end == first or stored_bytes < RUN_BYTES_MAX):
            rows = order.part(end * zone_rows, (end + 1) * zone_rows)
            for i, page in self._pages_of(name, rows):
                if page not in pages[i]:
                    pages[i][page] = data = self._page(i, name, page)
                    stored_bytes += max(len(data), payload_bytes(data) // _COMPRESSION_MAX)
            end += 1
        return [self._part(i, name, found) for i, found in enumerate(pages)], end

    def _pages_of(self, name: str, rows: Order) -> list[tuple[int, int]]:
        """Lists the input pages that hold the given rows, as (input segment index, page number)."""
        found: list[tuple[int, int]] = []
        for i in np.unique(rows.segments).tolist():
            meta = self._metas[i].columns.get(name)
            if meta is not None:
                numbers = rows.rows[rows.segments == i] // meta.page_rows
                found.extend((i, page) for page in np.unique(numbers).tolist())
        return found

    def _part(self, i: int, name: str, pages: Mapping[int, bytes] | None) -> ColumnPart:
        """Collects a column's metadata, dictionary and pages from input segment ``i``.

        ``pages`` are the pages to include, which the caller has already read. If ``pages`` is None,
        this method reads all pages.
        """
        meta = self._metas[i].columns.get(name)
        if meta is None:
            return ColumnPart()
        if pages is None:
            pages = {page: self._page(i, name, page) for page in range(meta.pages)}
        return ColumnPart(meta, self._dictionary(i, meta) if meta.coded else (), pages)

    def _dictionary(self, i: int, meta: ColumnMeta) -> list[bytes]:
        """Reads the blocks of a column's dictionary from input segment ``i``."""
        read = self._inputs[i].block
        head = read(suffix(meta.number, TERMS))
        pages = range(1, 1 + pages_after(head, self._what))
        return [head, *(read(suffix(meta.number, TERMS, page)) for page in pages)]

    def _page(self, i: int, name: str, page: int) -> bytes:
        """Reads a page from input segment ``i``; an all-null page that is not stored yields b""."""
        meta = self._metas[i].columns[name]
        if not meta.is_stored(page):
            return b""
        return self._inputs[i].block(suffix(meta.number, PAGE, page))


def merged_entries(
    entries: Sequence[SegmentEntry], inputs: Sequence[int], merged: Sequence[SegmentEntry]
) -> tuple[SegmentEntry, ...]:
    """Returns a shard's segment list after a merge, with its outputs where the first input was."""
    replaced = set(inputs)
    found: list[SegmentEntry] = []
    for entry in entries:
        if entry.segment not in replaced:
            found.append(entry)
        elif entry.segment == inputs[0]:
            found += merged
    return tuple(found)
