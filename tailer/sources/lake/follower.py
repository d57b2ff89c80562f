"""Brings the log from one version of a table to another, exactly once.

The connector compares the two sets of data files, so it needs neither the commits between them nor
any removed file. Beside each batch of rows, the log has a note with their hashes and offsets.

1. The rows of removed files become *loose*.
2. Each row of an added file claims an equal loose row. Only if there is none is it appended.
3. The rows that are still loose get deletion records.

So a compaction appends no row, and a file that was rewritten for one row changes only that row.
After an interruption, the rows of unfinished files are loose too, and are claimed in the same way.
"""

from collections.abc import Awaitable, Callable, Iterator
from dataclasses import replace
from typing import Any, Final

import pyarrow as pa

from alder.catalog.model import LOG_SOURCE
from alder.conversion import log_records
from alder_common.records.row_deletions import OFFSETS_MAX, RowDeletion
from tailer.sources.connector import Target
from tailer.sources.lake.ledger import Ledger, State
from tailer.sources.lake.model import ReadFile, TableVersion, digest
from tailer.sources.lake.records import RecordWriter
from tailer.sources.lake.row_hashes import NEW, LooseRows, rows_in

_LOG: Final = LOG_SOURCE, 0
RunBlocking = Callable[..., Awaitable[Any]]
"""Calls a function with some arguments on the connector's thread."""


class Follower:
    """Applies the versions of one table. After an error, a new ledger must be loaded."""

    def __init__(
        self, target: Target, ledger: Ledger, writer: RecordWriter, run: RunBlocking
    ) -> None:
        self._target = target
        self._ledger = ledger
        self._writer = writer
        self._run = run

    async def apply(self, version: TableVersion) -> None:
        """Appends one commit with all that differs from the log. Raises AlderError."""
        ledger, before = self._ledger, self._ledger.state
        is_open = ledger.commits.open_from is not None
        ledger.state = state = self._next_state(version, is_open)
        files = {digest(state.generation, name): read for name, read in version.files.items()}
        known = ledger.files()
        added = [name for name in files if name not in known]
        for name in known - files.keys():
            ledger.release(name)
        is_current = ledger.commits.loaded_at is not None and state.columns == before.columns
        if is_current and not (added or is_open or known - files.keys()):
            return
        loose = LooseRows()
        try:
            for offset in ledger.loose():
                await self._run(_add_record, loose, await self._target.log.read(offset), offset)
            # A row of the other version may have replaced a loose row that has the same key.
            may_claim = bool(state.version) or not self._target.collection.keyed
            unsettled = {}
            for number, name in enumerate(added):
                self._target.activity = f"reading file {number + 1:,} of {len(added):,}"
                notes, has_claimed = await self._read(files[name], loose if may_claim else None)
                if has_claimed:
                    # Its old notes are loose until the commit, so a restart must claim them again.
                    unsettled[name] = notes
                else:
                    ledger.settle(name, notes)
            await self._delete(loose)
        finally:
            loose.close()
        for name, notes in unsettled.items():
            ledger.settle(name, notes)
        await ledger.commit()

    def _next_state(self, version: TableVersion, is_open: bool) -> State:
        state, columns, end = self._ledger.state, version.columns, self._target.log.end
        keeps_rows = digest(*columns[: state.width]) == state.columns
        keeps_rows &= len(columns) == state.width or not version.has_defaults
        if state.width and not keeps_rows:
            copy_from = end if state.records == end else 0
            state = replace(state, generation=state.generation + 1, copy_from=copy_from)
        name = "" if is_open and state.version != version.name else version.name
        return replace(state, version=name, columns=digest(*columns), width=len(columns))

    async def _read(self, read: ReadFile, loose: LooseRows | None) -> tuple[list[int], bool]:
        """Appends a file. Returns the offsets of its notes, and whether it has claimed a row."""
        notes, has_claimed, generation = [], False, self._ledger.state.generation

        def appends() -> Iterator[pa.Table]:
            nonlocal has_claimed
            for documents in self._writer.documents(read(), generation):
                if loose is not None:
                    loose.claim(documents.rows)
                    has_claimed |= bool((documents.rows["offset"] != NEW).any())
                yield self._writer.records(documents)

        parts = appends()
        while (records := await self._run(next, parts, None)) is not None:
            notes.append(await self._ledger.append(records))
        return notes, has_claimed

    async def _delete(self, loose: LooseRows) -> None:
        parts = loose.unclaimed()
        while (offsets := await self._run(next, parts, None)) is not None:
            if not self._target.collection.has_deletions:
                await self._target.allow_deletions()
            for begin in range(0, len(offsets), OFFSETS_MAX):
                deletion = RowDeletion(_LOG, offsets[begin : begin + OFFSETS_MAX])
                await self._ledger.append(log_records.table_of([deletion.encode()]))


def _add_record(loose: LooseRows, value: bytes, offset: int) -> None:
    if deletion := RowDeletion.decode(value):
        loose.exclude(deletion.offsets)
    else:
        loose.add(rows_in(value, offset))
