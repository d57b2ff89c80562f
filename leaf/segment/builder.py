"""Sealing: turns rows into the blocks of a segment.

Sealing does no I/O and needs no store, so it can run in another process, and its output can be
compared with its input. Rows are sorted by the collection's clustering paths (``cluster_by``), then
by row id. Columns in which every row is null are omitted.
"""

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from functools import partial
from typing import Final

import numpy as np
import pyarrow as pa

from alder.catalog.field_types import split_column_name
from alder.catalog.index_settings import NONE, IndexSetting, settings_digest, wanted_kind
from alder_common.arrays.buffers import single_array, string_parts, valid_rows, without_nulls
from alder_common.catalog.members import is_member
from alder_common.records.row_layout import LAYOUTS
from alder_common.records.sparse_columns import SortedEntries, packed_names, packed_tag
from alder_common.records.template_hashes import TEMPLATE_HASHES
from alder_common.sql.spellings import spellings_of
from leaf.format import dictionary, keyspace, postings
from leaf.format.directory import encode_directory, entry_of
from leaf.format.hashing import hash_strings
from leaf.format.meta_block import encode_meta
from leaf.format.pages import PAGE_BYTES_TARGET, PAGE_ROWS, encode_pages
from leaf.format.segment_meta import (
    DIRECTORY_SUFFIX,
    META_SUFFIX,
    PAGE,
    TEMPLATES,
    Block,
    ColumnMeta,
    ListsMeta,
    SegmentMeta,
    column_meta,
    dictionary_blocks,
    sparse_names,
    suffix,
    zone_blocks,
)
from leaf.format.shredding import list_columns, path_of
from leaf.format.zonemap import Zone, zone_of, zone_of_codes
from leaf.indexes.base import ROW_ID, Column
from leaf.indexes.registry import SELECTIVE, WITHOUT_WORDS, WORDS_ONLY, indexed
from leaf.rows.pushed_rows import SYSTEM_COLUMNS
from leaf.rows.row_ids import first_row_ids, last_row_ids
from leaf.segment.long_values import count_long_bytes
from leaf.segment.member_choice import columns_per_field, is_large, split_lists, text_bytes
from leaf.segment.row_order import key_columns, row_order
from leaf.segment.sparse_choice import pinned_paths, sorted_entries, with_sparse_packed
from leaf.segment.template_search import templated

PAGE_ROWS_MIN: Final = 16
SPELLED_STRINGS_MIN: Final = 4_096
"""The spellings of fewer strings are not noted, because a query finds them in a millisecond.

Noting them would slow the sealing of a small segment with hundreds of columns by a tenth.
"""
SPELLED_ROWS_MIN: Final = 1 << 15
"""From this many rows on they are always noted, because a shard may have many such segments."""
_PARALLEL_BYTES_MIN: Final = 4 << 20
_SYSTEM_TAGS: Final = {"_key": "string", "_doc": "json", "_time": "timestamp"}

Pages = tuple[tuple[Zone, ...], tuple[Block, ...]]
"""A column's zones (PAGE_ROWS rows each), and the pages of the zones that are not all null."""


@dataclass(frozen=True, slots=True)
class SealedSegment:
    """A newly built segment: its row count and all its blocks."""

    rows: int
    blocks: tuple[Block, ...]

    @property
    def size_bytes(self) -> int:
        """The total size of the segment's blocks."""
        return sum(len(block.value) for block in self.blocks)


