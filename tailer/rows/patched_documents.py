"""Decodes the documents that a leaf has merged from patches.

Only the tailer has a decoder, and a leaf does not import the tailer. So the program that starts the
leaf injects this class. A merged document gets the same columns and event time as if it had been
sent whole. A leaf that splits a shard also uses it to compute each row's routing value.
"""

from collections.abc import Callable, Iterable
from functools import partial
from typing import Final

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray

from alder.catalog.model import Collection
from alder.catalog.paths import RECORD_FIELDS
from tailer.decode import DecodeLimits, JsonDecoder
from tailer.decode.engine import Engine
from tailer.rows.event_time import event_times
from tailer.rows.path_values import json_texts, key_texts
from tailer.rows.rules import rules_of


class MergedDocuments:
    """Implements :class:`alder.contract.interfaces.DocumentColumns`. One call at a time."""

    def __init__(
        self, limits: DecodeLimits, collection: Collection, known_paths: Iterable[str]
    ) -> None:
        self.size_bytes_max: Final = limits.document_size_bytes_max
        self.fields_max: Final = limits.document_fields_max
        self._time_path = collection.time_path
        self._key_path = collection.key_path
        self._shard_by_path = collection.shard_by_path
        self._rules = rules_of(collection.rules, collection.settings.envelope)
        self._decoder = JsonDecoder(limits, set(known_paths).difference(RECORD_FIELDS))
        self._engine = Engine()

    def columns(
        self, documents: pa.Array, log_times_us: NDArray[np.int64]
    ) -> tuple[pa.Table, bool]:
        """Returns ``_time`` and the field columns, and whether any value got no column.

        The table has one row per document. A document that the decoder rejects has only nulls.
        """
        decoded = self._decoder.decode(documents)
        places = np.full(len(documents), -1)
        places[decoded.kept] = np.arange(len(decoded.kept))
        fields = decoded.batch.take(pa.array(places, mask=places < 0))
        times = event_times(fields, self._time_path, log_times_us, self._rules, self._engine)
        table = pa.table(
            [pa.array(times).view(pa.timestamp("us")), *fields.columns],
            names=["_time", *fields.column_names],
        )
        return table, decoded.overflow or len(decoded.kept) < len(documents)

    def slot_texts(self, rows: pa.Table) -> pa.Array:
        """The key of each row, or else its ``shard_by`` value; null where there is none."""
        docs, rules = rows.column("_doc").combine_chunks(), self._rules
        if self._key_path:
            return rules.same_keys(key_texts(self._key_path, rows, docs, rules, self._engine))
        return json_texts(self._shard_by_path, rows, docs, rules, self._engine)


def merged_documents(
    limits: DecodeLimits,
) -> Callable[[Collection, Iterable[str]], MergedDocuments]:
    """A function that makes :class:`MergedDocuments` for one collection.

    It takes the collection, and the paths that have columns already. It can be pickled.
    """
    return partial(MergedDocuments, limits)
