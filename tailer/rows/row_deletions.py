"""Passes the log's deletions, truncations, erasures, clock records and folds to every shard.

A row's location does not tell its slot, which may come from its key or another value. Erased
records are left out.
"""

from dataclasses import dataclass, replace

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from alder_common.records.change_events import CHANGE, NEW_GENERATION
from alder_common.records.erasures import ERASED
from alder_common.records.for_all_shards import decode_instruction
from alder_common.records.row_deletions import DELETION, MARKER, decode_truncation
from tailer.rows.deletes import delete_rows
from tailer.rows.routing import EVERY_SLOT
from tailer.rows.row_builder import Builder, Rows
from tailer.sources.model import RawBatch


@dataclass(frozen=True, slots=True)
class DeletingBuilder:
    """Hides deletion records from another builder. An invalid one goes to quarantine there."""

    documents: Builder
    has_versions: bool = False
    has_ordinals: bool = False
    """A transformation makes several documents from one record, so every row needs a number."""

    def build(self, raw: RawBatch) -> list[Rows]:
        """Converts a batch to rows, with one more row for each deletion record."""
        if isinstance(raw.records, pa.Table):
            return self.documents.build(raw)
        marked = pc.starts_with(raw.records, MARKER[:1])
        if not marked.true_count:
            return self.documents.build(raw)
        is_deletion, is_truncation = np.zeros((2, len(marked)), np.bool_)
        is_erased = np.asarray(pc.equal(raw.records, ERASED))
        for at in np.flatnonzero(np.asarray(marked) & ~is_erased).tolist():
            value = raw.records[at].as_py()
            is_deletion[at] = decode_instruction(value) is not None
            is_truncation[at] = self.has_versions and decode_truncation(value) > 0
        added = _deletion_rows(raw.where(is_deletion))
        if is_truncation.any():
            truncations = _truncation_rows(raw.where(is_truncation))
            if self.has_ordinals:
                truncations = truncations.append_column("_ordinal", pa.repeat(0, len(truncations)))
            added = pa.concat_tables([added, truncations], promote_options="default")
        built = self.documents.build(raw.where(~(is_deletion | is_truncation | is_erased)))
        return [_with(rows, added) for rows in built]


def _deletion_rows(raw: RawBatch) -> pa.Table:
    times = pa.array(raw.log_times_us, pa.timestamp("us"))
    return pa.table({"_offset": raw.offsets, "_log_time": times, DELETION: raw.records})


def _truncation_rows(raw: RawBatch) -> pa.Table:
    generations = pa.array(map(decode_truncation, raw.records.to_pylist()), pa.int64())
    keys = pa.repeat("", len(generations))
    rows = delete_rows(raw.offsets, raw.log_times_us, keys, generations)
    return rows.append_column(CHANGE, pa.repeat(NEW_GENERATION, len(generations)))


def _with(rows: Rows, for_all_shards: pa.Table) -> Rows:
    offsets = for_all_shards["_offset"].to_numpy()
    added = for_all_shards.filter((offsets >= rows.range.begin) & (offsets < rows.range.end))
    table = pa.concat_tables([rows.table, added], promote_options="default")
    slots = np.append(rows.slots, np.full(added.num_rows, EVERY_SLOT, np.int32))
    order = np.argsort(table.column("_offset").to_numpy(), kind="stable")
    return replace(rows, table=table.take(order), slots=slots[order])
