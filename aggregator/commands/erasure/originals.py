"""Searches the parts of records that no row has, and which the query of an ERASE so can't test.

These are the fields of deletion records, the ``before`` images of change events, conditional
patches that had no effect, and the keys of tombstones. A match is erased with the other versions of
its key, because erasing a deletion alone would bring back the deleted row.
"""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field

import numpy as np
import orjson
import pyarrow as pa
import pyarrow.compute as pc

from aggregator.commands.erasure import conditions
from aggregator.commands.log_reading import records_before
from aggregator.commands.model import Server
from aggregator.execution.model import Run
from alder.catalog import paths
from alder.catalog.model import LOG_SOURCE, Collection
from alder.catalog.positions import PartitionKey, PositionVector
from alder.conversion.log_records import VALUE
from alder.v1.erasure_pb2 import EraseRequest, FindRecordsRequest, FindRecordsResponse, KeySearch
from alder_common.records import patch_modes
from alder_common.records.erasures import Offsets, RecordSet, text_matches
from alder_common.syntax import tree
from alder_common.syntax.nodes import Expression

AskLeaves = Callable[[FindRecordsRequest], Awaitable[Sequence[FindRecordsResponse]]]


@dataclass(eq=False, repr=False)
class Originals:
    """The search for one statement. Call :meth:`keys`, and then :meth:`report`."""

    run: Run
    server: Server
    collection: Collection
    condition: Expression
    alias: str
    in_earlier_copies: list[tuple[PartitionKey, Offsets]] = field(default_factory=list)
    """Matches in earlier copies of a followed table, on which no row depends."""
    _matches: list[tuple[PartitionKey, Offsets]] = field(default_factory=list)
    _conditional: list[tuple[PartitionKey, Offsets]] = field(default_factory=list)
    _has_untested_tombstones: bool = False

    async def keys(self, at: PositionVector, matched: RecordSet, ask: AskLeaves) -> list[str]:
        """The further keys whose versions can be erased. ``matched`` are the matching rows."""
        collection, settings = self.collection, self.collection.settings
        if not collection.keyed:
            return []
        # After a transformation, the condition's names are not those of the records.
        has_other_parts = collection.deletion_flag or settings.envelope or settings.merge
        if has_other_parts and not settings.transform_sql:
            for (source, partition), end in at.offsets.items():
                if source == LOG_SOURCE:
                    await self._read_log(partition, end)
        names = {name.lower() for parts in tree.column_names(self.condition) for name in parts}
        parts = (one for path in collection.key_paths for one in paths.split(path))
        key_names = {"_id", *map(str.lower, parts)}
        tests_keys = bool(names & key_names) and not self._names_only_keys()
        self._has_untested_tombstones = bool(names & {*paths.RECORD_FIELDS})
        records = RecordSet.of(self._matches) - matched
        if not (records or tests_keys):
            return []
        search = KeySearch(records=records.to_proto(), only_deleted=collection.builds_on_earlier)
        answers = await ask(FindRecordsRequest(at=at.to_proto(), key_search=search))
        self._has_untested_tombstones |= tests_keys and any(
            one.has_keys_without_rows for one in answers
        )
        return [key for one in answers for key in one.keys]

    def report(self, request: EraseRequest) -> None:
        """Adds to the request what its records leave behind."""
        erased = RecordSet.from_proto(request.records)
        request.names_only_keys = self._names_only_keys()
        request.kept_matches = len(RecordSet.of(self._matches) - erased)
        request.conditional_patches = len(RecordSet.of(self._conditional) - erased)
        request.has_untested_tombstones = self._has_untested_tombstones

    def _names_only_keys(self) -> bool:
        has_key = bool(self.collection.key_path)
        return has_key and conditions.names_only_keys(self.condition, self.alias, self.collection)

    async def _read_log(self, partition: int, end: int) -> None:
        batches = records_before(
            self.run, self.server, self.collection.name, partition, end, skips_trimmed=True
        )
        async for first, records in batches:
            values = records[VALUE].combine_chunks()
            await asyncio.to_thread(self._search, (LOG_SOURCE, partition), first, values)

    def _search(self, key: PartitionKey, first: int, values: pa.Array) -> None:
        for mode in (patch_modes.CREATE, patch_modes.UPDATE) * self.collection.settings.merge:
            has_mode = pc.starts_with(values, mode).fill_null(False)
            self._conditional.append((key, first + np.flatnonzero(has_mode)))
        rows = np.flatnonzero(text_matches(conditions.text_condition(self.condition), values))
        if not len(rows):
            return
        texts = values.take(rows)
        documents = list(map(_parsed, texts.to_pylist()))
        if first < self.collection.copy_begin:
            after = [conditions.member(one, "after") for one in documents]
            found = (
                first + rows[conditions.document_matches(self.condition, self.alias, texts, after)]
            )
            self.in_earlier_copies.append((key, found[found < self.collection.copy_begin]))
        if self.collection.settings.envelope:
            events = (conditions.member(one, "payload") or one for one in documents)
            documents = [conditions.member(one, "before") for one in events]
        mask = conditions.document_matches(self.condition, self.alias, texts, documents)
        self._matches.append((key, first + rows[mask]))


def _parsed(text: bytes) -> object:
    try:
        return orjson.loads(text)
    except orjson.JSONDecodeError:
        return None
