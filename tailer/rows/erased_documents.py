"""Finds the documents of a table whose keys were erased, before they reach the log."""

from collections.abc import Callable
from dataclasses import dataclass

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray

from alder.catalog.model import LOG_SOURCE, Collection
from tailer.rows.erased_records import are_erased
from tailer.rows.factory import builder_of
from tailer.settings import TailerSettings
from tailer.sources.model import RawBatch


@dataclass(frozen=True, slots=True)
class ErasedDocuments:
    """``current`` returns the collection as the catalog has it now."""

    current: Callable[[], Collection]
    settings: TailerSettings

    def find(self, texts: pa.Array, types: str | None) -> NDArray[np.bool_] | None:
        """Decodes documents as the log's reader will. None if no key was erased. Blocks."""
        if not (collection := self.current()).has_erased_keys:
            return None
        offsets, is_erased = np.arange(len(texts)), np.zeros(len(texts), np.bool_)
        declared = pa.repeat(types, len(texts)) if types else None
        raw = RawBatch(0, len(texts), texts.cast(pa.binary()), offsets, offsets, types=declared)
        builder = builder_of(collection, LOG_SOURCE, 0, self.settings, ())
        while raw.begin < raw.end:
            for rows in builder.build(raw):
                if len(table := rows.table):
                    erased = are_erased(collection, table["_key"])
                    is_erased[table["_offset"].to_numpy()[erased]] = True
                raw = raw.since(rows.range.end)
        return is_erased
