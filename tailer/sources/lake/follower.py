"""Brings the log from one version of a table to another, exactly once.

The connector compares the two sets of data files, so it needs neither the commits between them nor
any removed file. Beside each batch of rows, the log has a note with their hashes and offsets.

1. The rows of removed files become *loose*.
2. Each row of an added file claims an equal loose row. Only if there is none is it appended.
3. The rows that are still loose get deletion records.

So a compaction appends no row, and a file that was rewritten for one row changes only that row.
After an interruption, the rows of unfinished files are loose too, and are claimed in the same way.
"""

from collections.abc import Awaitable, Callable, Iterable, Mapping
from dataclasses import replace
from functools import partial
from itertools import chain
from typing import Any, Final

import numpy as np

from alder.catalog.model import LOG_SOURCE
from alder.conversion import log_records
from alder_common.records.row_deletions import OFFSETS_MAX, RowDeletion
from tailer.sources.connector import Target
from tailer.sources.lake.disk_array import DiskArray
from tailer.sources.lake.ledger import Ledger, State
from tailer.sources.lake.lost_keys import LostKeys
from tailer.sources.lake.model import ReadFile, TableVersion, digest
from tailer.sources.lake.records import RecordWriter
from tailer.sources.lake.row_hashes import LooseRows, Rows, rows_in

_LOG: Final = LOG_SOURCE, 0
RunBlocking = Callable[..., Awaitable[Any]]
"""Calls a function with some arguments on the connector's thread."""
DeletedRows = Callable[[], Iterable[Rows]]
"""Yields the rows that a commit is about to delete. It blocks."""


