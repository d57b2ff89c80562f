"""Segments that a statement excludes cost it nothing: no block, no object, no call."""

import random

import numpy as np
import pytest
from asked_shard import asked_shard, calls_of, python_calls
from kernels_model import documents
from shard_model import opened, put, seal_now

from alder_common.records.erasures import RecordSet
from alder_common.records.row_deletions import RowDeletion
from leaf.segment import builder
from leaf.segment.blocks import SegmentBlocks
from leaf.segment.page_cache import PageCache
from leaf.segment.reader import Segment
from leaf.shard.erasing import Erasing
from leaf.shard.row_deletions import _stored_rows
from leaf.snapshot.spellings import StoredSpellings

ROWS = 20
ON_THE_NEWEST = [
    "select count(*) from c where n >= {newest}",
    "select word, sum(few) from c where n >= {newest} group by 1",
    "select n from c where n in ({newest}, 100000)",
    "select n, word from c order by n desc limit 3",
    "select n from c order by n desc nulls first limit 3",
    "select count(*) from c where kind = 'absent'",
]


def fill(asked, segments):
    for at in range(0, segments * ROWS, ROWS):
        rows = [{"n": n, "word": f"w{n % 3}", "few": n % 5} for n in range(at, at + ROWS)]
        asked.push([{**row, "kind": "k"} for row in rows], seal=True)


@pytest.fixture
def touched(monkeypatch):
    """The numbers of the segments whose blocks are read."""
    reads = [calls_of(monkeypatch, SegmentBlocks, name) for name in ("stored", "columns")]
    return lambda: {own.pop()[0].number for own in reads for _ in range(len(own))}


def test_a_statement_on_few_rows_makes_as_many_calls_with_many_segments(tmp_path, monkeypatch):
    monkeypatch.setattr("alder_common.fragments.physical_plan.TOP_N_ROWS_MIN", 0)
    counts = []
    for segments in (3, 40):
        with asked_shard(tmp_path / str(segments)) as asked:
            fill(asked, segments)
            newest = (segments - 1) * ROWS
            every = [
                *(one.format(newest=newest) for one in ON_THE_NEWEST),
                "select n from c limit 2",
            ]
            for _ in range(2):
                own = [python_calls(asked.ask, sql) for sql in every]
            counts.append(np.asarray(own))
            used = [one.number for one in asked.shard.view.segments if "_opened" in vars(one)]
            assert used == [0, segments - 1]
    assert (counts[1] <= counts[0] + 10).all()


def test_earlier_cuts_deletions_erasures_and_spellings_read_only_their_segments(
    tmp_path, touched, monkeypatch
):
    monkeypatch.setattr(builder, "SPELLED_ROWS_MIN", ROWS)
    with asked_shard(tmp_path) as asked:
        fill(asked, 6)
        view = asked.shard.view
        touched()
        assert StoredSpellings().of([view], "word") == frozenset()
        assert not touched()
        assert asked.ask("select count(*), max(n) from c", at=ROWS + 5) == [(25, 24)]
        assert touched() <= {0, 1}
        assert (asked.scan.segments_pruned, asked.scan.rows_total) == (4, 25)
        offsets = np.asarray([3 * ROWS + 1])
        assert len([*_stored_rows(view, RowDeletion(("log", 0), offsets))]) == 1
        assert touched() == {3}
        Erasing(asked.shard._replica, RecordSet.of([(("log", 0), offsets + ROWS)])).apply(1)
        assert touched() == {4}


def test_after_a_seal_only_the_new_segment_is_summarized(tmp_path, monkeypatch):
    with asked_shard(tmp_path) as asked:
        fill(asked, 5)
        assert asked.ask("select count(*) from c where n > 90") == [(9,)]
        summaries = calls_of(monkeypatch, Segment, "summary")
        asked.push([{"n": 500}], seal=True)
        assert asked.ask("select count(*) from c where n > 90") == [(10,)]
        assert [(segment.number, name) for segment, name in summaries] == [(5, "int:n")]


@pytest.mark.parametrize("seed", range(3))
def test_pruning_changes_no_result(tmp_path, seed):
    chance, rows = random.Random(seed), documents(120, seed)
    names = ["word", "n", "big", "few", "f", "mixed", "kind"]
    with asked_shard(tmp_path) as asked:
        while rows:
            count, absent = chance.randint(1, 9), chance.choice(names)
            some, rows = rows[:count], rows[count:]
            asked.push([{k: v for k, v in one.items() if k != absent} for one in some], seal=True)

        def condition():
            name = chance.choice(names)
            value = chance.choice([v for r in asked.rows if (v := r.get(name)) == v is not None])
            literal = f"'{value}'" if isinstance(value, str) else f"'{value}'::double"
            literal = str(value) if isinstance(value, int) else literal
            tests = [f"{operator} {literal}" for operator in ("=", "<", "<=", ">", ">=", "<>")]
            return f"{name} {chance.choice([*tests, 'is null', 'is not null'])}"

        pruned = 0
        for _ in range(40):
            where = chance.choice([" and ", " or "]).join([condition(), condition()])
            sql = f"select count(*), sum(n) from c where {where}"
            expected = asked.ask(sql, excluded_indexes=frozenset({"zones"}), memoise=False)
            assert asked.ask(sql, memoise=False) == expected, sql
            pruned += asked.scan.segments_pruned
        assert pruned


def test_the_readers_of_a_segment_leave_with_the_cache(tmp_path):
    with opened(tmp_path) as shard:
        for at in range(30):
            put(shard, {at: {"a": at}}, at, at + 1)
            seal_now(shard)
        cache = PageCache(64 << 10)
        segments = [one.reopened(cache) for one in shard.view.segments]
        for _ in range(2):
            assert [one.column("int:a", None)[0].as_py() for one in segments] == [*range(30)]
        assert 0 < sum("_opened" in vars(one) for one in segments) < 8
