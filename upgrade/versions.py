"""The step that rewrites versions which are times, from microseconds to today's numbers.

Otherwise every new record would have a higher version than all stored ones, even a late record. A
version is stored in the key map, in tombstones, and with the documents that patches apply to.
"""

import struct
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from typing import Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from alder.catalog.field_types import column_name
from leaf.format import keyspace
from leaf.rows import key_map
from leaf.rows.tombstones import TombstoneBlock
from leaf.segment.files import SegmentFiles
from leaf.segment.page_cache import PageCache
from leaf.snapshot.selection import SelectedRows, parts_of, stored_column
from upgrade.stored_replica import PROGRESS_PREFIX, Entries, StoredReplica

RULES: Final = 3
"""The first version of the rules with today's numbers."""
Numbers = NDArray[np.int64]
Scale = Callable[[Numbers], Numbers]
_EXACT_US: Final = 8_800_000_000_000_000
"""Times this close to 1970 count in nanoseconds; see :mod:`tailer.rows.text_versions`."""
_TIME_US_MIN: Final = 10**11
"""Among integers, a lower number whose row is gone is not taken for a time in 1970."""
_TIME_TAGS: Final = frozenset({"timestamp", "timestamp_ns", "date"})
_NUMBER: Final = struct.Struct(">q")
_RUNS_DONE: Final = PROGRESS_PREFIX + b"archived tombstones"


def scale_time_versions(replica: StoredReplica) -> None:
    """Rewrites the versions of a replica, if any of them is a time."""
    if (scale := find_scale(replica)) is None:
        return
    replica.check_free_space(replica.store.size_bytes())
    replica.rewrite("keys", keyspace.KEYS, b"", partial(_scale_keys, scale))
    replica.rewrite("documents", keyspace.LIVING, b"", partial(_scale_documents, scale))
    prefix = keyspace.TOMBSTONE_PREFIX
    replica.rewrite("tombstones", keyspace.META, prefix, partial(_scale_blocks, scale))
    if replica.store.get(keyspace.META, _RUNS_DONE) is None:
        _scale_runs(scale, replica)


def find_scale(replica: StoredReplica) -> Scale | None:
    """Decides by the stored rows which numbers are times, because a number does not show that."""
    settings = replica.collection.settings
    if not (path := settings.version_path):
        return None
    if settings.envelope:
        if not path.startswith("after."):
            return None  # The other versions of an envelope were integers.
        path = path.removeprefix("after.")
    tags = replica.view.schema.fields.get(path, frozenset())
    if not tags & {"string", *_TIME_TAGS}:
        return None
    has_times, has_strings, integers = bool(tags & _TIME_TAGS), False, [np.empty(0, np.int64)]
    for part in parts_of(replica.view):
        rows = SelectedRows(part, None)
        texts = stored_column(rows, column_name("string", path)).cast(pa.string()).drop_null()
        is_integer = pc.match_substring_regex(texts, "^[0-9]{1,18}$")
        # Debezium's integers for times were converted to strings with a space instead of a T.
        is_time = pc.match_substring(texts, "T") if settings.envelope else pc.invert(is_integer)
        has_times |= bool(pc.any(is_time).as_py())
        has_strings |= len(texts) > 0
        for column in (texts.filter(is_integer), stored_column(rows, column_name("int", path))):
            integers.append(np.unique(column.cast(pa.int64()).drop_null().to_numpy()))
    if has_strings and not has_times:
        return None
    # Without a stored string, all rows that had one are gone.
    return partial(_scale, np.unique(np.concatenate(integers)), not has_times)


def _scale(integers: Numbers, is_guess: bool, numbers: Numbers) -> Numbers:
    """Converts all numbers but the sorted ``integers``, which were not times."""
    is_time = numbers != key_map.UNNUMBERED
    if len(integers) or is_guess:
        is_time &= np.abs(numbers) >= _TIME_US_MIN
    if len(integers):
        is_time &= integers[np.searchsorted(integers, numbers) % len(integers)] != numbers
    near = np.clip(numbers, -_EXACT_US, _EXACT_US)
    return np.where(is_time, near * 1_000 + (numbers - near), numbers)


def _scale_keys(scale: Scale, entries: Entries) -> Entries:
    versions, _ = key_map.all_versions(list(entries.values()))
    versions[:, key_map.NUMBER] = scale(versions[:, key_map.NUMBER])
    return key_map.with_versions(entries, versions)


def _scale_documents(scale: Scale, entries: Entries) -> Entries:
    numbers = np.array([_NUMBER.unpack_from(value)[0] for value in entries.values()], np.int64)
    return {
        key: _NUMBER.pack(number) + value[_NUMBER.size :]
        for (key, value), number in zip(entries.items(), scale(numbers).tolist(), strict=True)
    }


def _scale_tombstones(scale: Scale, block: TombstoneBlock) -> TombstoneBlock:
    return TombstoneBlock(block.deleted, block.deleted_by, block.times, scale(block.numbers))


def _scale_blocks(scale: Scale, entries: Entries) -> Entries:
    return {
        key: keyspace.encode_tombstones(_scale_tombstones(scale, keyspace.decode_tombstones(value)))
        for key, value in entries.items()
    }


def _scale_runs(scale: Scale, replica: StoredReplica) -> None:
    """Writes new runs of archived tombstones. The next opening deletes those that are not used."""
    manifest = replica.state.manifest
    files = SegmentFiles(replica.store, replica.name, PageCache(0), manifest.segment_next)
    numbers = []
    for run in replica.view.tombstones.archive.runs:
        tombstones = TombstoneBlock.merged(map(run.read, range(len(run.pages))))
        numbers.append(files.add_run(_scale_tombstones(scale, tombstones)).number)
        replica.report("runs of tombstones", len(numbers), len(manifest.runs))
    manifest = replace(manifest, runs=tuple(numbers), segment_next=files.new_number())
    batch = replica.store.batch()
    batch.put(keyspace.META, keyspace.MANIFEST_KEY, keyspace.encode_manifest(manifest))
    batch.put(keyspace.META, _RUNS_DONE, b"")
    replica.store.write(batch)
