"""Queries on segments in object storage: their results, their requests, and failures."""

import random
import threading
import time
from contextlib import closing, contextmanager
from contextvars import ContextVar
from itertools import count

import numpy as np
import pytest
from asked_shard import AskedShard, fragment_of
from faulty_store import faulty_storage
from shard_model import (
    add,
    archive_now,
    documents,
    fragment_tools,
    merge_now,
    offload_now,
    opened,
    seal_now,
    shard_at,
)

from alder.errors import AlderError, Reason
from alder_common.fragments.physical_plan import FragmentMode
from alder_common.sql import integer_widths
from alder_common.sql.inner_strings import inner_key, structure_key
from leaf.engine.duckdb_pool import Cancellation, NeedsThread
from leaf.query.executor import run_fragment
from leaf.query.shard_read import visibility_of
from leaf.remote import requests
from leaf.remote.range_cache import Counter
from leaf.segment.page_cache import PageCache
from leaf.settings import LeafSettings
from leaf.shard import compaction
from leaf.shard.shard import Shard
from leaf.shard.tombstone_changes import archived
from leaf.snapshot.spellings import StoredSpellings

SEGMENTS, ROWS = 6, 5_000
STATEMENTS = [
    "SELECT _doc FROM c WHERE word = 'w{0}'",
    "SELECT count(*) FROM c WHERE word = 'absent{0}'",
    "SELECT n, f FROM c WHERE few = {0} % 101 AND f < 300",
    "SELECT kind, count(*), sum(n), max(f) FROM c WHERE n <> {0} GROUP BY 1",
    "SELECT n FROM c WHERE n > {0} ORDER BY f DESC, n LIMIT 7",
    "SELECT count(*) FROM c WHERE word LIKE '%{0}7'",
]


def word(n):
    return f"w{n * 7919 % 100_003}"


@contextmanager
def filled(path, storage, has_lists=False, **settings):
    """A shard whose page cache keeps no page, so that each query reads all that it needs."""
    tools = fragment_tools()
    with closing(shard_at(path, storage=storage, **settings)) as shard, closing(tools.engine):
        shard.offloading.replica.segments._cache.size_max = 0
        asked = AskedShard(shard, tools)
        for first in range(0, SEGMENTS * ROWS, ROWS):
            rows = [
                {
                    "n": n,
                    "word": word(n),
                    "few": n % 101,
                    "kind": f"k{n % 3}",
                    "f": n * 37 % 1009 / 3,
                }
                for n in range(first, first + ROWS)
            ]
            for row in rows if has_lists else ():
                row["items"] = [{"sku": word(row["n"] % 900), "qty": row["n"]}]
            asked.push(rows, seal=True)
        yield asked


def results(asked, sql, **mode):
    return sorted(asked.ask(sql, **{"memoise": False, "kernels": False, **mode}), key=repr)


@pytest.fixture(autouse=True)
def _short_pauses(monkeypatch):
    monkeypatch.setattr(requests, "BACKOFF_S", 0.0001)


@pytest.mark.parametrize("cache_bytes", [0, 40_000, 1 << 30])
def test_results_do_not_depend_on_where_the_blocks_are(tmp_path, cache_bytes):
    with (
        faulty_storage(tmp_path, cache_bytes) as (storage, objects),
        filled(tmp_path, storage) as asked,
    ):
        every = [sql.format(value) for sql in STATEMENTS for value in (7919, 42)]
        modes = {"kernels": True}, {"point_lookup": False}, {"memoise": True}, {}
        before = [[results(asked, sql, **mode) for sql in every] for mode in modes]
        offload_now(asked.shard)
        asked.shard.collect()
        for mode, expected in zip(modes, before, strict=True):
            assert [results(asked, sql, **mode) for sql in every] == expected
        assert objects.reads
        assert storage.cache[Counter.SIZE_BYTES] <= cache_bytes + 8192
        assert not asked.shard.damage()
        objects.reads.clear()
        assert [results(asked, sql) for sql in every] == expected
        assert bool(objects.reads) == (cache_bytes < 1 << 30)


