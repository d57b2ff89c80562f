"""Refuses an UPDATE of rows that a running compaction has in two files.

Without a key, a row counts twice from the moment that a job has written its new file until it
removes the old one. An UPDATE would append a copy of both. Nothing links such a copy to its row, so
the settlement could not take one back, and the row would stay twice for good.

Equal rows in two files may also be a coincidence. So a file counts as compacted only if files that
were found after it, within the last day, have every one of its rows.
"""

import asyncio
import time
from collections.abc import Sequence
from dataclasses import dataclass, replace
from itertools import compress, groupby
from operator import attrgetter
from typing import Final, NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from aggregator.commands.model import Server
from aggregator.commands.writes.delete import query_of
from aggregator.commands.writes.insert import run_instead, source_rows
from aggregator.execution.model import Run
from aggregator.statement.names import SYSTEM
from alder.catalog.field_types import quote
from alder.catalog.file_changes import COMPACTION_US, NO_END, range_at
from alder.catalog.model import Collection
from alder.catalog.sources import Source
from alder.common_errors import unsupported
from alder.errors import AlderError, Reason
from alder.v1.query_pb2 import ExecuteRequest
from alder_common.sql.document_hash import document_hash_sql
from alder_common.syntax.nodes import Select

Integers = NDArray[np.int64]
Locations = NDArray[np.int64]
"""For each record, its partition times ``NO_END``, plus its offset."""
Hashes = NDArray[np.uint64]
Mask = NDArray[np.bool_]
_HASH: Final = "document hash"
_SELECT_HASH: Final = f"SELECT {document_hash_sql(f'{quote(SYSTEM)}._doc')} AS {quote(_HASH)}"
_LOCATION: Final = ["_source", "_partition", "_offset"]


class _Part(NamedTuple):
    """The offsets of a file, or of the records by which it has grown."""

    partition: int
    begin: int
    end: int


@dataclass(frozen=True, slots=True)
class _Files:
    """The files of a source in the order of their locations. Each field has an item per part."""

    parts: Sequence[_Part]
    begins: Locations
    names: Sequence[str]
    found_us: Integers
    """When the first part was found; 0 for a gone file."""

    @classmethod
    def of(cls, source: Source) -> _Files:
        parts, names, is_current, first_us = [], [], [], dict[str, int]()
        for entry in sorted(source.partitions, key=lambda entry: entry.partition):
            for file in entry.files():
                parts.append(_Part(entry.partition, file.begin, file.end or NO_END))
                names.append(file.name)
                is_current.append(not range_at(source.changes.gone, entry.partition, file.begin))
                if is_current[-1]:
                    found_us = max(file.found_us, 1)
                    first_us[file.name] = min(first_us.get(file.name, found_us), found_us)
        begins = np.array([part.partition * NO_END + part.begin for part in parts])
        times_us = np.where(is_current, [first_us.get(name, 0) for name in names], 0)
        return cls(parts, begins, names, times_us)

    def parts_of(self, rows: Locations) -> Integers:
        """For each row, the index of its part."""
        return self.begins.searchsorted(rows, "right") - 1