def seal(
    tables: Sequence[pa.Table],
    cluster_by: Sequence[str] = (),
    indexes: Sequence[IndexSetting] = (),
    plain: bool = False,
) -> SealedSegment:
    """Builds a segment from tables of rows. The rows must have distinct row ids.

    The ``plain`` encoding is the fallback after failures. It has no document templates,
    dictionaries, member columns or indexes of fields. Queries give the same results, more slowly.
    """
    # The rows of different partitions are interleaved, so this usually leaves them fully sorted.
    tables = sorted(tables, key=lambda one: one.column("_birth")[:1].to_pylist())
    table = pa.concat_tables(tables, promote_options="default")
    hashes = order = None
    if TEMPLATE_HASHES in table.column_names:
        hashes = table[TEMPLATE_HASHES].fill_null(0).to_numpy()
        table = table.drop_columns(TEMPLATE_HASHES)
    table = with_sparse_packed(table, pinned_paths(cluster_by, indexes))
    row_ids = np.asarray(table.column("_birth"))
    if cluster_by or not (np.diff(row_ids) > 0).all():
        keys = [single_array(table[name]) for name in key_columns(cluster_by, table.column_names)]
        order = np.asarray(row_order(keys, row_ids), np.int64)

    def in_order(values: pa.Array | pa.Table) -> pa.Array | pa.Table:
        return values if order is None else values.take(order)

    entries = sorted_entries(in_order(table.select(packed_names(table) or ["_birth"])))
    sparse, columns, blocks = seal_sparse(0, entries, NONE if plain else WORDS_ONLY)
    # The chunks of a column are concatenated only when it is its turn, to save memory.
    arrays = {
        name: column
        for name, column in zip(table.column_names, table.columns, strict=True)
        if column.null_count < table.num_rows and not packed_tag(name)
    }
    texts, layouts = arrays.pop("_doc", None), arrays.pop(LAYOUTS, None)
    documents = None
    if texts is not None:
        if order is not None:  # Both the search and the sort need whole arrays.
            arrays = {name: single_array(values) for name, values in arrays.items()}
        # Rebuilding these documents would read many columns, each for a few rows.
        as_text = [np.arange(len(table))] if plain else [one.rows for one in entries.values()]
        as_text = as_text if order is None else [order[rows] for rows in as_text]
        fields = {name: arrays[name] for name in arrays if name not in SYSTEM_COLUMNS}
        documents = templated(texts, fields, layouts, as_text, hashes, order)
        fields.clear()
    for name in arrays:
        arrays[name] = in_order(arrays[name])
    if documents is not None:
        if documents.templates is not None:
            columns[TEMPLATES], parts = template_column(len(columns), documents.templates)
            blocks.extend(parts)
        if documents.texts is not None:
            arrays["_doc"] = documents.texts
    large = [
        path_of(name)
        for name, values in arrays.items()
        if name.startswith("json:") and not plain and _is_large(single_array(values))
    ]
    lists: dict[str, ListsMeta] = {}
    for field in large:
        json, empty = list_columns(field)
        empty_lists = single_array(arrays[empty]) if empty in arrays else None
        limit, wanted = columns_per_field(len(large)), member_index_of(field, indexes)
        lists[field], own, parts = seal_lists(
            len(columns), field, single_array(arrays.pop(json)), empty_lists, limit, wanted
        )
        columns.update(own)
        blocks.extend(parts)
    for name, values in arrays.items():
        tag = tag_of(name, bool(cluster_by))
        wanted = index_of(name, indexes, plain)
        encode = plain_column if plain else seal_column
        columns[name], parts = encode(len(columns), tag, single_array(values), wanted)
        blocks.extend(parts)
    first, last = (tuple(ends(row_ids).tolist()) for ends in (first_row_ids, last_row_ids))
    meta = SegmentMeta(
        table.num_rows,
        last,
        columns,
        tuple(cluster_by),
        lists,
        sparse,
        first,
        count_long_bytes(table),
        settings_digest(indexes),
    )
    blocks += closing_blocks(meta, {block.suffix: entry_of(block.value) for block in blocks})
    return SealedSegment(table.num_rows, tuple(blocks))


def _is_large(json: pa.Array) -> bool:
    """Also applies the estimate that readers make, which would otherwise ask for a rebuild."""
    offsets, _ = string_parts(json)
    return is_large(max(int(offsets[-1] - offsets[0]), text_bytes(len(json), page_rows_of(json))))


def closing_blocks(meta: SegmentMeta, entries: Mapping[bytes, bytes]) -> list[Block]:
    """Builds a segment's directory and metadata, given the entries of its other blocks."""
    return [
        Block(keyspace.COLUMNS, DIRECTORY_SUFFIX, encode_directory(entries)),
        Block(keyspace.COLUMNS, META_SUFFIX, encode_meta(meta)),
    ]