@pytest.mark.parametrize(
    ("sql", "waits_max", "requests_max"),
    [
        ("SELECT n FROM c WHERE word = 'w7918'", 1, SEGMENTS),
        (f"SELECT _doc FROM c WHERE word = '{word(12_345)}'", 3, SEGMENTS + 8),
        ("SELECT kind, sum(few), max(f) FROM c GROUP BY 1", 1, 3 * SEGMENTS),
        ("SELECT _doc FROM c LIMIT 1", 2, 8),
    ],
)
def test_a_query_sends_its_requests_in_few_waves(
    tmp_path, monkeypatch, sql, waits_max, requests_max
):
    with faulty_storage(tmp_path) as (storage, _), filled(tmp_path, storage) as asked:
        offload_now(asked.shard)
        asked.shard.offloading.replica.segments._cache.size_max = 1 << 20
        waves = record_waves(monkeypatch, storage)
        results(asked, sql)
        assert 0 < max(waves.values()) <= waits_max
        assert asked.scan.storage_requests == len(waves) <= requests_max
        assert asked.scan.storage_bytes == sum(one.end - one.begin for one in waves)


def test_lists_of_all_segments_are_requested_together(tmp_path, monkeypatch):
    monkeypatch.setattr("alder_common.fragments.physical_plan.SEARCHED_ROWS_MIN", 0)
    monkeypatch.setattr("leaf.segment.member_choice.TEXT_BYTES_MIN", 1)
    monkeypatch.setattr("leaf.remote.reading.GAP_BYTES_MAX", 0)  # Members would arrive by chance.
    with faulty_storage(tmp_path) as (storage, _), filled(tmp_path, storage, True) as asked:
        sql = "SELECT _doc FROM c WHERE few = 7 AND kind = 'k1'"
        expected = results(asked, sql, point_lookup=False)
        offload_now(asked.shard)
        asked.shard.offloading.replica.segments._cache.size_max = 1 << 24
        waves = record_waves(monkeypatch, storage)
        assert results(asked, sql) == expected
        assert 0 < max(waves.values()) <= 5


def record_waves(monkeypatch, storage):
    """A request belongs to the wave after the last one that its thread has waited for."""
    waves, known = {}, ContextVar("wave", default=0)
    start, wait = storage.requests.start, storage.requests.wait

    def started(*arguments):
        waves[request := start(*arguments)] = known.get() + 1
        return request

    def waited(some, check):
        known.set(max(known.get(), *map(waves.get, some)))
        wait(some, check)

    monkeypatch.setattr(storage.requests, "start", started)
    monkeypatch.setattr(storage.requests, "wait", waited)
    return waves


def fail(_):
    raise OSError(5, "Input/output error")


def absent(_):
    raise FileNotFoundError


FAULTS = {
    "Input/output error": fail,
    "no such object": absent,
    "truncated": lambda data: data[:-1],
    "checksum is wrong": lambda data: bytes(len(data)),
}


@pytest.mark.parametrize("cause", FAULTS)
def test_a_failed_fetch_is_neither_no_match_nor_damage(tmp_path, cause):
    with (
        faulty_storage(tmp_path, 1 << 30) as (storage, objects),
        filled(tmp_path, storage) as asked,
    ):
        every = [sql.format(7919) for sql in STATEMENTS[:1] + STATEMENTS[2:]]
        expected = [results(asked, sql) for sql in every]
        offload_now(asked.shard, SEGMENTS - 1)
        objects.respond, storage.requests._timeout_s = FAULTS[cause], 1.0
        for sql in every:
            with pytest.raises(AlderError, match=f"object storage.*{cause}") as raised:
                results(asked, sql)
            assert raised.value.reason is Reason.UNAVAILABLE
        assert not asked.shard.damage()
        asked.push([{"n": 10**6, "word": "new"}])
        assert (
            len(results(asked, f"SELECT word FROM c WHERE n >= {(SEGMENTS - 1) * ROWS}"))
            == ROWS + 1
        )
        objects.respond, storage.requests._timeout_s = lambda data: data, 60.0
        assert [results(asked, sql, at=SEGMENTS * ROWS) for sql in every] == expected


