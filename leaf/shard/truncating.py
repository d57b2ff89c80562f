"""Adds the effects of truncations (:mod:`leaf.rows.truncations`) to the write set of a push.

A shard keeps the truncations of each partition in that partition's progress record.
"""

from collections.abc import Iterable, Sequence
from dataclasses import replace
from itertools import islice
from typing import Final

import numpy as np

from alder_common.store.rocksdb import Store
from leaf.format import keyspace
from leaf.format.keyspace import StreamRecord
from leaf.rows.generations import Generations
from leaf.rows.key_map import ROW_ID, UNNUMBERED, Versions, all_versions, decode
from leaf.rows.merge_patches import name_prefix
from leaf.rows.pushed_rows import PushedRows
from leaf.rows.row_ids import pack_row_ids, streams_of
from leaf.rows.tombstones import Mask, TombstoneBlock
from leaf.rows.truncations import Truncation, generations_of, truncated
from leaf.shard.write_set import WriteSet
from leaf.snapshot.selection import are_stored
from leaf.snapshot.view import ShardView

_ENTRIES_MAX: Final = 65_536


def with_truncations(
    write_set: WriteSet,
    rows: PushedRows | None,
    pushed: Sequence[Truncation],
    records: Sequence[StreamRecord],
    before: ShardView,
    store: Store,
) -> WriteSet:
    """Applies earlier truncations to the pushed rows, and pushed truncations to all rows.

    ``records`` and ``before`` describe the shard before the push. Only a pushed truncation reads
    the whole key map. Raises AlderError(CORRUPT).
    """
    stream, source = write_set.stream, write_set.record.source
    earlier = {} if rows is None else _earlier(records, source, int(rows.numbers.min()))
    if not earlier and not pushed:
        return write_set
    blocks = [write_set.tombstones or TombstoneBlock.of_rows([])]
    new = _versions(write_set.keys.values(), blocks)
    new = new[np.isin(new[:, ROW_ID], write_set.block.table.column("_birth").to_numpy())]
    unnumbered = np.empty(0, np.int64)
    if rows is not None:
        unnumbered = pack_row_ids(stream, rows.places[rows.numbers == UNNUMBERED])
    for number, truncations in earlier.items():
        blocks.append(truncated(new, number, truncations, blocks, unnumbered, before.generations))
    if pushed:
        stored = [before.tombstones.whole()]
        old = _versions((entry for _, entry in store.scan(keyspace.KEYS)), stored)
        streams = [number for number, record in enumerate(records) if record.source == source]
        old = old[np.isin(streams_of(old[:, ROW_ID]), streams) & are_stored(before, old[:, ROW_ID])]
        every = _distinct([old, new])
        known = [*stored, *blocks]
        blocks.append(truncated(every, stream, pushed, known, unnumbered, before.generations))
    record = replace(write_set.record, truncations=(*write_set.record.truncations, *pushed))
    write_set = replace(write_set.with_tombstones(blocks[1:], before), record=record)
    if not any(one.generation for one in pushed):
        return write_set
    after = (one.truncations for one in (*records[:stream], record, *records[stream + 1 :]))
    return replace(write_set, view=replace(write_set.view, generations=generations_of(after)))


def current_documents(
    store: Store, generations: Generations, names: Sequence[bytes]
) -> list[bytes | None]:
    """Reads the documents that patches build on, except those from before a TRUNCATE."""
    documents = store.get_many(keyspace.LIVING, names)
    if not generations:
        return documents
    size = len(name_prefix(0))
    entries = store.get_many(keyspace.KEYS, [name[size:] for name in names])
    for at, (name, entry) in enumerate(zip(names, entries, strict=True)):
        stream = int.from_bytes(name[:size])
        last = decode(entry).get(stream)
        if last and generations.of_row(last.row_id) < generations.newest(stream):
            documents[at] = None
    return documents


def may_be_truncated(records: Sequence[StreamRecord], stream: int, rows: PushedRows) -> Mask:
    """A mask of the redriven rows of a partition that a truncation might have deleted."""
    earlier = _earlier(records, records[stream].source, UNNUMBERED)
    numbers = [one.number for truncations in earlier.values() for one in truncations]
    places = [one.place for one in records[stream].truncations]
    mask: Mask = rows.places < max(places, default=0)
    return mask | (rows.numbers <= max(numbers)) if numbers else mask


def _earlier(
    records: Sequence[StreamRecord], source: str, number_min: int
) -> dict[int, list[Truncation]]:
    """The truncations that can delete a new row with at least this version, by partition."""
    lowest = max(number_min, UNNUMBERED + 1)
    return {
        stream: found
        for stream, record in enumerate(records)
        if record.source == source
        and (found := [one for one in record.truncations if one.number >= lowest])
    }


def _versions(entries: Iterable[bytes], tombstones: Sequence[TombstoneBlock]) -> Versions:
    """Collects the latest versions from key map entries, and the replaced ones from tombstones."""
    parts = [np.empty((0, 3), np.int64)]
    remaining = iter(entries)
    while chunk := list(islice(remaining, _ENTRIES_MAX)):
        parts.append(all_versions(chunk)[0])
    for block in tombstones:
        versions = np.stack([block.deleted, block.numbers, block.times], axis=1)
        parts.append(versions[block.by_key])
    return _distinct(parts)


def _distinct(parts: Sequence[Versions]) -> Versions:
    versions = np.concatenate(parts)
    distinct: Versions = versions[np.unique(versions[:, ROW_ID], return_index=True)[1]]
    return distinct
