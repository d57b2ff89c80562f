"""Reads the marks that the connector of a Delta or Iceberg table leaves in the log.

See :mod:`alder_common.records.lake_commits`. They apply even after the source has been removed.
"""

from dataclasses import dataclass, replace

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from alder_common.records.change_events import CHANGE
from alder_common.records.lake_commits import HISTORY_CHANGE, HISTORY_KEY, NOTE
from tailer.rows.row_builder import Builder, Rows
from tailer.sources.model import Offsets, RawBatch


@dataclass(frozen=True, slots=True)
class LakeRecords:
    """Hides notes from another builder, and marks the rows of history."""

    documents: Builder

    def build(self, raw: RawBatch) -> list[Rows]:
        """Converts a batch to rows."""
        if isinstance(raw.records, pa.Table):
            return self.documents.build(raw)
        if (is_note := pc.starts_with(raw.records, NOTE)).true_count:
            raw = raw.where(~np.asarray(is_note))
        built = self.documents.build(raw)
        if raw.keys is None or not (is_history := pc.equal(raw.keys, HISTORY_KEY)).true_count:
            return built
        history = raw.offsets[np.asarray(is_history.fill_null(False))]
        return [replace(one, table=_with_marks(one.table, history)) for one in built]


def _with_marks(table: pa.Table, history: Offsets) -> pa.Table:
    if "_key" not in table.column_names:
        return table
    is_history = np.isin(table["_offset"].to_numpy(), history)
    return table.append_column(CHANGE, pc.if_else(is_history, HISTORY_CHANGE, None))