def seal_lists(
    number: int,
    field: str,
    json: pa.Array,
    empty: pa.Array | None,
    members: int | Collection[str],
    wanted: str,
) -> tuple[ListsMeta, dict[str, ColumnMeta], tuple[Block, ...]]:
    """Encodes a field's JSON as skeletons and member columns, numbered from ``number`` on.

    ``members`` are the columns to store, or a limit on their number.
    """
    split = split_lists(field, json, empty, members)
    # Readers estimate the size of the restored JSON from its rows per page.
    page_rows = page_rows_of(json)
    zones, blocks = plain_pages(number, "json", split.skeletons, page_rows)
    columns = {f"json:{field}": column_meta(number, page_rows, zones, zone_rows=PAGE_ROWS)}
    blocks += zone_blocks(number, zones)
    for name, values in split.columns():
        columns[name], own = seal_column(
            number + len(columns), tag_of(name), values, wanted, may_scale(name)
        )
        blocks += own
    return split.meta, columns, blocks


def seal_sparse(
    number: int, entries: Mapping[str, SortedEntries], wanted: str
) -> tuple[dict[str, dict[str, int]], dict[str, ColumnMeta], list[Block]]:
    """Encodes sparse columns by type. Returns their counts of entries, and the stored columns."""
    counts, columns, blocks = {}, dict[str, ColumnMeta](), list[Block]()
    for tag, own in entries.items():
        counts[tag] = {path: len(one) for path, one in own.ranges.items()}
        values, rows = sparse_names(tag)
        for name, array, kind in (values, own.values, wanted), (rows, pa.array(own.rows), NONE):
            columns[name], parts = plain_column(number + len(columns), tag_of(name), array, kind)
            blocks += parts
    return counts, columns, blocks


def seal_column(
    number: int, tag: str, values: pa.Array, wanted: str, scaled: bool = False
) -> tuple[ColumnMeta, tuple[Block, ...]]:
    """Encodes and indexes a column that has at least one value; ``wanted`` is the index kind."""
    if tag != "string":
        return plain_column(number, tag, values, wanted, scaled=scaled)
    pairs = _hashes_if_distinct(values)
    encoded = None if pairs is not None else dictionary.encode_if_it_pays(values)
    return (
        plain_column(number, tag, values, wanted, pairs)
        if encoded is None
        else coded_column(number, encoded, wanted)
    )


def _hashes_if_distinct(values: pa.Array) -> postings.HashedRows | None:
    """Returns (hash, row) pairs if a string column has too many distinct values for a dictionary.

    Returns None if a dictionary may save space. The function counts distinct hashes, which never
    overestimates the number of distinct strings. Hashes are computed only if most strings in a
    sample are distinct; otherwise it is cheaper to just try building the dictionary.
    """
    present = without_nulls(values)
    if not dictionary.repeats_little(present):
        return None
    pairs = postings.hashed_rows(hash_strings(present), valid_rows(values))
    terms_count = postings.distinct_hashes(pairs)
    return None if dictionary.pays(len(pairs), terms_count, len(values)) else pairs


def coded_column(
    number: int, encoded: dictionary.Encoded, wanted: str
) -> tuple[ColumnMeta, tuple[Block, ...]]:
    """Builds the metadata and blocks of a dictionary-encoded string column."""
    terms = encoded.terms
    zones, pages = _pages(
        number, encoded.codes, PAGE_ROWS, 0, lambda zone: zone_of_codes(zone, terms)
    )
    indexes, blocks = indexed(Column(number, "string", encoded), wanted)
    spellings = _spellings(terms, len(encoded.codes))
    meta = column_meta(number, PAGE_ROWS, zones, indexes, True, spellings, zone_rows=PAGE_ROWS)
    stored = dictionary_blocks(number, dictionary.encode_dictionary(terms))
    return meta, (*stored, *blocks, *pages, *zone_blocks(number, zones))


def template_column(
    number: int, encoded: dictionary.Encoded
) -> tuple[ColumnMeta, tuple[Block, ...]]:
    """Builds the column that stores each row's document template.

    The column has no index, because queries never search it.
    """
    zones, pages = _pages(number, encoded.codes, PAGE_ROWS, 0, _zone_without_bounds)
    terms = dictionary.encode_terms(encoded.terms)
    blocks = (*dictionary_blocks(number, [terms]), *pages, *zone_blocks(number, zones))
    return column_meta(number, PAGE_ROWS, zones, coded=True, zone_rows=PAGE_ROWS), blocks


