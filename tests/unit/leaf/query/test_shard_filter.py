"""The index filter over the segments of a shard: its results, and how many blocks it reads."""

import gc
import weakref
from collections.abc import Iterator
from pathlib import Path

import pytest
from asked_shard import AskedShard, asked_shard, calls_of
from kernels_model import documents
from shard_model import merge_now

from leaf.scan import conditions
from leaf.scan.row_values import ValueReader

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


@pytest.fixture
def shard(tmp_path: Path) -> Iterator[AskedShard]:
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


@pytest.mark.slow
def test_answers_follow_cuts_seals_and_merges(shard: AskedShard) -> None:
    shard.push(documents(90, 7), seal=True)
    shard.push(documents(40, 8))
    check(shard, EQUALITIES | OTHERS)
    check(shard, EQUALITIES | OTHERS, at=250)
    before = [weakref.ref(segment) for segment in shard.shard.view.segments]
    assert merge_now(shard.shard)
    check(shard, EQUALITIES | OTHERS)
    gc.collect()
    assert {one() for one in before} - {*shard.shard.view.segments} == {None}


@pytest.fixture
def ordered(tmp_path: Path) -> Iterator[AskedShard]:
    """``n`` and ``few`` follow the arrival order; ``word`` does not."""
    with asked_shard(tmp_path) as made:
        for first in range(0, 100 * SEGMENTS, 100):
            rows = range(first, first + 100)
            made.push([{"n": n, "few": n // 10, "word": f"w{n % 7}"} for n in rows], seal=True)
        yield made


def count_and_reads(shard: AskedShard, where: str) -> tuple[int, int]:
    ((count,),) = shard.ask(f"select count(*) from c where {where}")
    return count, shard.scan.pages_read


def test_zone_maps_of_all_conditions_come_before_any_index(ordered: AskedShard) -> None:
    assert count_and_reads(ordered, "word = 'w3' and n > 9000") == (0, 0)


@pytest.fixture
def segment_by_segment(monkeypatch: pytest.MonkeyPatch) -> None:
    """Searches as if an equality left too many rows to search all segments at once."""
    for module in ("lookup", "few_rows"):
        monkeypatch.setattr(f"leaf.query.{module}.is_equality", lambda _: False)


@pytest.mark.parametrize("is_at_once", [True, False])
def test_no_query_builds_anything_for_later_ones(
    ordered: AskedShard, request: pytest.FixtureRequest, is_at_once: bool
) -> None:
    if not is_at_once:
        request.getfixturevalue("segment_by_segment")
    found = [count_and_reads(ordered, "word = 'w3'") for _ in range(20)]
    assert found == [(71, 2 * SEGMENTS)] + [(71, 0)] * 19


def test_an_equality_reads_only_the_index_of_segments_whose_bounds_allow_it(
    ordered: AskedShard,
) -> None:
    assert count_and_reads(ordered, "few = 23") == (10, 2)
    assert count_and_reads(ordered, "few in (3, 45, 99)") == (20, 4)
    assert count_and_reads(ordered, "word = 'x'") == (0, 0)


def test_a_range_reads_nothing_of_segments_that_lie_within_it(ordered: AskedShard) -> None:
    assert count_and_reads(ordered, "n >= 100 and n < 400") == (300, 0)
    assert count_and_reads(ordered, "n > 150") == (349, 1)


def test_values_are_converted_once_for_all_segments(
    ordered: AskedShard, monkeypatch: pytest.MonkeyPatch
) -> None:
    converted = calls_of(monkeypatch, conditions, "stored_values")
    assert count_and_reads(ordered, "few in (1, 11, 21, 31, 41) and word = 'w0'")[0] == 7
    assert len(converted) == 2


@pytest.mark.usefixtures("segment_by_segment")
def test_costly_lookups_run_in_parallel_and_stop_soon_after_a_limit(ordered, monkeypatch):
    monkeypatch.setattr("leaf.query.shard_filter.LARGE_ROWS_MIN", 0)
    monkeypatch.setattr("leaf.query.shard_filter.COSTLY_S", 0)
    rounds = calls_of(monkeypatch, ValueReader, "map")
    for limit, rows, segments in [(1, 1, [1]), (20, 20, [1, 2]), (1000, 72, [1, 2, 2])]:
        rounds.clear()
        found = ordered.ask(f"select n from c where word = 'w0' limit {limit}")
        assert sorted(found) == [(7 * n,) for n in range(rows)]
        assert [len(arguments[2]) for arguments in rounds] == segments
