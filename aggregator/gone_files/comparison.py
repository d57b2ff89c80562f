"""Finds out, by queries, which rows of gone files other files have taken over.

With a key, the newer file's row has replaced the old one already, so an old row that is still
visible has vanished from the source. Without a key, rows are compared by their documents.
"""

import asyncio
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from itertools import groupby
from typing import Final

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray

from aggregator.commands.erasure.search import Search
from aggregator.commands.model import Server
from aggregator.execution.model import Run
from aggregator.gone_files.twins import pair_rows
from aggregator.gone_files.unmatched import Locations, are_unmatched, replace_unmatched
from aggregator.statement.names import SYSTEM
from aggregator.statement.table_name import STORED, AsOf, TableName
from alder.auth.model import UNRESTRICTED
from alder.catalog.field_types import quote
from alder.catalog.file_blocks import UNCOUNTED
from alder.catalog.file_changes import (
    COMPACTION_US,
    DELETE,
    NO_END,
    Gone,
    GoneRange,
    Ranges,
    Settlement,
    overlay,
    range_at,
)
from alder.catalog.model import Collection
from alder.catalog.sources import Source
from alder.v1 import query_pb2
from alder.v1.erasure_pb2 import WithdrawnRange
from alder_common.records.erasures import RecordSet
from alder_common.sql.document_hash import document_hash_sql
from alder_common.syntax import tree
from alder_common.syntax.nodes import Select

TIMEOUT_S: Final = 3_600.0
_SYSTEM: Final = quote(SYSTEM)
_DOCUMENT_HASH: Final = document_hash_sql(f"{_SYSTEM}._doc")
_OFFSET_BITS: Final = 40


@dataclass(frozen=True, slots=True)
class Outcome:
    """The visible rows of gone files, and the new copies of rows that were deleted before.

    ``replaced`` rows have a newer copy, or are from a file that has grown. ``vanished`` ones don't.
    ``unmatched`` rows await a copy in a later file; the bitmap has those of the whole source.
    """

    replaced: RecordSet = field(default_factory=RecordSet)
    vanished: RecordSet = field(default_factory=RecordSet)
    revived: RecordSet = field(default_factory=RecordSet)
    unmatched: RecordSet = field(default_factory=RecordSet)
    unmatched_bitmap: bytes = b""


def own_run(sql: str, request: query_pb2.ExecuteRequest | None = None) -> Run:
    """A query of the node itself."""
    request, deadline_s = request or query_pb2.ExecuteRequest(), time.monotonic() + TIMEOUT_S
    return Run("gone files", request, sql, deadline_s, rights=UNRESTRICTED, settles_files=True)