@dataclass(frozen=True, slots=True)
class OverlapCheck:
    """For one attempt of an UPDATE, which has read its rows with ``sql``."""

    run: Run
    server: Server
    collection: Collection
    sql: str

    async def check(self, rows: pa.Table) -> None:
        """Raises AlderError(UNSUPPORTED) if one of the rows is the new copy of a compacted one."""
        since_us = time.time_ns() // 1_000 - COMPACTION_US
        for source in self.collection.sources:
            if source.changes.found_us <= since_us or source.file_count < 2:
                continue
            changed = _locations(_of_source(rows.select(_LOCATION), source))
            if len(changed) and (name := await self._compacted_file(source, changed, since_us)):
                raise unsupported(
                    f"nothing was changed, because newer files have all rows of {name}, as during "
                    "a compaction, and the updated rows would stay twice; repeat the statement "
                    "once that file is removed, or use DELETE and INSERT if both copies are to stay"
                )

    async def _compacted_file(
        self, source: Source, changed: Locations, since_us: int
    ) -> str | None:
        """An older file that has one of the changed rows, and whose rows all have newer copies."""
        files = await asyncio.to_thread(_Files.of, source)
        is_current, is_recent = files.found_us > 0, files.found_us > since_us
        is_recent &= files.found_us > files.found_us[is_current].min(initial=np.iinfo(np.int64).max)
        changed = changed[is_recent[files.parts_of(changed)]]
        if not len(changed):
            return None

        # Equal documents meet the same condition, so this finds the candidates without a full scan.
        matching = _of_source(await self._matching_rows(), source)
        locations, hashes = _locations(matching), matching[_HASH].to_numpy()
        parts, is_changed = files.parts_of(locations), np.isin(locations, changed)
        has_copy = _has_newer_copy(hashes, files.found_us[parts], is_changed) & is_current[parts]
        if not (candidates := {files.names[part] for part in np.unique(parts[has_copy])}):
            return None

        is_candidate = np.array([name in candidates for name in files.names]) & is_current
        is_newer = is_recent & (files.found_us > files.found_us[is_candidate].min())
        locations, hashes = await self._read_parts(source, files, is_candidate | is_newer)
        parts = files.parts_of(locations)
        has_copy = await asyncio.to_thread(
            _has_newer_copy, hashes, files.found_us[parts], is_newer[parts]
        )
        incomplete = {files.names[part] for part in np.unique(parts[~has_copy])}
        return min(candidates - incomplete, default=None)

    async def _matching_rows(self) -> pa.Table:
        """The locations and hashes of the rows that meet the condition.

        Deleted rows count, because the old row may have been updated before the new file came.
        """
        try:
            return await self._hash_rows(replace(self.run, may_read_stored=True), self.sql)
        except AlderError as error:
            if error.reason not in {Reason.WRONG_TYPE, Reason.INVALID_ARGUMENT}:
                raise
        # A deleted row on which the condition fails must not fail the statement.
        return await self._hash_rows(replace(self.run), self.sql)

    async def _read_parts(
        self, source: Source, files: _Files, is_wanted: Mask
    ) -> tuple[Locations, Hashes]:
        """The locations and hashes of all stored rows of some parts."""
        system, name, tables = quote(SYSTEM), quote(self.collection.name), []
        items = ", ".join(f"{system}.{column}" for column in _LOCATION)
        for partition, group in groupby(compress(files.parts, is_wanted), attrgetter("partition")):
            parts = list(group)
            sql = (
                f"SELECT {items} FROM {name} AS {name} WHERE {system}._source = '{source.name}' "
                f"AND {system}._partition = {partition} AND {system}._offset >= {parts[0].begin} "
                f"AND {system}._offset < {parts[-1].end}"
            )
            run = replace(self.run, request=ExecuteRequest(), may_read_stored=True)
            tables.append(await self._hash_rows(run, sql))
        rows = pa.concat_tables(tables)
        rows = rows.filter(is_wanted[files.parts_of(_locations(rows))])
        return _locations(rows), rows[_HASH].to_numpy()

    async def _hash_rows(self, run: Run, sql: str) -> pa.Table:
        """Runs a query whose last items are a location, and returns that with the row's hash."""
        run.prepared = None
        query = await query_of(run, self.server, self.collection, sql, with_keys=False)
        hashing = (await self.server.queries.statement(_SELECT_HASH)).statement.node
        assert isinstance(hashing, Select)
        items = [*query.items[-len(_LOCATION) :], *hashing.items]
        run_instead(run, query, query.replace(items=items, limit=None))
        return (await source_rows(run, self.server, sql)).rows


def _of_source(rows: pa.Table, source: Source) -> pa.Table:
    return rows.filter(pc.equal(rows["_source"], source.name))


def _locations(rows: pa.Table) -> Locations:
    partitions = rows["_partition"].to_numpy().astype(np.int64)
    locations: Locations = partitions * NO_END + rows["_offset"].to_numpy()
    return locations


def _has_newer_copy(hashes: Hashes, found_us: Integers, may_be_copy: Mask) -> Mask:
    """A mask of the rows that equal one of the rows ``may_be_copy`` in a file found later."""
    distinct, groups = np.unique(hashes, return_inverse=True)
    newest_us = np.zeros(len(distinct), np.int64)
    np.maximum.at(newest_us, groups[may_be_copy], found_us[may_be_copy])
    return newest_us[groups] > found_us
