"""The log equals a table after every commit, wherever its connector was interrupted."""

import asyncio
import json
import random
from collections import Counter
from contextlib import suppress
from functools import partial

import numpy as np
import pyarrow as pa
import pytest
import volume

from alder.catalog.model import Collection
from alder.catalog.sources import Source
from alder.common_errors import unavailable
from alder.errors import AlderError
from alder_common.records.lake_commits import NOTE, Commits, decode_state
from alder_common.records.row_deletions import RowDeletion
from tailer.sources.connector import Target
from tailer.sources.lake import disk_array, row_hashes
from tailer.sources.lake import ledger as ledger_module
from tailer.sources.lake.follower import Follower
from tailer.sources.lake.ledger import Ledger
from tailer.sources.lake.model import TableVersion
from tailer.sources.lake.records import RecordWriter
from tailer.sources.model import ReadLimits

LIMITS = ReadLimits(1 << 20, 4, 1_000, 100)
WRITERS = {"": RecordWriter(LIMITS, b"", []), "id": RecordWriter(LIMITS, b"", ["id"])}
VERSIONED = RecordWriter(LIMITS, b"", ["id"], "v")
OTHER = b'{"from": "a client"}'


class Log:
    """A connector's log in memory, to which a client appends too. ``fails`` chooses the crashes."""

    def __init__(self, fails=lambda: False):
        self.values, self.state, self.end, self.fails, self.reads = [], b"", 0, fails, 0

    async def load(self):
        pass

    async def read(self, offsets):
        for offset in offsets:
            self.reads += 1
            yield offset, self.values[offset]

    async def append(self, records, state):
        if self.fails():
            raise unavailable("before the append")
        self.values += [OTHER, *records["value"].to_pylist()]
        self.state, self.end = state, len(self.values)
        if self.fails():
            raise unavailable("after the append")
        return self.end

    def documents(self):
        return [one for one in self.values if one[:1] == b"{" and one != OTHER]

    def rows(self, end=None, key=None):
        """What a query reads at an offset."""
        rows, current = {}, {}
        for offset, value in enumerate(self.values[:end]):
            if deletion := RowDeletion.decode(value):
                for one in deletion.offsets.tolist():
                    assert self.values[one] != OTHER
                    rows.pop(one, None)
            elif not value.startswith(NOTE) and value != OTHER:
                rows[offset] = row = json.loads(value)
                if key:
                    rows.pop(current.get(row[key]), None)
                    current[row[key]] = offset
        return counted(rows.values())


def counted(rows):
    return Counter(tuple(one for one in row.items() if one[1] is not None) for row in rows)


class Table:
    def __init__(self):
        self.files, self.columns, self.read = {}, ["id", "v"], []

    def rows(self):
        return counted(row for rows in self.files.values() for row in self._named(rows))

    def version(self):
        files = {name: partial(self._batches, name) for name in self.files}
        return TableVersion(str(hash((*self.files, *self.columns))), [*self.columns], files)

    def _named(self, rows):
        return [dict(zip(self.columns, (*row, None), strict=False)) for row in rows]

    def _batches(self, name):
        self.read.append(name)
        schema = pa.schema(dict.fromkeys(self.columns, pa.int64()))
        yield pa.RecordBatch.from_pylist(self._named(self.files[name]), schema)


def started(log, key="", writer=None):
    async def run(function, *arguments):
        return function(*arguments)

    collection = Collection("t", 1, key_path=key, has_deletions=True)
    ledger = Ledger(log)
    asyncio.run(ledger.load())
    return Follower(
        Target(collection, Source("file1", ""), log, None, None, None),
        ledger,
        writer or WRITERS[key],
        run,
    )


@pytest.mark.parametrize("seed", range(int(volume.size(2, 200))))
def test_commits_are_exact_and_whole_despite_interruptions(seed, monkeypatch):
    monkeypatch.setattr(ledger_module, "_STATE_BYTES_MAX", 150)
    monkeypatch.setattr(ledger_module, "_NOTE_ENTRIES_MAX", 5)
    monkeypatch.setattr(disk_array, "CHUNK_ROWS", 3)
    rng, table, key = random.Random(seed), Table(), "id" * (seed % 2)
    log, follower, earlier = Log(lambda: rng.random() < 0.05), None, [{}]
    whole = {0: counted([])}
    for step in range(25):
        if rng.random() < 0.3:
            table.files = dict(rng.choice(earlier[-3:]))
        else:
            removed = rng.sample(sorted(table.files), min(rng.randrange(3), len(table.files)))
            rows = [row for name in removed for row in table.files.pop(name) if rng.random() < 0.8]
            rows = [(one, v + (rng.random() < 0.3)) for one, v in rows]
            rows += [(step * 10 + one if key else one % 2, 0) for one in range(rng.randrange(6))]
            rng.shuffle(rows)
            table.files |= {f"{step}a": rows[:5], f"{step}b": rows[5:]}
        if rng.random() < 0.05:
            table.columns[1] += "x"
        earlier.append(dict(table.files))
        # An interrupted commit may meet the next version of the table.
        for _ in range(rng.choice([1, 1_000])):
            with suppress(AlderError):
                running, follower = follower or started(log, key), None
                asyncio.run(running.apply(table.version()))
                follower = running
            commits, _ = decode_state(log.state, log.end)
            if commits.open_from is None and commits.spans and commits.spans[-1][1] not in whole:
                whole[commits.spans[-1][1]] = table.rows()
            if follower:
                assert log.rows(key=key) == table.rows()
                break
    for offset in range(commits.known_from, log.end + 1, 3):
        wanted = whole[max(end for end in whole if end <= offset)]
        assert log.rows(commits.whole_at(offset), key) == wanted


