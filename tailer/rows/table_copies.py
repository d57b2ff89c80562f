"""Leaves out the records of other copies of a table; see :mod:`alder.catalog.table_copy`.

Each record names its copy, so the result does not depend on when a tailer learns of a new one.
"""

from dataclasses import dataclass, replace
from typing import Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from alder_common.records.change_events import COPY
from tailer.rows.row_builder import Builder, Rows
from tailer.sources.model import RawBatch

EVERY_COPY: Final = -1


@dataclass(frozen=True, slots=True)
class OfOneCopy:
    """Shows another builder only the copy that starts at ``begin``, and records of no copy."""

    documents: Builder
    begin: int

    def build(self, raw: RawBatch) -> list[Rows]:
        """Converts these records of a batch to rows."""
        if isinstance(raw.records, pa.Table) or self.begin == EVERY_COPY:
            return self.documents.build(raw)
        marked, own = COPY.encode(), f"{COPY}{self.begin},".encode()
        is_other = pc.and_not(pc.starts_with(raw.records, marked), pc.starts_with(raw.records, own))
        if is_other.true_count:
            raw = raw.where(~np.asarray(is_other.fill_null(False)))
        kept = (q for q in raw.quarantined if q.value.startswith(own) == q.value.startswith(marked))
        return self.documents.build(replace(raw, quarantined=tuple(kept)))
