"""Adds old segments to a closed replica, far faster than loading their rows would.

Each is a copy of a real segment's metadata, with earlier times, in a file of its own. It has no
other blocks, so a query that reads one fails.
"""

from contextlib import closing
from dataclasses import replace
from pathlib import Path
from typing import Final

from alder_common.store.rocksdb import Store
from leaf.format import keyspace
from leaf.format.keyspace import SegmentEntry
from leaf.format.meta_block import decode_meta, encode_meta
from leaf.format.segment_meta import META_SUFFIX, ColumnMeta
from leaf.settings import LeafSettings

_TIME_COLUMNS: Final = ("_time", "_log_time", "int:time_us")
_STEP_US: Final = 86_400_000_000
_SETTINGS: Final = LeafSettings()
_FINAL_BYTES: Final = _SETTINGS.segment_bytes_max * _SETTINGS.old_segment_factor
"""A segment of this size is never merged."""


def add_old_segments(replica: Path, total: int) -> None:
    """Adds segments before the existing ones, until there are ``total``."""
    with closing(Store(replica, keyspace.FAMILIES)) as store:
        manifest = keyspace.decode_manifest(store.get(keyspace.META, keyspace.MANIFEST_KEY) or b"")
        real = max(manifest.segments, key=lambda one: one.rows)
        data = store.get(keyspace.COLUMNS, keyspace.number_key(real.segment) + META_SUFFIX)
        meta, added = decode_meta(data or b"", "the segment"), []
        for number in range(manifest.segment_next, manifest.segment_next + total):
            if (days := total - len(manifest.segments) - len(added)) <= 0:
                break
            times = {name: _earlier(meta.columns[name], days) for name in _TIME_COLUMNS}
            batch, key = store.batch(), keyspace.number_key(number) + META_SUFFIX
            batch.put(
                keyspace.COLUMNS, key, encode_meta(replace(meta, columns={**meta.columns, **times}))
            )
            store.write_unlogged(batch)
            store.flush(keyspace.COLUMNS)
            added.append(SegmentEntry(number, real.rows, _FINAL_BYTES))
        manifest = replace(
            manifest,
            segment_next=manifest.segment_next + len(added),
            segments=(*added, *manifest.segments),
        )
        batch = store.batch()
        batch.put(keyspace.META, keyspace.MANIFEST_KEY, keyspace.encode_manifest(manifest))
        store.write(batch)


def _earlier(column: ColumnMeta, days: int) -> ColumnMeta:
    bounds, shift = column.bounds, days * _STEP_US
    moved = replace(bounds, low=int(bounds.low or 0) - shift, high=int(bounds.high or 0) - shift)
    return replace(column, bounds=moved, common=None)
