"""Reads the marks that the connector of a Delta or Iceberg table leaves in the log.

See :mod:`alder_common.records.lake_commits`. They apply even after the source has been removed.
"""

from dataclasses import dataclass, replace
from typing import Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from alder_common.records.change_events import FILE_RANK
from alder_common.records.lake_commits import HISTORY_KEY, NOTE, TABLE_KEY
from tailer.rows.row_builder import Builder, Rows
from tailer.sources.model import RawBatch

_MARKS: Final = pa.array([HISTORY_KEY, TABLE_KEY])
_ABOVE_HISTORY: Final = 1 << 58
"""Exceeds every log time."""


@dataclass(frozen=True, slots=True)
class LakeRecords:
    """Hides notes from another builder, and ranks the rows of tables."""

    documents: Builder

    def build(self, raw: RawBatch) -> list[Rows]:
        """Converts a batch to rows."""
        if isinstance(raw.records, pa.Table):
            return self.documents.build(raw)
        if (is_note := pc.starts_with(raw.records, NOTE)).true_count:
            raw = raw.where(~np.asarray(is_note))
        built = self.documents.build(raw)
        if raw.keys is None or (marks := pc.index_in(raw.keys, _MARKS)).null_count == len(marks):
            return built
        ranks = pc.add(pc.multiply(marks.cast(pa.int64()), _ABOVE_HISTORY), raw.log_times_us)
        return [replace(one, table=_with_ranks(one.table, raw, ranks)) for one in built]


def _with_ranks(table: pa.Table, raw: RawBatch, ranks: pa.Array) -> pa.Table:
    if "_key" not in table.column_names:
        return table
    return table.append_column(FILE_RANK, ranks.take(raw.offsets.searchsorted(table["_offset"])))
