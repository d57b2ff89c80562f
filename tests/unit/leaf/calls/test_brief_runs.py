"""A fragment runs on the event loop only while its kind has been brief."""

import asyncio
import random
import threading
from itertools import count

import pytest
import volume
from asked_shard import asked_shard, fragment_of

from alder.v1 import leaf_pb2
from alder_common.fragments.physical_plan import FragmentMode
from alder_common.tasks.lanes import Workers
from leaf.calls.brief_runs import BriefRuns
from leaf.engine.duckdb_pool import BRIEF_ROWS, Cancellation, NeedsThread
from leaf.query.executor import run_fragment


@pytest.fixture
def asked(tmp_path):
    with asked_shard(tmp_path) as shard:
        rows = [{"n": n, "word": "common" if n % 4 else f"w{n % 400}"} for n in range(4_000)]
        shard.push(rows, seal=True)
        yield shard


def places(asked, statements, uses_loop=True, shape_id=1):
    """For each statement, its number of rows and where it has been started."""
    workers = Workers(1, "test")
    runs, loop_thread = BriefRuns(workers, uses_loop), threading.get_ident()

    async def run(sql):
        if callable(sql):
            return sql()
        fragment, views, started = fragment_of(sql), {0: asked.shard.view}, []

        def call(cancellation):
            started.append("loop" if threading.get_ident() == loop_thread else "thread")
            mode = FragmentMode()
            return run_fragment(views, fragment, None, False, asked.tools, cancellation, mode)

        request = leaf_pb2.FragmentRequest(fragment=fragment, shape_id=shape_id)
        return len((await runs.run(call, request, views.values(), None)).table), *started

    async def run_all():
        return [await run(one) for one in statements]

    with workers.threads:
        return list(filter(None, asyncio.run(run_all())))


def test_a_kind_moves_to_the_loop_and_back_when_it_has_many_rows(asked):
    words = ["w4", "w8", "common", "common", "w4", "w8"]
    assert places(asked, [f"select n, word from c where word = '{one}'" for one in words]) == [
        (10, "thread"),
        (10, "loop"),
        (3_000, "loop", "thread"),
        (3_000, "thread"),
        (10, "thread"),
        (10, "loop"),
    ]


def test_requests_without_a_shape_are_of_one_kind_if_their_sql_is_equal(asked):
    statements = [f"select n from c where word = '{one}'" for one in ("w4", "w8", "w4")]
    assert places(asked, statements, shape_id=0) == [(10, "thread"), (10, "thread"), (10, "loop")]


def test_new_segments_are_first_read_on_a_thread(asked):
    sql = "select n from c where word = 'w4'"
    rows = [{"n": 0, "word": f"w{n % 5}"} for n in range(1_000)]
    found = places(asked, [sql, sql, lambda: asked.push(rows, seal=True), sql, sql])
    assert found == [(10, "thread"), (10, "loop"), (210, "thread"), (210, "loop")]


@pytest.mark.parametrize(
    "sql",
    [
        "select n from c where word = 'w4' and n % 3 = 0",
        "select n from c where n between 5 and 7",
        "select _doc from c where word = 'w4' and word like '%4'",
        "select n from c order by n desc limit 3",
    ],
)
def test_other_work_stays_on_threads(asked, sql):
    assert [one[1:] for one in places(asked, [sql] * 3)] == [("thread",)] * 3


@pytest.mark.parametrize(
    ("sql", "rows"),
    [
        ("select word, sum(n) from c where n > 1 group by 1", 101),
        ("select count(distinct word) from c", None),
        ("select n from c order by n desc limit 3", 3),
    ],
)
def test_only_a_few_new_rows_are_read_on_the_loop(asked, monkeypatch, sql, rows):
    monkeypatch.setattr("alder_common.fragments.physical_plan.TOP_N_ROWS_MIN", 0)
    numbers = count(10_000)

    def push(size):
        return lambda: asked.push([{"n": next(numbers), "word": "w4"} for _ in range(size)])

    steps = [push(10), sql, sql, push(10), sql, push(BRIEF_ROWS + 1), sql]
    found = places(asked, steps)
    assert [one[1:] for one in found[2:]] == [("loop",), ("loop", "thread")]
    assert rows is None or {one[0] for one in found} == {rows}


def test_a_process_that_ingests_keeps_fragments_off_the_loop(asked):
    assert places(asked, ["select n from c where word = 'w4'"] * 2, False) == [(10, "thread")] * 2


def test_a_run_that_stops_at_any_announcement_leaves_the_caches_right(asked, monkeypatch):
    statements = [
        "select word, count(*), sum(n) from c where n > 7 group by 1",
        "select word, count(distinct n) from c group by 1",
        "select n % 5, min(n) from c group by 1",
    ]
    chance, announce, stops = random.Random(1), Cancellation.will_process, []

    def stopping(cancellation, rows):
        if chance.random() < 0.3:
            raise NeedsThread
        announce(cancellation, rows)

    for _ in range(volume.cases(30)):
        rows = [{"n": chance.randrange(9_000), "word": f"w{chance.randrange(500)}"}] * 3
        asked.push(rows, seal=chance.random() < 0.1)
        for sql in statements:
            with monkeypatch.context() as patch:
                patch.setattr(Cancellation, "will_process", stopping)
                try:
                    asked.ask(sql)
                except NeedsThread:
                    stops.append(sql)
            assert sorted(asked.ask(sql)) == sorted(asked.ask(sql, memoise=False)), sql
    assert {*stops} == {*statements}
