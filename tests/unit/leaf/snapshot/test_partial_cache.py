"""Cached partials are reused only while the live rows of their segment are unchanged."""

import gc
from pathlib import Path

import pytest
from kernels_model import Asker, append, documents, sealed, with_rows
from waiting import until

from alder.v1 import leaf_pb2
from leaf.segment.page_cache import ENTRY_BYTES
from leaf.service import Leaf
from leaf.snapshot.partial_cache import PartialCache

COUNT = "select kind, count(*) as n from c group by kind order by n desc, kind"
FILTERED = "select kind, count(*) filter (where n > 0) from c group by kind order by kind"
DISTINCT = "select kind, count(distinct word) from c group by kind order by kind"
"""Queries that run on kernels, in DuckDB, and with an aggregate whose partials don't add up."""
CONDITIONS = [
    f"select few, count(*), sum(n) from c where {condition} group by few order by few"
    for condition in (
        "kind = 'a'",
        "kind = 'a' and flag",
        "n > 0",
        "kind <> 'a' and n > -500 and f < 2",
        "flag and mixed > 0",
    )
]


@pytest.mark.slow
@pytest.mark.parametrize("sql", [COUNT, FILTERED, DISTINCT])
def test_a_repeated_query_reads_only_the_live_tail(tmp_path: Path, sql: str) -> None:
    rows = documents(500)

    async def body(leaf: Leaf, asker: Asker) -> None:
        await sealed(leaf, 1)
        first = await asker.ask(sql, memoise=True)
        assert (first.hits, first.misses > 0) == (0, True)
        second = await asker.ask(sql, memoise=True)
        assert (second.hits, second.misses) == (first.misses, 0)
        assert sum(scan.rows_scanned for scan in second.scans) < len(rows)
        assert second.rows == first.rows
        await append(leaf, documents(9_000, seed=2)[:50], len(rows))
        third = await asker.ask(sql, memoise=True)
        assert third.hits == second.hits
        assert third.rows != first.rows
        anew = await asker.ask(sql, memoise=False)
        assert (anew.hits, anew.misses) == (0, 0)
        assert anew.rows == third.rows

    with_rows(tmp_path, [rows[:300], rows[300:]], body, seal_rows=301)


@pytest.mark.slow
@pytest.mark.parametrize("sole", [True, False])
def test_duckdb_combines_only_additive_partials(tmp_path: Path, sole: bool) -> None:
    rows = documents(400)

    async def body(leaf: Leaf, asker: Asker) -> None:
        await sealed(leaf, 1)
        for sql in (COUNT, DISTINCT, "select avg(n), min(f), count(*) from c"):
            anew = await asker.ask(sql, kernels=False, sole=sole)
            for _ in range(2):
                kept = await asker.ask(sql, kernels=False, sole=sole, memoise=True)
                assert kept.rows == anew.rows
            assert bool(kept.hits) == (sql != DISTINCT)

    with_rows(tmp_path, [rows[:200], rows[200:300], rows[300:]], body, seal_rows=150)


@pytest.mark.slow
def test_a_deleted_row_is_not_counted_from_the_cache(tmp_path: Path) -> None:
    rows = documents(300)

    async def body(leaf: Leaf, asker: Asker) -> None:
        await sealed(leaf, 1)
        for sql in (COUNT, FILTERED):
            for _ in range(2):
                before = await asker.ask(sql, memoise=True)
            assert before.hits
        await append(leaf, rows[:20], 300, keys_from=100)
        for sql in (COUNT, FILTERED, DISTINCT, *CONDITIONS):
            for _ in range(2):
                after = await asker.ask(sql, memoise=True)
                assert after.rows == (await asker.ask(sql, kernels=False)).rows
                assert after.rows == (await asker.ask(sql)).rows
        total = await asker.ask("select count(*) from c", memoise=True)
        assert total.rows == [(300,)]

    with_rows(tmp_path, [rows], body, seal_rows=200, keyed=True)


@pytest.mark.slow
def test_a_merge_frees_what_was_cached_for_its_segments(tmp_path: Path) -> None:
    rows = documents(800)

    async def body(leaf: Leaf, asker: Asker) -> None:
        async def sizes() -> list[int]:
            gc.collect()
            caches = (await leaf.describe(leaf_pb2.DescribeLeafRequest())).caches
            return [one.size_bytes for one in caches if one.name in ("pages", "codes", "partials")]

        async def are_nearly_empty() -> bool:
            """A few entries belong to no segment, such as the results of conditions by code."""
            return all(now < then / 50 for now, then in zip(await sizes(), before, strict=True))

        for count in range(1, 8):
            await append(leaf, rows[count * 100 - 100 : count * 100], count * 100 - 100)
            await sealed(leaf, count)
        await append(leaf, rows[700:750], 700)
        for sql in (COUNT, DISTINCT, *CONDITIONS):
            for kernels in (True, False):
                await asker.ask(sql, memoise=True, kernels=kernels)
        before = await sizes()
        assert len(before) == 3
        await append(leaf, rows[750:], 750)
        await until(are_nearly_empty, "empty caches after the merge of eight segments")

    with_rows(tmp_path, [], body, seal_rows=100, merge_rest_s=3_600)


def test_a_partial_that_saves_nothing_is_not_cached() -> None:
    partials = PartialCache(1 << 20)
    assert not partials.accepts(b"all different", groups=100, rows=150)
    assert partials.is_refused(b"all different")
    assert partials.accepts(b"few", groups=100, rows=100_000)
    assert not partials.is_refused(b"few")


def test_cached_partials_stay_within_their_budget() -> None:
    partials = PartialCache(1_000 + 3 * ENTRY_BYTES)
    for key in "abcdefghij":  # An integer could share a read flag with another test's page.
        partials.put(key, object(), 300)
    assert partials.size == 900 + 3 * ENTRY_BYTES
    assert [key for key in "abcdefghij" if partials.get(key) is not None] == ["h", "i", "j"]
    partials.put("too large", object(), partials.size_max + 1)
    assert partials.get("too large") is None


def test_many_tiny_partials_fill_the_cache() -> None:
    partials = PartialCache(1 << 20)
    for number in range(10_000):
        partials.put(number, object(), 8)
    assert len(partials) < 1_000