class Follower:
    """Applies the versions of one table. After an error, a new ledger must be loaded."""

    def __init__(
        self, target: Target, ledger: Ledger, writer: RecordWriter, run: RunBlocking
    ) -> None:
        self._target = target
        self._ledger = ledger
        self._writer = writer
        self._run = run

    @property
    def needs_copy(self) -> bool:
        """True if all rows must be appended again, even if the table has not changed."""
        state, target = self._ledger.state, self._target
        is_alone = state.records == target.log.end
        return state.copies_requested != target.source.copies_requested or (
            is_alone and self._ledger.commits.differs_at > state.copy_from
        )

    async def has_keys_of(self, deleted: DeletedRows) -> bool:
        """True if another table's rows have replaced rows of this one. Raises AlderError."""
        lost = await self._run(LostKeys, deleted())
        notes = self._ledger.files() | {"": self._ledger.loose()}
        return bool(await self._files_with(lost, notes))

    async def apply(
        self,
        version: TableVersion,
        before_deleting: Callable[[DeletedRows], Awaitable[None]] | None = None,
        deleted_elsewhere: DeletedRows | None = None,
    ) -> None:
        """Appends one commit with all that differs from the log. Raises AlderError.

        ``before_deleting`` is called if keys lose their rows. The rows that ``deleted_elsewhere``
        had replaced are appended again.
        """
        ledger, before = self._ledger, self._ledger.state
        is_open = ledger.commits.open_from is not None
        ledger.state = state = self._next_state(version, is_open)
        files = {digest(state.generation, name): read for name, read in version.files.items()}
        known = ledger.files().keys()
        is_current = ledger.commits.loaded_at is not None and state.columns == before.columns
        is_current &= state.generation == before.generation
        if is_current and not (is_open or deleted_elsewhere) and known == files.keys():
            return
        released, lost = known - files.keys(), None
        while True:
            for name in released:
                ledger.release(name)
            loose = await self._loose_rows()
            unsettled = await self._read(files, partial(self._claim, loose, lost))
            if lost is not None:
                break
            others = deleted_elsewhere() if deleted_elsewhere else ()
            lost = await self._run(LostKeys, chain(loose.unclaimed(), others))
            to_repeat = await self._files_with(lost, ledger.files() | unsettled)
            if lost.has_only_lower_versions:
                ledger.note_difference()
            if not to_repeat:
                break
            released = to_repeat - unsettled.keys()
        if lost.count and before_deleting:
            await before_deleting(partial(_with_lost_keys, loose, lost))
        await self._delete(loose)
        for name, notes in unsettled.items():
            ledger.settle(name, notes)
        await ledger.commit()

    def _next_state(self, version: TableVersion, is_open: bool) -> State:
        state, columns, end = self._ledger.state, version.columns, self._target.log.end
        keeps_rows = digest(*columns[: state.width]) == state.columns
        keeps_rows &= len(columns) == state.width or not version.has_defaults
        if state.width and (self.needs_copy or not keeps_rows):
            copy_from = end if state.records == end else 0
            state = replace(state, generation=state.generation + 1, copy_from=copy_from)
        name = "" if is_open and state.version != version.name else version.name
        state = replace(state, copies_requested=self._target.source.copies_requested)
        return replace(state, version=name, columns=digest(*columns), width=len(columns))

    async def _loose_rows(self) -> LooseRows:
        loose: LooseRows = await self._run(LooseRows)
        async for offset, value in self._target.log.read(self._ledger.loose()):
            if deletion := RowDeletion.decode(value):
                await self._run(loose.exclude, deletion.offsets)
            else:
                await self._run(loose.add, rows_in(value, offset))
        return loose

    def _claim(self, loose: LooseRows, lost: LostKeys | None, rows: Rows) -> None:
        # If the commit has rows of another version, they may have replaced the loose rows by key.
        if self._ledger.state.version or not self._target.collection.keyed:
            may_claim = slice(None) if lost is None else ~lost.include(rows)
            rows["offset"][may_claim] = loose.claim(rows["hash"][may_claim])

    async def _files_with(self, lost: LostKeys, files: Mapping[str, list[int]]) -> set[str]:
        """The files that have a lost key. Updates need only the new notes, so these come first."""
        if not lost.count:
            return set()
        owners = {offset: name for name, notes in files.items() for offset in notes}
        opened, log = self._ledger.commits.open_from or self._target.log.end, self._target.log
        suspects, found = [], set()
        async for offset, value in log.read(sorted(owners, key=lambda one: (one < opened, one))):
            if await self._run(lost.notice, rows_in(value, offset)):
                suspects.append(offset)
            if not lost.count:
                return set()
        async for offset, value in log.read(suspects):
            if (await self._run(lost.include, rows_in(value, offset))).any():
                found.add(owners[offset])
        return found

    async def _read(
        self, files: Mapping[str, ReadFile], claim: Callable[[Rows], None]
    ) -> dict[str, list[int]]:
        """Appends the files that the ledger lacks. Returns the notes of those not settled yet.

        If a file has claimed rows, their old notes are loose until the commit. So are its own, to
        make a restart claim these rows again.
        """
        known = self._ledger.files()
        notes = {name: list[int]() for name in files if name not in known}
        names = list(notes)
        appends = self._writer.appends(
            (files[one] for one in names), self._ledger.state.generation, claim
        )
        claiming, finished = set[int](), 0
        while append := await self._run(next, appends, None):
            offsets = await self._ledger.append(append.records, len(append.files))
            for number, offset in zip(append.files, offsets, strict=True):
                notes[names[number]].append(offset)
            claiming.update(append.claiming)
            for number in set(range(finished, append.files[-1])) - claiming:
                self._ledger.settle(names[number], notes.pop(names[number]))
            finished = append.files[-1]
            self._target.activity = f"reading file {finished + 1:,} of {len(names):,}"
        return notes

    async def _delete(self, loose: LooseRows) -> None:
        parts = (one["offset"] for one in loose.unclaimed())
        offsets = await self._run(lambda: DiskArray(">i8", parts).sorted())
        if len(offsets) and not self._target.collection.has_deletions:
            await self._target.allow_deletions()
        for begin in range(0, len(offsets), OFFSETS_MAX):
            deletion = RowDeletion(_LOG, offsets[begin : begin + OFFSETS_MAX].astype(np.int64))
            await self._ledger.append(log_records.table_of([deletion.encode()]), 1)


def _with_lost_keys(loose: LooseRows, lost: LostKeys) -> Iterable[Rows]:
    return (rows[lost.include(rows)] for rows in loose.unclaimed())
