"""Decodes the documents that a leaf produces by applying merge patches.

Only the tailer has a decoder, and a leaf must not import the tailer. So the program that starts the
leaf injects :class:`MergedDocuments`. A merged document gets the same columns and event time as if
it had been sent whole. During a shard split, the leaf also uses that class to compute the routing
value of each row.
"""

import logging
from collections.abc import Callable, Iterable
from functools import partial
from typing import Final

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray

from alder.arrow_take import take_table_rows
from alder.catalog.model import Collection
from alder.catalog.paths import RECORD_FIELDS
from alder_common.catalog.sharding import Sharding
from tailer.decode import DecodeLimits, JsonDecoder
from tailer.decode.engine import Engine
from tailer.decode.failures import is_temporary
from tailer.decode.json.sent_types import with_sent_types
from tailer.decode.key_forms import key_reader
from tailer.rows.event_time import event_times, time_column
from tailer.rows.path_values import key_texts, shard_by_texts

logger = logging.getLogger(__name__)


class MergedDocuments:
    """Decodes documents for a leaf, after the leaf has applied merge patches to them.

    Implements :class:`alder_common.interfaces.tiers.DocumentColumns`. Calls must not overlap.
    """

    def __init__(
        self, limits: DecodeLimits, collection: Collection, known_paths: Iterable[str]
    ) -> None:
        self.size_bytes_max: Final = limits.document_size_bytes_max
        self.fields_max: Final = limits.document_fields_max
        self._time_path = collection.time_path
        self._sharding = Sharding.of(collection)
        self._zone = collection.settings.time_zone
        self._of_database = bool(collection.settings.envelope)
        known = set(known_paths).difference(RECORD_FIELDS)
        self._decoder = JsonDecoder(limits, known)
        self._engine = Engine()
        self._limits = limits

    def forget_fields(self) -> None:
        """Makes the fields of earlier documents no longer count towards the limit on fields."""
        self._decoder = JsonDecoder(self._limits, engine=self._decoder.engine)

    def columns(
        self, documents: pa.Array, arrivals_us: NDArray[np.int64], types: pa.Array | None = None
    ) -> tuple[pa.Table, bool]:
        """Decodes documents into a table with ``_time`` and the field columns.

        The table has one row per document. A document that the decoder rejects, or fails on, is
        null in all field columns. Also returns a flag, which is true if there was such a document
        or if the limit on fields left a value without a column.
        """
        try:
            return self._columns(documents, arrivals_us, types)
        except Exception as error:
            if is_temporary(error) or not len(documents):
                raise
            self._engine.reset()
            if len(documents) == 1:
                # Its patches are applied already, so it can't go to quarantine.
                logger.exception("a patched document can't be decoded, and gets no columns")
                return self._columns(pa.array(["{}"]), arrivals_us, None)[0], True
        middle = len(documents) // 2
        (first, lacks), (second, lacks_too) = (
            self.columns(documents[at], arrivals_us[at], None if types is None else types[at])
            for at in (slice(middle), slice(middle, None))
        )
        table = pa.concat_tables([first, second], promote_options="default").combine_chunks()
        return table.select(["_time", *sorted(table.column_names[1:])]), lacks or lacks_too

    def _columns(
        self, documents: pa.Array, arrivals_us: NDArray[np.int64], types: pa.Array | None
    ) -> tuple[pa.Table, bool]:
        decoded = self._decoder.decode(documents)
        if types is not None:
            kept = documents.take(pa.array(decoded.kept))
            decoded = with_sent_types(decoded, kept, types, self._engine)
        fields = decoded.batch
        if len(decoded.kept) < len(documents):
            places = np.full(len(documents), -1)
            places[decoded.kept] = np.arange(len(decoded.kept))
            fields = take_table_rows(fields, pa.array(places, mask=places < 0))
        path, engine, keys = self._time_path, self._engine, self._decoder.top_level_keys
        found = event_times(fields, path, engine, documents, self._zone, self._of_database)
        times = time_column(found, path, arrivals_us, documents, keys, engine)
        table = pa.table([times, *fields.columns], names=["_time", *fields.column_names])
        return table, decoded.overflow or len(decoded.kept) < len(documents)

    def slot_texts(self, rows: pa.Table) -> pa.Array:
        """Returns the text that determines each row's slot: ``shard_by``, or else its key.

        The text is null for a row that has no such value.
        """
        docs, reader = rows.column("_doc").combine_chunks(), key_reader(self._sharding.key_form)
        if (texts := shard_by_texts(self._sharding, rows, docs, self._engine)) is not None:
            return texts
        return reader.normalize(key_texts(self._sharding.path, rows, docs, reader, self._engine))


def merged_documents(
    limits: DecodeLimits,
) -> Callable[[Collection, Iterable[str]], MergedDocuments]:
    """Returns a picklable factory for :class:`MergedDocuments`.

    The factory takes a collection, and the paths that already have columns in that collection.
    """
    return partial(MergedDocuments, limits)
