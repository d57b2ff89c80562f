"""Partial aggregates of the live tail: extended when rows were only added, else computed anew."""

import random
from pathlib import Path

import numpy as np
import pyarrow as pa
import pytest
import volume
from hypothesis import given
from hypothesis import strategies as st
from kernels_model import Asker, append, documents, with_rows
from leaf_model import push, rows_bytes

from alder.catalog.positions import PositionVector
from leaf.kernels.grouping import CodePartial
from leaf.kernels.tail_partials import TailPartial, later_rows
from leaf.scan.row_values import ShardPart
from leaf.scan.tasks import ScanTask
from leaf.service import Leaf
from leaf.snapshot.memtable import MemtableChunk, appended
from leaf.snapshot.selection import SelectedRows

COUNT = "select kind, count(*) as n from c group by kind order by n desc, kind"
QUERIES = [
    COUNT,
    "select kind, few, count(*), sum(n), min(f) from c where flag group by all order by all",
    "select kind, count(distinct word) as w, count(*) from c group by kind order by w desc, kind",
    "select word, min(n) as low from c where kind <> 'a' group by word order by low, word limit 5",
    "select word, max(n) - min(n) as s from c group by word order by s desc, word limit 3",
    "select count(*), sum(n), count(distinct few) from c where n > 0",
    "select upper(kind) || '!' as k, avg(n) from c where word like 'w1%' group by k order by k",
]


@pytest.mark.slow
@pytest.mark.parametrize("keyed", [False, True])
@pytest.mark.parametrize("seed", range(volume.size(1, 2)))
def test_what_is_repeated_while_rows_come_is_what_is_computed_anew(
    tmp_path: Path, keyed: bool, seed: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("leaf.kernels.aggregation._RANKED_MIN", 1)
    rng = random.Random(seed)
    rows = documents(1_000, seed)

    async def body(leaf: Leaf, asker: Asker) -> None:
        offset = 0
        for _ in range(16):
            count = rng.choice([1, 7, 40, 90])
            if keyed and offset and rng.random() < 0.2:
                end = offset + 1
                dead = rows_bytes({offset: None}, {offset: str(rng.randrange(offset))})
                await leaf.apply(push({0: dead}, offset, end))
                offset = end
            else:
                old = keyed and offset > 50 and rng.random() < 0.3
                keys = rng.randrange(offset) if old else offset
                batch = rows[offset : offset + count]
                offset = await append(leaf, batch, offset, keys_from=keys if keyed else None)
            earlier = PositionVector({("log", 0): rng.randrange(offset)})
            for sql in rng.sample(QUERIES, 2):
                for at in (None, earlier, None):
                    anew = await asker.ask(sql, at=at)
                    assert anew.by_kernels
                    assert (await asker.ask(sql, at=at, memoise=True)).rows == anew.rows, sql
                    assert (await asker.ask(sql, at=at, kernels=False)).rows == anew.rows, sql

    with_rows(tmp_path, [], body, seal_rows=250, keyed=keyed)


def test_a_repeated_query_reads_the_rows_that_came_since(tmp_path: Path) -> None:
    rows = documents(2_000)

    async def body(leaf: Leaf, asker: Asker) -> None:
        async def scanned(at: PositionVector | None = None) -> int:
            asked = await asker.ask(COUNT, memoise=True, at=at)
            return sum(scan.rows_scanned for scan in asked.scans)

        assert await scanned() == 1_000
        assert await scanned() == 0
        offset = await append(leaf, rows[1_000:1_050], 1_000)
        assert await scanned() == 50
        for _ in range(3):
            offset = await append(leaf, rows[offset : offset + 20], offset)
        assert await scanned(PositionVector({("log", 0): 1_070})) == 20
        assert await scanned() == offset - 1_070
        assert await scanned(PositionVector({("log", 0): 900})) == 900
        assert await scanned() == 0

    with_rows(tmp_path, [rows[:600], rows[600:1_000]], body, seal_rows=10_000)


def chunk_of(block: int, begin: int, rows: int) -> MemtableChunk:
    return MemtableChunk(block, pa.table({"_birth": np.arange(begin, begin + rows)}))


@given(st.lists(st.integers(1, 60), min_size=1, max_size=30), st.integers(0, 2_000), st.randoms())
def test_the_later_rows_of_a_tail_are_those_after_the_first(
    sizes: list[int], known: int, rng: random.Random
) -> None:
    tail: tuple[MemtableChunk, ...] = ()
    for block, size in enumerate(sizes):
        tail = appended(tail, chunk_of(block, sum(sizes[:block]), size), 0)
    known = min(known, sum(sizes))
    tasks, alive = [], []
    for chunk in tail:
        chosen = None
        if rng.random() < 0.3:
            chosen = np.flatnonzero([rng.random() < 0.7 for _ in range(chunk.rows)])
        selected = SelectedRows(chunk, chosen)
        tasks.append(ScanTask(ShardPart(chunk, (), 0), selected))
        alive.extend(chunk.row_ids()[selected.numbers()].tolist())
    found: list[int] = []
    later = later_rows(tasks, known)
    assert len(later) == (known < sum(sizes)), "whatever is read costs calls of the engine"
    for task in later:
        found.extend(task.shard_part.data.row_ids()[task.selected.numbers()].tolist())
    assert found == [row_id for row_id in alive if row_id >= known]
    kept = TailPartial(known, CodePartial((), (), 0))
    assert kept.is_beginning_of(tasks) == (set(range(known)) <= set(alive))
    assert not TailPartial(sum(sizes) + 1, kept.partial).is_beginning_of(tasks)
