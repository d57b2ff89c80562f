"""Computes the slot of each stored row, which decides the row's shard after a split.

A row's slot is not stored, so this module computes it again by the same rules as the tailer.
"""

from collections.abc import Iterable
from functools import cached_property

import numpy as np
import pyarrow as pa

from alder.catalog.model import Collection
from alder.common_errors import unsupported
from alder_common.catalog.sharding import Sharding
from alder_common.catalog.slots import slots_of_offsets
from alder_common.interfaces.tiers import DocumentColumns, MakeDocumentColumns
from leaf.reshard.parent import Slots
from leaf.rows.duplicate_rows import pushed_key
from leaf.rows.row_ids import RowIds, Streams, streams_of


class SlotFinder:
    """Computes the slots of rows by the sharding rules of one collection."""

    def __init__(self, collection: Collection, documents: MakeDocumentColumns | None) -> None:
        self._collection = collection
        self._sharding = Sharding.of(collection)
        self._make_documents = documents

    def of_rows(self, streams: Streams, rows: pa.Table) -> Slots:
        """Computes the slot of each row.

        The slot follows from the row's key if the collection has one, otherwise from its
        ``shard_by`` value, and otherwise from its offset.
        """
        if self._collection.keyed:
            return self.of_keys(rows.column("_key").cast(pa.binary()).to_pylist())
        slots = _of_offsets(streams, rows.column("_birth").to_numpy())
        return self.of_documents(rows, slots) if self._collection.shard_by_path else slots

    def of_keys(self, keys: Iterable[bytes]) -> Slots:
        """Computes the slot of each stored key."""
        return self._sharding.slots_of_keys([*map(pushed_key, keys)])

    def of_documents(self, rows: pa.Table, otherwise: Slots) -> Slots:
        """Computes the slot of each document from its key or its ``shard_by`` value.

        A document without such a value gets its slot from the array of fallback slots (the argument
        ``otherwise``).
        """
        texts = self._documents.slot_texts(rows)
        slots = otherwise.copy()
        has_value = texts.is_valid().to_numpy(zero_copy_only=False)
        slots[has_value] = self._sharding.slots_of_texts(texts.drop_null())
        return slots

    @cached_property
    def _documents(self) -> DocumentColumns:
        if self._make_documents is None:
            raise unsupported(
                "this leaf was started without a document decoder, so it can't compute the slots "
                "of rows"
            )
        return self._make_documents(self._collection, ())


def _of_offsets(streams: Streams, row_ids: RowIds) -> Slots:
    slots = np.zeros(len(row_ids), dtype=np.int32)
    numbers = streams_of(row_ids)
    for stream in np.unique(numbers):
        mine, (source, partition) = numbers == stream, streams[stream]
        slots[mine] = slots_of_offsets(source, partition, streams.offsets_of(row_ids[mine]))
    return slots