@dataclass(frozen=True, slots=True)
class Comparison:
    """The result depends only on the settlement. Methods raise AlderError."""

    server: Server
    collection: Collection
    source: Source
    settlement: Settlement

    async def compare(self) -> Outcome:
        """Reads the rows of the gone files, and if necessary those of newer ones."""
        ranges = self.settlement.ranges
        visible, _ = await self._read(ranges, "NULL")
        replaced = visible[_inside(visible, [one for one in ranges if one.state is Gone.OUTGROWN])]
        revived = unmatched = visible[:0]
        if not self.collection.keyed:
            matched, revived, unmatched = await self._match_documents(visible)
            replaced = np.concatenate([replaced, matched])
            visible, replaced = (rows[~np.isin(rows, revived)] for rows in (visible, replaced))
        vanished = visible[~np.isin(visible, replaced)]
        deleted_now = visible if self.source.removed == DELETE else replaced
        unmatched = unmatched[~np.isin(unmatched, deleted_now)]
        spans = [(_location(one, one.begin), _location(one, one.end)) for one in ranges]
        bitmap = await asyncio.to_thread(
            replace_unmatched, self.source.changes.unmatched, spans, unmatched
        )
        return Outcome(
            replaced=self._records(replaced),
            vanished=self._records(vanished),
            revived=self._records(revived),
            unmatched=self._records(unmatched),
            unmatched_bitmap=bitmap,
        )

    async def hides_other_rows(self) -> bool:
        """True if gone files have replaced rows that a source still has. Only a rebuild helps."""
        withdrawn = [
            WithdrawnRange(
                source=one.name, partition=gone.partition, begin=gone.begin, end=gone.end
            )
            for one in self.collection.sources
            for gone in one.changes.gone
            if gone.state >= Gone.DELETED or (gone.is_open and one.removed == DELETE)
        ]
        return await Search(own_run(""), self.server, self.collection).hides_rows(withdrawn)

    async def _match_documents(self, visible: Locations) -> tuple[Locations, Locations, Locations]:
        """The visible old rows with a twin, the twins of deleted ones, and the rows without one."""
        newer = await asyncio.to_thread(self._newer_files)
        old_value = _DOCUMENT_HASH if newer or self._short_lived_files() else "0::UBIGINT"
        old, old_hashes = await self._read(self.settlement.ranges, old_value, is_stored=True)
        new, new_hashes = await self._read(newer, _DOCUMENT_HASH, is_stored=True)
        return await asyncio.to_thread(self._pair, visible, old, old_hashes, new, new_hashes)

    def _pair(
        self,
        visible: Locations,
        old: Locations,
        old_hashes: pa.ChunkedArray,
        new: Locations,
        new_hashes: pa.ChunkedArray,
    ) -> tuple[Locations, Locations, Locations]:
        is_visible = np.isin(old, visible)
        # In a range that was settled before, the settlement itself may have deleted a row.
        reopened = [one for one in self.settlement.ranges if one.state is Gone.REOPENED]
        is_unmatched = are_unmatched(self.source.changes.unmatched, old)
        counts = np.flatnonzero(is_visible | is_unmatched | ~_inside(old, reopened))
        old, is_visible = old[counts], is_visible[counts]
        steps = np.zeros(len(old), np.int64)
        for gone in self._short_lived_files():
            first, last = old.searchsorted([_location(gone, gone.begin), _location(gone, gone.end)])
            steps[first:last] = gone.since_us
        has_twin, is_revived = pair_rows(
            old_hashes.to_numpy()[counts], steps, is_visible, new_hashes.to_numpy()
        )
        return old[has_twin & is_visible], np.concatenate([old, new])[is_revived], old[~has_twin]

    def _short_lived_files(self) -> list[GoneRange]:
        """The gone files that were found after the change began, and so may replace the others."""
        return [
            gone
            for gone in self.settlement.ranges
            if gone.state is not Gone.REOPENED and gone.since_us >= self.source.changes.opened_us
        ]

    def _newer_files(self) -> Ranges:
        """The offsets of the files that may have the rows of the gone ones."""
        settlement, changes = self.settlement, self.source.changes
        since_us = min(one.since_us for one in settlement.ranges)
        since_us = max(since_us, settlement.found_us - COMPACTION_US)
        # A file that has gone since still counts. The next settlement deals with its rows.
        settled = (one for one in changes.gone if one.state > Gone.OUTGROWN)
        excluded = overlay(settlement.ranges, settled)
        return overlay(
            (),
            (
                GoneRange(one.partition, file.begin, end, Gone.MISSING)
                for one in self.source.partitions
                for file in one.files()
                if since_us < file.found_us <= settlement.found_us
                and not range_at(excluded, one.partition, file.begin)
                for end in [NO_END if file.end == UNCOUNTED else file.end]
            ),
        )

    async def _read(
        self, ranges: Ranges, value: str, is_stored: bool = False
    ) -> tuple[Locations, pa.ChunkedArray]:
        """The ascending locations of the rows in some ranges, and an expression for each.

        ``is_stored``: deleted and expired rows count too.
        """
        locations, values = [np.empty(0, np.int64)], list[pa.Array]()
        for partition, begin, end in _spans(ranges):
            end = min(end, self.settlement.at[self.source.name, partition])
            sql = (
                f"SELECT {_SYSTEM}._offset, {value} AS v FROM {quote(self.collection.name)} WHERE "
                f"{_SYSTEM}._source = '{self.source.name}' AND {_SYSTEM}._partition = {partition} "
                f"AND {_SYSTEM}._offset >= {begin} AND {_SYSTEM}._offset < {end}"
            )
            rows = (await self._run(sql, is_stored)).sort_by([("_offset", "ascending")])
            found = partition << _OFFSET_BITS | rows["_offset"].to_numpy()
            is_inside = _inside(found, ranges)
            locations.append(found[is_inside])
            values.append(rows["v"].combine_chunks().filter(is_inside))
        return np.concatenate(locations), pa.chunked_array(values, None if values else pa.uint64())

    async def _run(self, sql: str, is_stored: bool) -> pa.Table:
        run, name, at = own_run(sql), self.collection.name, self.settlement.at.to_proto()
        run.request.min_positions.add(collection=name, positions=at)
        if is_stored:
            query = (await self.server.queries.statement(sql)).statement.node
            assert isinstance(query, Select)
            table = TableName(name, as_of=AsOf(STORED, "")).encode()
            run.node, run.may_read_stored = query.replace(source=tree.table(table, name)), True
        else:
            run.request.as_of.add(collection=name, positions=at)
        return (await self.server.queries.answer(run)).result

    def _records(self, locations: Locations) -> RecordSet:
        partitions, offsets = np.divmod(locations, 1 << _OFFSET_BITS)
        return RecordSet.of(
            ((self.source.name, number), offsets[partitions == number])
            for number in np.unique(partitions).tolist()
        )


def _spans(ranges: Ranges) -> Iterator[tuple[int, int, int]]:
    """Each partition of some sorted ranges, with the offsets that enclose its ranges."""
    for partition, group in groupby(ranges, key=lambda one: one.partition):
        own = list(group)
        yield partition, own[0].begin, own[-1].end


def _location(gone: GoneRange, offset: int) -> int:
    return (gone.partition << _OFFSET_BITS) + offset


def _inside(locations: Locations, ranges: Sequence[GoneRange]) -> NDArray[np.bool_]:
    """A mask of the locations that are in one of some sorted ranges."""
    bounds = [_location(one, at) for one in ranges for at in (one.begin, one.end)]
    mask: NDArray[np.bool_] = np.searchsorted(bounds, locations, "right") % 2 == 1
    return mask