def test_the_work_follows_the_change():
    log, table = Log(), Table()
    table.files = {str(file): [(file * 10 + row, 0) for row in range(8)] for file in range(3)}

    def work():
        """The files and notes that a restarted connector reads, and the rows that it appends."""
        before, table.read, log.reads = len(log.documents()), [], 0
        asyncio.run(started(log).apply(table.version()))
        assert log.rows() == table.rows()
        return table.read, log.reads, len(log.documents()) - before

    assert work() == (["0", "1", "2"], 0, 24)
    assert work() == ([], 0, 0)
    table.files["appended"] = [(99, 0)]
    assert work() == (["appended"], 0, 1)
    table.columns.append("added")
    assert work() == ([], 0, 0)
    table.files["compacted"] = table.files.pop("1") + table.files.pop("0")
    assert work() == (["compacted"], 4, 0)
    table.files["updated"] = [(10, 1), *table.files.pop("compacted")[2:]]
    assert work() == (["updated"], 4, 1)
    del table.files["2"]
    assert work() == ([], 2, 0)


@pytest.mark.parametrize("seed", range(int(volume.size(1, 100))))
def test_a_key_keeps_a_row_as_long_as_the_table_has_one(seed):
    rng, table = random.Random(seed), Table()
    log = Log(lambda: rng.random() < 0.03)
    for step in range(20):
        removed = rng.sample(sorted(table.files), min(rng.randrange(3), len(table.files)))
        rows = [row for name in removed for row in table.files.pop(name) if rng.random() < 0.5]
        rows += [(rng.randrange(8), rng.randrange(2)) for _ in range(rng.randrange(7))]
        table.files |= {f"{step}a": rows[::2], f"{step}b": rows[1::2]}
        while True:
            with suppress(AlderError):
                asyncio.run(started(log, "id").apply(table.version()))
                break
        assert log.rows() == table.rows()
        assert {row[0] for row in log.rows(key="id")} == {row[0] for row in table.rows()}


@pytest.mark.parametrize("seed", range(int(volume.size(4, 200))))
def test_a_key_that_is_left_with_lower_versions_is_noticed(seed):
    def highest():
        return dict(sorted(row for rows in table.files.values() for row in rows))

    rng, table, log = random.Random(seed), Table(), Log()
    for step in range(15):
        before, noted = highest(), decode_state(log.state, log.end)[0].differs_at
        removed = rng.sample(sorted(table.files), min(rng.randrange(3), len(table.files)))
        rows = [row for name in removed for row in table.files.pop(name) if rng.random() < 0.6]
        rows += [(rng.randrange(4), rng.randrange(-2, 2)) for _ in range(rng.randrange(5))]
        table.files |= {f"{step}a": rows[::2], f"{step}b": rows[1::2]}
        asyncio.run(started(log, "id", VERSIONED).apply(table.version()))
        is_lowered = any(one < before.get(key, one) for key, one in highest().items())
        assert (decode_state(log.state, log.end)[0].differs_at > noted) == is_lowered


def test_small_files_share_appends_and_an_update_reads_no_other_notes():
    log, table = Log(), Table()
    table.files = {str(number): [(number, 0)] for number in range(40)}
    follower = started(log, "id")
    asyncio.run(follower.apply(table.version()))
    assert log.values.count(OTHER) == 11
    table.files["7 updated"] = [(table.files.pop("7")[0][0], 1)]
    asyncio.run(follower.apply(table.version()))
    assert (log.reads, log.rows(key="id")) == (2, table.rows())


def test_only_recent_commits_are_listed():
    commits = Commits()
    for begin in range(0, 1_000, 10):
        commits = Commits(commits.spans, commits.known_from, commits.loaded_at, begin)
        commits = commits.closed(begin + 5)
    assert (commits.loaded_at, commits.known_from, commits.spans[0]) == (5, 355, (360, 365))
    assert [commits.whole_at(one) for one in (360, 364, 365, 369)] == [360, 360, 365, 369]


def test_hashes_that_end_in_zeros_are_told_apart():
    rows, loose = np.zeros(3, row_hashes.ROW), row_hashes.LooseRows()
    rows["hash"], rows["offset"] = [b"", b"a", b"a\0b"], [0, 256, 7]
    loose.add(rows)
    assert loose.claim(rows["hash"][[1, 1, 0]]).tolist() == [256, row_hashes.NEW, 0]
    assert [one["offset"].tolist() for one in loose.unclaimed()] == [[7]]
