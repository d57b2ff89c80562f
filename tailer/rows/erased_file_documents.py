"""Leaves out the rows of files whose documents were erased from a collection without a key.

A rewritten, compacted or moved file gets new offsets, so the locations in the receipt miss its
rows. They are recognized by their hashes, before any of their bytes reach a leaf.
"""

from collections.abc import Callable
from dataclasses import dataclass, field, replace
from functools import cached_property, lru_cache
from typing import Final

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray

from alder.catalog.erasures import Erasure
from alder.catalog.model import Collection
from alder.catalog.positions import PartitionKey
from alder_common.records.row_layout import LAYOUTS
from alder_common.sql.document_hash import stable_document_hash_sql
from tailer.decode import TableDecoder
from tailer.decode.engine import Engine, one_array
from tailer.rows.row_builder import Builder, Rows
from tailer.sources.model import RawBatch

_HASH: Final = f"coalesce({stable_document_hash_sql('v')}, 0)"
"""The row of a deletion has no document."""


@dataclass(eq=False)
class WithoutErasedDocuments:
    """Filters the rows of another builder. ``current`` returns the collection with its erasures."""

    documents: Builder
    current: Callable[[], Collection]
    key: PartitionKey
    _engine: Engine = field(default_factory=Engine)

    def build(self, raw: RawBatch) -> list[Rows]:
        """Converts a batch to rows."""
        return [self._filter(rows, raw) for rows in self.documents.build(raw)]

    def _filter(self, rows: Rows, raw: RawBatch) -> Rows:
        erasures = tuple(
            erasure
            for erasure in self.current().erasures
            if erasure.document_hashes and erasure.searched[self.key] < rows.range.end
        )
        if not (erasures and len(rows.table)):
            return rows
        offsets = rows.table["_offset"].to_numpy()
        hashes = self._engine.map(_HASH, self._texts(rows.table, raw)).to_numpy()
        erased, begins = _erased_documents(erasures, self.key)
        slots = erased.searchsorted(hashes) % len(erased)
        # An equal row that the statement has tested and left must also stay in a rebuild.
        is_kept = (erased[slots] != hashes) | (offsets < begins[slots])
        if is_kept.all():
            return rows
        return replace(rows, table=rows.table.filter(is_kept), slots=rows.slots[is_kept])

    def _texts(self, table: pa.Table, raw: RawBatch) -> pa.Array:
        """The document of each row. A row with a layout has no text of its own."""
        if LAYOUTS not in table.column_names:
            return one_array(table["_doc"])
        indices = raw.offsets.searchsorted(table["_offset"].to_numpy())
        return one_array(self._tables.documents(raw.records).take(indices))

    @cached_property
    def _tables(self) -> TableDecoder:
        return TableDecoder()


@lru_cache(maxsize=4)
def _erased_documents(
    erasures: tuple[Erasure, ...], key: PartitionKey
) -> tuple[NDArray[np.uint64], NDArray[np.int64]]:
    """The sorted hashes, and the offset from which each applies. The earliest one comes first."""
    parts = [np.frombuffer(erasure.document_hashes, "<u8") for erasure in erasures]
    begins = np.repeat([erasure.searched[key] for erasure in erasures], list(map(len, parts)))
    hashes = np.concatenate(parts)
    order = np.argsort(hashes, kind="stable")
    return hashes[order], begins[order]
