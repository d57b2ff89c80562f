"""What a question reads does not grow with the live tail or with a segment: by counted work."""

import random
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

import orjson
import pytest
from asked_shard import AskedShard, asked_shard, calls_of
from kernels_model import documents

from leaf.engine.duckdb_pool import Engine
from leaf.format.pages import PAGE_ROWS
from leaf.kernels import aggregation
from leaf.kernels.column_codes import ColumnCodes
from leaf.query import kernel_choice
from leaf.query.diff import Changes
from leaf.scan.batches import Batch


@pytest.fixture
def shard(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[AskedShard]:
    monkeypatch.setattr("alder_common.fragments.physical_plan.TOP_N_ROWS_MIN", 0)
    with asked_shard(tmp_path) as made:
        yield made


@pytest.mark.slow
def test_distinct_counts_look_up_new_rows_only(
    shard: AskedShard, monkeypatch: pytest.MonkeyPatch
) -> None:
    def check(at: int | None = None) -> None:
        sql = "select few, count(distinct word) from c where kind in ('a', 'b') group by few"
        pairs = {(row["few"], row["word"]) for row in shard.rows[:at] if row["kind"] in {"a", "b"}}
        assert dict(shard.ask(sql, at)) == Counter(few for few, word in pairs if word)

    shard.push(documents(300), seal=True)
    shard.push(documents(600, 2))
    check()
    searches = calls_of(monkeypatch, aggregation, "shared_groups")
    counts = calls_of(monkeypatch, ColumnCodes, "counts")
    statements = calls_of(monkeypatch, Engine, "run")
    for seed in range(12):
        shard.push(documents(20, seed))
        check(len(shard.rows) - 5)
    assert max(len(sought) for _, sought in searches) <= 20
    assert not counts
    assert not statements
    for seed in range(3):
        for at in (400, None, 200, None):
            shard.push(documents(20, seed + 20))
            check(at)
        shard.push(documents(90, seed), seal=True)
        check()
        assert (shard.scan.partials_hits, shard.scan.partials_misses) == (seed + 1, 1)


def test_groups_that_get_worse_make_room_for_others(
    shard: AskedShard, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(aggregation, "_RANKED_MIN", 0)
    shard.push([{"word": f"w{n}", "n": n} for n in range(100)], seal=True)
    for best in range(5):
        shard.push([{"word": f"w{best}", "n": 1_000}])
        sent = shard.ask("select word, max(n) as m from c group by word order by m limit 2")
        assert sorted(n for _, n in sent)[:2] == [best + 1, best + 2]


def test_the_newest_rows_and_an_id_leave_other_chunks_alone(
    shard: AskedShard, monkeypatch: pytest.MonkeyPatch
) -> None:
    for count in (900, 300, 100, 30):
        shard.push([{"n": len(shard.rows) + n} for n in range(count)])
    read = calls_of(monkeypatch, Batch, "compact")
    statements = calls_of(monkeypatch, Engine, "run")
    assert shard.ask("select n from c order by n desc limit 2") == [(1_329,), (1_328,)]
    assert [len(batch) for batch, _ in read] == [30]
    assert not statements
    for lookup in (True, False):
        for offset in (0, 899, 900, 1_329):
            sql = f"select n from c where _id = 'log/0/{offset}'"
            assert shard.ask(sql, point_lookup=lookup) == [(offset,)]
            assert shard.scan.rows_scanned == 1


@pytest.mark.slow
def test_first_rows_are_found_in_the_best_zones(
    shard: AskedShard, monkeypatch: pytest.MonkeyPatch
) -> None:
    rng = random.Random(1)
    count = 2 * PAGE_ROWS + 50
    rows = [{"n": n, "big": rng.randrange(1 << 40), "few": n % 3} for n in range(count)]
    shard.push(rows, seal=True)
    read = calls_of(monkeypatch, Batch, "compact")
    shard.ask("select n from c order by n desc limit 20")
    assert [len(batch) for batch, _ in read] == [50]
    for order in ("n desc", "n", "big", "big desc"):
        column, _, descending = order.partition(" ")
        ordered = sorted(rows, key=lambda row: row[column], reverse=bool(descending))
        for where, limit in (("", 40), ("", 100), ("", 70), ("where few = 1", 60)):
            found = shard.ask(
                f"select _doc, {column} from c {where} order by {order} limit {limit}"
            )
            wanted = [row for row in ordered if not where or row["few"] == 1]
            assert [orjson.loads(text) for text, _ in found] == wanted[:limit]


def test_queries_between_the_same_cuts_share_the_search_for_new_rows(shard, monkeypatch):
    shard.push([{"n": n} for n in range(100)], seal=True)
    for first in range(100, 130, 10):
        shard.push([{"n": n} for n in range(first, first + 10)])
    searches = calls_of(monkeypatch, Changes, "segments")
    for at, since in ((130, 105), (130, 115), (125, 115), (130, 95), (130, 105)):
        assert shard.ask("select n from c", at, since) == [(n,) for n in range(since, at)]
        before = len(searches)
        assert shard.ask("select count(*) from c where n >= 0", at, since) == [(at - since,)]
        assert len(searches) - before == (since < 100), "rows of segments are not kept"


def test_the_kernels_never_rebuild_the_documents_of_large_segments(shard, monkeypatch):
    monkeypatch.setattr(kernel_choice, "BUILT_ROWS_MAX", 10)
    shard.push(documents(100), seal=True)
    assert shard.ask("select count(_doc) from c", defers_builds=True) == [(100,)]
    assert "kernels skipped: values must be extracted from documents" in shard.scan.operators