def test_random_faults_give_the_right_result_or_an_error(tmp_path):
    chance, outcomes = random.Random(1), set()

    def flipped(data):
        at = chance.randrange(len(data))
        return data[:at] + bytes([data[at] ^ 1]) + data[at + 1 :]

    with faulty_storage(tmp_path, 60_000) as (storage, objects), filled(tmp_path, storage) as asked:
        expected = {sql: results(asked, sql.format(7919)) for sql in STATEMENTS}
        offload_now(asked.shard)
        faults = [fail, flipped, flipped, lambda data: data[: len(data) // 2], *[bytes] * 5]
        objects.respond = lambda data: chance.choice(faults)(data)
        for sql in STATEMENTS * 8:
            for path in chance.sample(
                cached := list((tmp_path / "cache").glob("*.*")), len(cached) // 2
            ):
                path.write_bytes(flipped(path.read_bytes()))
            try:
                assert results(asked, sql.format(7919)) == expected[sql]
                outcomes.add("right")
            except AlderError as error:
                outcomes.add(error.reason)
        assert "right" in outcomes <= {"right", Reason.UNAVAILABLE}


def test_a_request_without_a_response_is_sent_again_and_then_given_up(tmp_path):
    ended, turns = threading.Event(), count()
    with faulty_storage(tmp_path, timeout_s=1.5) as (storage, objects):
        (tmp_path / "store/segments").mkdir(parents=True)
        (tmp_path / "store/segments/a").write_bytes(b"0123")
        objects.respond = lambda data: (next(turns) == 1 or ended.wait()) and data
        try:
            assert storage.requests.read("a", 1, 3) == b"12"
            assert not storage.requests.seems_down
            with pytest.raises(AlderError, match=r"no response within 1\.5 s"):
                storage.requests.read("a", 1, 3)
            assert storage.requests.seems_down
            assert len(objects.reads) == 4
        finally:
            ended.set()


def test_a_fragment_on_the_event_loop_never_waits_for_the_store(tmp_path):
    with faulty_storage(tmp_path) as (storage, objects), filled(tmp_path, storage) as asked:
        offload_now(asked.shard)
        views, fragment = {0: asked.shard.view}, fragment_of(STATEMENTS[0].format(7919))
        with pytest.raises(NeedsThread):
            run_fragment(
                views, fragment, None, False, asked.tools, Cancellation(True), FragmentMode()
            )
        assert not objects.reads


def test_a_large_scan_does_not_displace_the_working_set(tmp_path):
    with (
        faulty_storage(tmp_path, 80_000) as (storage, objects),
        filled(tmp_path, storage) as asked,
    ):
        offload_now(asked.shard)
        usual = f"SELECT sum(f) FROM c WHERE n < {ROWS}"
        expected = results(asked, usual)
        results(asked, "SELECT max(length(_doc)) FROM c")
        assert asked.scan.storage_bytes > 80_000
        objects.reads.clear()
        assert results(asked, usual) == expected
        assert not objects.reads
        assert asked.scan.storage_hits


def test_only_queries_fill_the_room_that_is_kept_for_a_merge(tmp_path):
    with (
        faulty_storage(tmp_path) as (storage, objects),
        filled(tmp_path, storage, merge_factor=3) as asked,
    ):
        offload_now(asked.shard)
        storage.cache.limit_to(1 << 30, 1 << 30)
        assert merge_now(asked.shard)
        assert objects.reads
        assert storage.cache[Counter.SIZE_BYTES] == 0
        results(asked, "SELECT _doc FROM c")
        assert storage.cache[Counter.SIZE_BYTES] > 0


def test_the_cache_evicts_the_least_recently_used_object(tmp_path):
    with (
        faulty_storage(tmp_path, 1 << 30) as (storage, _),
        filled(tmp_path, storage) as asked,
    ):
        offload_now(asked.shard)
        each = [
            f"SELECT sum(f) FROM c WHERE n // 1 >= 0 AND n BETWEEN {n} AND {n + ROWS - 1}"
            for n in range(0, SEGMENTS * ROWS, ROWS)
        ]
        for sql in (*each[:4], each[0]):
            results(asked, sql)
            threading.Event().wait(0.02)  # The clock of files is coarse.
        storage.cache.limit_to(storage.cache[Counter.SIZE_BYTES] + 4096)
        results(asked, each[4])
        fetched = [
            results(asked, each[at]) and asked.scan.storage_requests > 0 for at in (0, 4, 3, 1)
        ]
        assert fetched == [False, False, False, True]


def test_small_segments_are_merged_out_of_the_store_unless_it_is_down(tmp_path, monkeypatch):
    with (
        faulty_storage(tmp_path) as (storage, objects),
        filled(tmp_path, storage, merge_factor=3) as asked,
    ):
        expected = results(asked, "SELECT _doc FROM c")
        offload_now(asked.shard, 3)
        objects.respond, storage.requests._timeout_s = fail, 1.0
        with pytest.raises(AlderError):
            results(asked, "SELECT _doc FROM c")
        assert merge_now(asked.shard)
        assert [bool(one.blocks.location) for one in asked.shard.view.segments] == [True] * 3 + [
            False
        ]
        objects.respond, storage.requests._timeout_s = bytes, 60.0
        results(asked, "SELECT _doc FROM c")
        objects.reads.clear()
        assert merge_now(asked.shard)
        asked.shard.collect()
        assert not asked.shard.objects()
        assert len(objects.reads) <= 3 * 12
        assert results(asked, "SELECT _doc FROM c") == expected


def test_a_shard_without_its_store_refuses_only_old_rows(tmp_path):
    with faulty_storage(tmp_path) as (storage, _), filled(tmp_path, storage) as asked:
        offload_now(asked.shard, 1)
    tools = fragment_tools()
    shard = Shard(tmp_path / "1-c/0", 1, False, LeafSettings(), PageCache(0))
    with closing(shard), closing(tools.engine):
        asked = AskedShard(shard, tools)
        assert len(results(asked, f"SELECT word FROM c WHERE n >= {ROWS}")) == (SEGMENTS - 1) * ROWS
        with pytest.raises(AlderError, match="start it with the `storage`") as raised:
            results(asked, "SELECT word FROM c")
        assert raised.value.reason is Reason.UNAVAILABLE
        assert not shard.damage()


def test_planning_reads_no_object(tmp_path):
    rows = [
        {
            "at": "2024-01-02",
            "id": str(2**60 + n),
            "tags": ["10:00"],
            "wide": [2**60],
            f"rare{n}": "1.5",
            f"few{n}": 2**60,
        }
        | {"items": [{"day": "2024-01-02T03:04:05Z", "n": n}]}
        for n in range(600)
    ]
    keys = ["at", "rare7", inner_key("tags"), structure_key("items"), r"items.\[].day"]
    keys += [
        integer_widths.strings_key("id"),
        *map(integer_widths.numbers_key, ("wide", "few7", "items")),
    ]
    with (
        faulty_storage(tmp_path) as (storage, objects),
        closing(shard_at(tmp_path, storage=storage)) as shard,
    ):
        add(shard, dict(enumerate(rows)), 0)
        seal_now(shard)
        expected = [StoredSpellings().of([shard.view], key) for key in keys]
        assert all(expected[:-1]), expected
        offload_now(shard)
        assert [StoredSpellings().of([shard.view], key) for key in keys] == expected
        assert not objects.reads


def test_rows_stay_dead_if_their_segment_moves_while_tombstones_are_archived(tmp_path, monkeypatch):
    def archived_and_moved(*arguments):
        change = archived(*arguments)
        moving.start()
        moving.join(1)  # It must wait for the commit.
        return change

    with opened(tmp_path, keyed=True) as shard:
        add(shard, documents(0, 100), 0, keyed=True)
        seal_now(shard)
        moving = threading.Thread(target=offload_now, args=[shard])
        monkeypatch.setattr(compaction, "archived", archived_and_moved)
        archive_now(shard)
        moving.join()
        assert shard.objects()
        assert shard.view.tombstones.archive.runs
        assert visibility_of(shard.view, None).rows_count() == 17


def test_scattered_documents_fetch_only_their_pages(tmp_path):
    tools, values = fragment_tools(), np.random.default_rng(1).integers(0, 1 << 15, (200_000, 6))
    with (
        faulty_storage(tmp_path) as (storage, objects),
        closing(shard_at(tmp_path, storage=storage)) as shard,
        closing(tools.engine),
    ):
        asked = AskedShard(shard, tools)
        rows = [dict(zip("abcdef", one, strict=True), n=n) for n, one in enumerate(values.tolist())]
        asked.push(rows, seal=True)
        offload_now(shard)
        objects.reads.clear()
        assert len(results(asked, "SELECT _doc FROM c WHERE n IN (5, 66000, 132000, 190000)")) == 4
        page_bytes = 2 * 8192
        assert sum(end - begin for _, begin, end in objects.reads) < 1.5 * 4 * 7 * page_bytes


def test_a_request_is_repeated_until_its_time_is_up(tmp_path):
    turns = count()
    with faulty_storage(tmp_path) as (storage, objects):
        objects.put("segments/a", b"0123")
        objects.respond = lambda data: data if next(turns) > 10 else fail(data)
        assert storage.requests.read("a", 1, 3) == b"12"


def test_a_slow_response_does_not_time_out_while_bytes_arrive(tmp_path):
    def get_range(key, begin, end, progress):
        for _ in range(150):
            progress()
            time.sleep(0.01)
        return b"12"

    with faulty_storage(tmp_path, timeout_s=1.0) as (storage, objects):
        objects.get_range = get_range
        assert storage.requests.read("a", 1, 3) == b"12"
