"""Leaves out the erased records of files and topics, which Alder can't change.

The shards also learn of them from the log. But without this filter, a rebuild would first write
them to disk again, and would keep them if the log no longer has the erasure record.
"""

from dataclasses import dataclass, replace
from functools import lru_cache

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray

from alder.catalog.erasures import Erasure
from alder.catalog.model import Collection
from alder.catalog.positions import PartitionKey
from alder_common.records.erasures import RecordSet, hash_keys
from tailer.rows.row_builder import Builder, Rows
from tailer.sources.model import RawBatch


@dataclass(frozen=True, slots=True)
class WithoutErased:
    """Hides the erased records of one partition from another builder."""

    documents: Builder
    erased: RecordSet
    key: PartitionKey

    def build(self, raw: RawBatch) -> list[Rows]:
        """Converts the other records of a batch to rows."""
        if len(erased := self.erased.between(self.key, raw.begin, raw.end)):
            kept = tuple(one for one in raw.quarantined if one.offset not in erased)
            raw = replace(raw.where(~np.isin(raw.offsets, erased)), quarantined=kept)
        return self.documents.build(raw)


def are_erased(collection: Collection, keys: pa.Array | pa.ChunkedArray) -> NDArray[np.bool_]:
    """A mask of the keys that were erased, which a rewritten file must not bring back."""
    hashes = hash_keys(keys.cast(pa.binary()).fill_null(b"").to_pylist())
    erased = _erased_keys(collection.erasures)
    mask: NDArray[np.bool_] = erased[erased.searchsorted(hashes) % len(erased)] == hashes
    return mask


@lru_cache(maxsize=4)
def _erased_keys(erasures: tuple[Erasure, ...]) -> NDArray[np.int64]:
    return np.sort(np.frombuffer(b"".join(one.key_hashes for one in erasures), "<i8"))


@lru_cache(maxsize=4)
def erased_records(erasures: tuple[Erasure, ...]) -> RecordSet:
    """The records of a collection's erasures, decoded once for all its partitions."""
    return RecordSet.union(RecordSet.decode(one.records) for one in erasures)