def plain_column(
    number: int,
    tag: str,
    values: pa.Array,
    wanted: str,
    hashes: postings.HashedRows | None = None,
    scaled: bool = False,
) -> tuple[ColumnMeta, tuple[Block, ...]]:
    """Builds the metadata and blocks of a column that is not dictionary-encoded.

    ``hashes`` are the column's (hash, row) pairs, if the caller has already computed them.
    """
    page_rows = page_rows_of(values)
    index = partial(indexed, Column(number, tag, values, hashes), wanted)
    with ThreadPoolExecutor(1, "leaf-index") as thread:
        # Compressing text and filtering its words take about as long, and neither holds the GIL.
        if tag == "string" and values.nbytes >= _PARALLEL_BYTES_MIN:
            index = partial(thread.submit(index).result)
        zones, pages = plain_pages(number, tag, values, page_rows, scaled=scaled)
        indexes, blocks = index()
    strings = values.flatten() if tag == "list<string>" else values
    spellings = _spellings(strings, len(values)) if tag in ("string", "list<string>") else None
    meta = column_meta(number, page_rows, zones, indexes, False, spellings, zone_rows=PAGE_ROWS)
    return meta, (*blocks, *pages, *zone_blocks(number, zones))


def _spellings(strings: pa.Array, rows: int) -> tuple[str, ...] | None:
    """The spellings to note for a column with this many rows, given its dictionary or values."""
    if len(strings) - strings.null_count < SPELLED_STRINGS_MIN and rows < SPELLED_ROWS_MIN:
        return None
    return tuple(sorted(spellings_of(strings)))


def plain_pages(
    number: int,
    tag: str,
    values: pa.Array,
    page_rows: int,
    first_row: int = 0,
    scaled: bool = False,
) -> Pages:
    """Encodes values as pages without a dictionary, and computes their zone map entries.

    ``first_row`` is the segment row of the first value. It must be a multiple of PAGE_ROWS.
    ``scaled`` is the result of :func:`may_scale`.
    """
    zone_of_rows = _zone_without_bounds if tag == "json" else zone_of
    return _pages(number, values, page_rows, first_row, zone_of_rows, scaled)


def index_of(name: str, indexes: Iterable[IndexSetting], plain: bool = False) -> str:
    """The kind of index that the collection's settings request for a column."""
    if name in SYSTEM_COLUMNS:
        return WITHOUT_WORDS
    return NONE if plain else wanted_kind(indexes, split_column_name(name)[1])


def member_index_of(field: str, indexes: Iterable[IndexSetting]) -> str:
    """The kind of index for the members of a field."""
    return NONE if wanted_kind(indexes, field) == NONE else SELECTIVE


def may_scale(name: str) -> bool:
    """True if a column's floats may be stored as scaled integers, as those of members may."""
    return is_member(path_of(name))


def tag_of(name: str, clustered: bool = False) -> str:
    """Returns the type name (tag) of a stored column, which determines how the column is indexed.

    ``_key`` is indexed like a string; ``_doc`` and ``_log_time`` are not indexed. The flag
    ``clustered`` means that the segment is not sorted by row id. The row id column then needs an
    index, and gets a special tag.
    """
    if name == "_birth" and clustered:
        return ROW_ID
    if name in SYSTEM_COLUMNS:
        return _SYSTEM_TAGS.get(name, "system")
    return split_column_name(name)[0]


def _pages(
    number: int,
    stored: pa.Array,
    page_rows: int,
    first_row: int,
    zone_of_rows: Callable[[pa.Array], Zone],
    scaled: bool = False,
) -> Pages:
    zones, blocks = [], []
    for begin in range(0, len(stored), PAGE_ROWS):
        rows = stored.slice(begin, PAGE_ROWS)
        zone = zone_of_rows(rows)
        zones.append(zone)
        if zone.empty:
            continue
        first_page = (first_row + begin) // page_rows
        for page, data in enumerate(encode_pages(rows, page_rows, scaled), first_page):
            blocks.append(Block(keyspace.COLUMNS, suffix(number, PAGE, page), data))
    return tuple(zones), tuple(blocks)


def page_rows_of(values: pa.Array) -> int:
    """Chooses the number of rows per page for a column.

    A column of long values gets fewer rows per page, so that reading one row stays cheap.
    """
    rows = PAGE_ROWS
    if pa.types.is_primitive(values.type):
        return rows
    bytes_per_row = values.nbytes / len(values)
    while rows > PAGE_ROWS_MIN and rows * bytes_per_row > PAGE_BYTES_TARGET:
        rows //= 2
    return rows


def _zone_without_bounds(values: pa.Array) -> Zone:
    return Zone(len(values), values.null_count)
