"""Ranks the rows of files in a collection with a key, and leaves out erased keys."""

from collections.abc import Callable
from dataclasses import dataclass, replace

import numpy as np
import pyarrow as pa

from alder.catalog.model import Collection
from alder_common.records.change_events import FILE_RANK
from tailer.rows.erased_records import are_erased
from tailer.rows.row_builder import Builder, Rows
from tailer.sources.model import RawBatch


@dataclass(frozen=True, slots=True)
class FileRows:
    """Changes the rows of another builder. ``current`` returns the collection with its erasures."""

    documents: Builder
    current: Callable[[], Collection]

    def build(self, raw: RawBatch) -> list[Rows]:
        """Converts a batch to rows."""
        return [self._without_erased(_with_ranks(one, raw)) for one in self.documents.build(raw)]

    def _without_erased(self, rows: Rows) -> Rows:
        collection = self.current()
        if not (len(rows.table) and collection.has_erased_keys):
            return rows
        is_erased = are_erased(collection, rows.table["_key"])
        return replace(rows, table=rows.table.filter(~is_erased), slots=rows.slots[~is_erased])


def _with_ranks(rows: Rows, raw: RawBatch) -> Rows:
    if not (raw.ranks and len(rows.table)):
        return rows
    begins, ranks = np.asarray(raw.ranks, np.int64).T
    own = ranks[begins.searchsorted(rows.table["_offset"].to_numpy(), "right") - 1]
    return replace(rows, table=rows.table.append_column(FILE_RANK, pa.array(own)))
