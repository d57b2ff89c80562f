"""Terms that are looked up once for a whole shard give the rows that have them."""

import gc
import weakref
from collections.abc import Iterator
from pathlib import Path

import pytest
from asked_shard import AskedShard, asked_shard, calls_of
from kernels_model import documents
from shard_model import merge_now

from leaf.query import postings_cache, shard_filter, shard_postings
from leaf.query.postings_cache import QUERIES_MIN
from leaf.segment.reader import Segment

SEGMENTS = 5
EQUALITIES = {
    "kind = 'a'": lambda row: row["kind"] == "a",
    "kind in ('', 'é', 'none')": lambda row: row["kind"] in {"", "é"},
    "kind = 'none'": lambda _: False,
    "word = 'w7'": lambda row: row["word"] == "w7",
    "few in (0, 1, 3)": lambda row: row["few"] in {0, 1, 3},
    "few = 2 and flag = false": lambda row: row["few"] == 2 and row["flag"] is False,
    "word in ('w1', 'w2') and flag = true": lambda row: row["word"] in {"w1", "w2"} and row["flag"],
}
OTHERS = {
    "kind = 'b' and n > 0": lambda row: row["kind"] == "b" and (row["n"] or 0) > 0,
    "kind = 'b' and mixed = 1": lambda row: row["kind"] == "b" and row["mixed"] == 1,
}
COUNT = "select count(*) from c where kind = 'a'"


@pytest.fixture
def shard(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[AskedShard]:
    # Some kinds have more rows than this, and some fewer.
    monkeypatch.setattr(shard_postings, "FREQUENT_ROWS_MIN", 108)
    with asked_shard(tmp_path, merge_factor=2) as made:
        for seed in range(SEGMENTS):
            made.push(documents(100 + 10 * seed, seed), seal=True)
        yield made


def check(shard: AskedShard, conditions: dict, at: int | None = None) -> None:
    for where, meets in conditions.items():
        wanted = [(offset,) for offset, row in enumerate(shard.rows[:at]) if meets(row)]
        assert shard.ask(f"select count(*) from c where {where}", at) == [(len(wanted),)], where
        for lookup in (True, False):
            found = shard.ask(f"select _offset from c where {where}", at, point_lookup=lookup)
            assert sorted(found) == wanted, where


def warm(shard: AskedShard) -> None:
    for _ in range(2):
        check(shard, EQUALITIES)


@pytest.mark.slow
def test_no_segment_is_asked_even_for_a_new_term(
    shard: AskedShard, monkeypatch: pytest.MonkeyPatch
) -> None:
    warm(shard)
    asked = calls_of(monkeypatch, shard_filter, "filter_by_indexes")
    check(shard, EQUALITIES)
    count = sum(row["word"] == "w33" for row in shard.rows)
    assert shard.ask("select count(*) from c where word = 'w33'") == [(count,)]
    assert not asked
    assert list(shard.scan.access_paths) == ["postings(word)"]
    assert (shard.scan.rows_candidate, shard.scan.pages_read) == (count, 0)
    shard.ask(COUNT, excluded_indexes=frozenset({"terms"}))
    assert len(asked) == SEGMENTS
    assert "postings(kind)" not in shard.scan.access_paths


@pytest.mark.slow
def test_answers_follow_cuts_seals_and_merges(shard: AskedShard) -> None:
    warm(shard)
    shard.push(documents(90, 7), seal=True)
    shard.push(documents(40, 8))
    check(shard, EQUALITIES | OTHERS)
    check(shard, EQUALITIES | OTHERS, at=250)
    before = [weakref.ref(segment) for segment in shard.shard.view.segments]
    assert merge_now(shard.shard)
    check(shard, EQUALITIES | OTHERS)
    gc.collect()
    assert {one() for one in before} - {*shard.shard.view.segments} == {None}


def test_each_query_builds_a_part(shard: AskedShard, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(postings_cache, "_STEP_ROWS", 1)
    read = calls_of(monkeypatch, Segment, "postings")
    for query in range(1, QUERIES_MIN + SEGMENTS + 2):
        assert shard.ask(COUNT) == [(sum(row["kind"] == "a" for row in shard.rows),)]
        assert len(read) == min(max(0, query - QUERIES_MIN + 1), SEGMENTS)


@pytest.mark.slow
def test_later_segments_are_taken_in(shard: AskedShard, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(postings_cache, "_REBUILD_FACTOR", 1)
    warm(shard)
    for seed in range(SEGMENTS):
        shard.push(documents(50, seed), seal=True)
    for _ in range(2 * QUERIES_MIN):
        shard.ask(COUNT)
    asked = calls_of(monkeypatch, shard_filter, "filter_by_indexes")
    assert shard.ask(COUNT) == [(sum(row["kind"] == "a" for row in shard.rows),)]
    assert not asked
    check(shard, {"kind = 'a' and few = 1": lambda row: (row["kind"], row["few"]) == ("a", 1)})


@pytest.mark.slow
@pytest.mark.parametrize(
    ("limit", "value"),
    [("shard_postings._CONTAINER_BYTES", 1 << 30), ("postings_cache._TERMS_BYTES_MAX", 1)],
)
def test_what_has_no_room_is_not_built_again_and_again(
    shard: AskedShard, monkeypatch: pytest.MonkeyPatch, limit: str, value: int
) -> None:
    monkeypatch.setattr(f"leaf.query.{limit}", value)
    builds = calls_of(monkeypatch, postings_cache, "_Build")
    for _ in range(10 * QUERIES_MIN):
        assert shard.ask(COUNT) == [(sum(row["kind"] == "a" for row in shard.rows),)]
    assert len(builds) == 1
