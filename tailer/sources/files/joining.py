"""Joins the batches of small files, so that they are decoded and pushed like one large file."""

import time
from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import Final

import numpy as np
import pyarrow as pa

from alder.errors import AlderError
from tailer.sources.model import RawBatch, ReadLimits

_JOINING_S_MAX: Final = 1.0


def join_batches(batches: Iterator[RawBatch], limits: ReadLimits) -> Iterator[RawBatch]:
    """Joins consecutive batches of the same kind, up to the limits of a read."""
    group: list[RawBatch] = []
    kind, rows, size_bytes, until_s = None, 0, 0, 0.0
    try:
        for read in batches:
            batch = replace(read, records=_with_wide_dictionaries(read.records))
            own_kind, own_bytes = _kind(batch), batch.records.nbytes
            own_bytes += sum(len(entry.value) for entry in batch.quarantined)
            rows, size_bytes = rows + batch.end - batch.begin, size_bytes + own_bytes
            is_full = rows > limits.rows_max or size_bytes > limits.size_bytes_max
            is_other = own_kind != kind or batch.is_loss != (group or [batch])[0].is_loss
            if group and (is_full or is_other or time.monotonic() > until_s):
                yield _concatenated(group)
                group, rows, size_bytes = [], batch.end - batch.begin, own_bytes
            if not group:
                kind, until_s = own_kind, time.monotonic() + _JOINING_S_MAX
            group.append(batch)
    except AlderError:
        if group:
            yield _concatenated(group)
        raise
    if group:
        yield _concatenated(group)


def _kind(batch: RawBatch) -> object:
    """Equal for batches whose rows are decoded in the same way, together or apart."""
    records = batch.records
    if isinstance(records, pa.Table):
        schema = records.schema
        # The values of several files may not fit into a dictionary with narrow indexes.
        is_narrow = any(map(_has_narrow_dictionary, schema.types))
        return object() if is_narrow else schema.serialize().to_pybytes()
    return records.type, batch.schemas is None, batch.types is None


def _has_narrow_dictionary(kind: pa.DataType) -> bool:
    if pa.types.is_dictionary(kind):
        return bool(kind.index_type.bit_width < 32)
    return any(_has_narrow_dictionary(kind.field(at).type) for at in range(kind.num_fields))


def _with_wide_dictionaries(records: pa.Array | pa.Table) -> pa.Array | pa.Table:
    """Widens the indexes of top-level dictionaries, which pandas writes for categories."""
    for at, field in enumerate(records.schema if isinstance(records, pa.Table) else ()):
        if pa.types.is_dictionary(field.type):
            wide = pa.dictionary(pa.int32(), field.type.value_type)
            records = records.set_column(at, field.with_type(wide), records[at].cast(wide))
    return records


def _concatenated(group: Sequence[RawBatch]) -> RawBatch:
    first = group[0]
    if len(group) == 1:
        return first
    records = [batch.records for batch in group]
    is_table = isinstance(first.records, pa.Table)
    return replace(
        first,
        end=group[-1].end,
        records=pa.concat_tables(records).combine_chunks()
        if is_table
        else pa.concat_arrays(records),
        offsets=np.concatenate([batch.offsets for batch in group]),
        log_times_us=np.concatenate([batch.log_times_us for batch in group]),
        schemas=None if first.schemas is None else pa.concat_arrays([b.schemas for b in group]),
        types=None if first.types is None else pa.concat_arrays([b.types for b in group]),
        quarantined=tuple(entry for batch in group for entry in batch.quarantined),
        ranks=tuple(rank for batch in group for rank in batch.ranks),
    )
