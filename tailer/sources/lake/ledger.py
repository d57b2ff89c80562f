"""Remembers in the log which records belong to which data file.

The ledger maps each file to the offsets of the notes that list its rows. It is too large for the
connector's state, so the state has only the newest changes, and the offset of a chain of notes with
the earlier ones. Every change takes effect atomically with an append.
"""

import time
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from typing import Final

import orjson
import pyarrow as pa

from alder.conversion import log_records
from alder_common.records.lake_commits import NOTE, Commits, decode_state, encode_state
from tailer.sources.connector import ConnectorLog

Changes = Mapping[str, list[int] | None]
"""New entries of the ledger; None removes one."""
_STATE_BYTES_MAX: Final = 8 << 10
_NOTE_ENTRIES_MAX: Final = 10_000
_LOOSE: Final = "loose "
"""It starts the name of an entry whose notes and deletion records belong to no file."""


@dataclass(frozen=True, slots=True)
class State:
    """Where the connector resumes.

    - ``version``: the version of the table that the log has, or is getting; empty if an incomplete
      commit has rows of several.
    - ``is_history``: the option with which the rows were appended.
    - ``is_ranked``: they are marked to rank below other rows. Earlier releases did not do that.
    - ``columns``, ``width``: a digest of the table's columns, and their number.
    - ``generation``: increases when the columns change so that all rows are appended again.
    - ``copies_requested``: the requests for a new copy that have been seen.
    - ``records``: counts the connector's records, to find out whether the log has others.
    - ``copy_from``: where the generation begins, if the collection needs no earlier record.
    - ``chain``, ``chained``: the offset of the chain's newest note, and its entries in all.
    - ``recent``: the changes that the chain lacks.
    - ``last_loose``: how many records at the end of the last append are loose. No entry has their
      offsets yet.
    """

    version: str = ""
    is_history: bool = False
    is_ranked: bool = False
    columns: str = ""
    width: int = 0
    generation: int = 0
    copies_requested: int = 0
    records: int = 0
    copy_from: int = 0
    chain: int | None = None
    chained: int = 0
    recent: Changes = field(default_factory=dict)
    last_loose: int = 0


class Ledger:
    """The durable state of one connector. Methods raise AlderError; then load a new ledger.

    Changes of ``state`` and of entries become durable with the next append.
    """

    def __init__(self, log: ConnectorLog) -> None:
        self._log = log
        self._entries: dict[str, list[int]] = {}
        self._unstored: dict[str, list[int] | None] = {}
        self.commits, self._stored = Commits(), State()
        self.state = self._stored

    async def load(self) -> None:
        """Reads the state and the chain."""
        await self._log.load()
        self.commits, fields = decode_state(self._log.state, self._log.end)
        self.state = self._stored = State(**fields)
        entries, offset = dict(self.state.recent), self.state.chain
        while offset is not None:
            [(_, note)] = [one async for one in self._log.read([offset])]
            offset, earlier = orjson.loads(note.removeprefix(NOTE))
            for name, notes in earlier:
                entries.setdefault(name, notes)
        self._entries = {name: notes for name, notes in entries.items() if notes is not None}
        self._add_loose(self._last_loose())

    def files(self) -> dict[str, list[int]]:
        """The files whose rows are all in the log, with the offsets of their notes."""
        return {name: one for name, one in self._entries.items() if not name.startswith(_LOOSE)}

    def loose(self) -> list[int]:
        """The offsets of the notes that belong to no file, and of the open commit's deletions."""
        loose = (notes for name, notes in self._entries.items() if name.startswith(_LOOSE))
        return sorted(offset for notes in loose for offset in notes)

    def release(self, file: str) -> None:
        """Makes the notes of a removed file loose."""
        self._add_loose(self._entries[file])
        self._set(file, None)

    def settle(self, file: str, notes: list[int]) -> None:
        """Gives loose notes to a file."""
        for offset in notes:
            self._set(f"{_LOOSE}{offset}", None)
        self._set(file, notes)

    def note_difference(self) -> None:
        """Records that only a new copy of the collection can equal the table again."""
        self.commits = replace(self.commits, differs_at=self._log.end)

    async def append(self, records: pa.Table, loose: int) -> range:
        """Appends a part of a commit, and returns the offsets of its last, ``loose`` records."""
        commits = self.commits
        if commits.open_from is None:
            commits = replace(commits, open_from=-len(records), opened_us=time.time_ns() // 1_000)
        await self._store(records, commits, loose)
        self._add_loose(self._last_loose())
        return self._last_loose()

    async def commit(self) -> None:
        """Completes a commit, whose deletions have removed all rows that are still loose."""
        for offset in self.loose():
            self._set(f"{_LOOSE}{offset}", None)
        # The record moves the positions of the shards, which tells queries to look again.
        commits = self.commits.closed(self._log.end)
        await self._store(log_records.table_of([NOTE]), commits, 0)

    def _last_loose(self) -> range:
        return range(self._log.end - self._stored.last_loose, self._log.end)

    def _add_loose(self, offsets: Iterable[int]) -> None:
        for offset in offsets:
            self._set(f"{_LOOSE}{offset}", [offset])

    def _set(self, name: str, notes: list[int] | None) -> None:
        if notes is not None:
            self._entries[name] = self._unstored[name] = notes
        elif self._entries.pop(name, None) is not None:
            self._unstored[name] = None

    async def _store(self, records: pa.Table, commits: Commits, loose: int) -> None:
        state = replace(self.state, recent={**self.state.recent, **self._unstored})
        if len(orjson.dumps(state.recent)) > _STATE_BYTES_MAX:
            state = await self._extend_chain(state)
        state = replace(state, records=self._stored.records + len(records), last_loose=loose)
        end = await self._log.append(records, encode_state(commits, state))
        self.commits, self._unstored = commits.appended_at(end), {}
        self.state = self._stored = state

    async def _extend_chain(self, state: State) -> State:
        """Appends notes with the recent changes. They count only once the result is stored."""
        chain, chained, entries = state.chain, state.chained, list(state.recent.items())
        if chained > 3 * len(self._entries) + _NOTE_ENTRIES_MAX:
            chain, chained, entries = None, 0, list(self._entries.items())
        # These records are about to stop being the last ones.
        loose = {f"{_LOOSE}{offset}": [offset] for offset in self._last_loose()}
        self._stored = replace(self._stored, recent={**self._stored.recent, **loose}, last_loose=0)
        for begin in range(0, len(entries), _NOTE_ENTRIES_MAX):
            note = NOTE + orjson.dumps([chain, entries[begin : begin + _NOTE_ENTRIES_MAX]])
            self._stored = replace(self._stored, records=self._stored.records + 1)
            stored = encode_state(self.commits, self._stored)
            chain = await self._log.append(log_records.table_of([note]), stored) - 1
        return replace(state, chain=chain, chained=chained + len(entries), recent={})
