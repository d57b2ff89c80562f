"""Reads the marks that the connector of a Delta or Iceberg table leaves in the log.

See :mod:`alder_common.records.lake_commits`. They apply even after the source has been removed.
"""

from dataclasses import dataclass, replace

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from alder_common.records.lake_commits import HISTORY_KEY, NOTE
from tailer.rows.row_builder import Builder, Rows
from tailer.rows.versions import NUMBER_MIN
from tailer.sources.model import Offsets, RawBatch


@dataclass(frozen=True, slots=True)
class LakeRecords:
    """Hides notes from another builder, and gives the rows of history the lowest versions."""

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
        return [replace(one, table=_with_low_versions(one.table, history)) for one in built]


def _with_low_versions(table: pa.Table, history: Offsets) -> pa.Table:
    """Shifts the versions below zero, which keeps their order. Without a version, a row has 0."""
    if "_key" not in table.column_names:
        return table
    versions = pa.repeat(0, len(table))
    if "_version" in table.column_names:
        versions, table = table["_version"], table.drop_columns("_version")
    lowered = pc.add(pc.max_element_wise(versions, 0), NUMBER_MIN)
    is_history = np.isin(table["_offset"].to_numpy(), history)
    return table.append_column("_version", pc.if_else(is_history, lowered, versions))
