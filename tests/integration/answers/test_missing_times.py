"""Rows without an event time, in the live tail and in segments, and the times that UPDATE keeps."""

import random
import time
from datetime import UTC, date, datetime, timedelta
from itertools import count

import duckdb
import pyarrow as pa
import pytest
from listening_server import listening
from reference import same_rows
from waiting import eventually

from alder.catalog.model import CollectionSettings
from alder_server.serve.standalone import StandaloneSettings
from controller.collections import requests
from leaf.settings import LeafSettings

BEGIN = datetime(2026, 3, 1)
BATCH = 300
NUMBERS = count()
CONDITIONS = [
    "true",
    "_time IS NULL",
    "_time IS NOT NULL",
    "_time > '2000-01-01'",
    "_time < '2100-01-01'",
    "_time <= '1970-01-02'",
    "NOT _time > '2026-03-01 05:00'",
    "_time <> '2026-03-01 00:01'",
    "_time IN ('2026-03-01 00:01', '1970-01-01')",
    "_time BETWEEN '2026-03-01 02:00' AND '2026-03-01 22:00'",
    "_time IS NULL OR _time > '2026-03-01 20:00'",
    "_time IS NULL AND n = 2",
    "_time > now()::TIMESTAMP - INTERVAL 100 YEAR",
    "id IN (3, 301, 302, 905)",
]
QUERIES = [
    "SELECT count(*), count(_time), min(_time), max(_time) FROM {} WHERE {}",
    "SELECT count(*) FROM {} WHERE {}",
    "SELECT count(DISTINCT _time), sum(n) FROM {} WHERE {}",
    "SELECT date_trunc('hour', _time), count(*) FROM {} WHERE {} GROUP BY 1",
    "SELECT _time::DATE, n, count(*), max(_time) FROM {} WHERE {} GROUP BY ALL",
    "SELECT _time, count(*) FROM {} WHERE {} GROUP BY 1",
    "SELECT id, _time FROM {} WHERE {}",
    *(
        f"SELECT {items} FROM {{}} WHERE {{}} ORDER BY _time {order}{more} LIMIT 7"
        for order in ("ASC", "DESC", "ASC NULLS FIRST", "DESC NULLS FIRST")
        for items, more in (("_time", ""), ("id, _time", ", id"))
    ),
]


@pytest.fixture(scope="module")
def admin(tmp_path_factory):
    settings = StandaloneSettings(leaf=LeafSettings(seal_rows=BATCH, merge_factor=4))
    root = tmp_path_factory.mktemp("times")
    with (
        listening(root, postgres=False, http=False, settings=settings) as server,
        server.connect() as connection,
    ):
        yield connection


def create(admin, **options) -> str:
    name = f"t{next(NUMBERS)}"
    admin.create_collection(name, shards=1, log_partitions=1, **options)
    return name


def append(admin, name, documents):
    admin.execute(f"FROM {name} LIMIT 0", min_positions=admin.append(name, documents))


def shard(admin, name):
    return admin.status().shards(name)[0]


@pytest.mark.parametrize("cluster_by", [(), ("_time",)])
def test_queries_agree_with_duckdb(admin, cluster_by):
    chance, rows = random.Random(1), []
    name = create(admin, time_path="t", settings=CollectionSettings(cluster_by_paths=cluster_by))

    def add(size, share):
        documents = []
        for key in range(len(rows), len(rows) + size):
            moment = None if chance.random() < share else BEGIN + timedelta(minutes=key)
            odd = chance.choice([{}, {"t": None}, {"t": "05/06/2026"}, {"t": [1]}])
            documents.append({"id": key, "n": key % 3} | ({"t": moment} if moment else odd))
            rows.append({"id": key, "n": key % 3, "_time": moment})
        append(admin, name, documents)

    def compare():
        types = pa.schema({"id": pa.int64(), "n": pa.int64(), "_time": pa.timestamp("us")})
        with duckdb.connect() as reference:
            reference.register(name, pa.Table.from_pylist(rows, types))
            for sql in (one.format(name, where) for one in QUERIES for where in CONDITIONS):
                found, expected = (one.execute(sql).fetchall() for one in (admin, reference))
                assert same_rows(found, expected, ordered="ORDER" in sql), sql

    for share in (0, 1, 0.3):
        add(BATCH, share)
        eventually(lambda: not shard(admin, name).tail_rows, "a seal", wait_s_max=20)
    add(20, 1)
    compare()
    add(BATCH - 20, 0.1)
    eventually(lambda: shard(admin, name).segments == 1, "a merge", wait_s_max=20)
    add(20, 0.5)
    compare()
    checks = admin.execute(f"CHECK INDEX {name}").fetchall()
    assert checks
    assert all("equal" in check for check in checks)


@pytest.mark.parametrize("size", [10, BATCH])
def test_rows_without_a_time_expire_by_their_log_time(admin, monkeypatch, size):
    monkeypatch.setattr(requests, "PERIOD_US_MIN", 1)
    name = create(admin, time_path="t", settings=CollectionSettings(retain_us=3 * 10**6))
    later = datetime.now(UTC) + timedelta(hours=1)
    times = ["unknown", "2001-01-01", later, "unknown", None]
    append(admin, name, [{"t": times[key % 5]} for key in range(size)])
    sql = f"SELECT count(*) - count(_time), count(_time) FROM {name}"
    assert admin.execute(sql).fetchall() == [(size // 5 * 3, size // 5)]

    def have_expired():
        time.sleep(0.3)
        append(admin, name, [{"t": "2001-01-01"}])  # Only new records advance the clock.
        return admin.execute(sql).fetchall() == [(0, size // 5)]

    eventually(have_expired, "expiry", wait_s_max=20)


@pytest.mark.parametrize("time_path", ["", "auto", "ts"])
@pytest.mark.parametrize("mode", ["plain", "key", "merge"])
def test_update_keeps_the_event_time(admin, time_path, mode):
    settings = CollectionSettings(merge=mode == "merge")
    key = "" if mode == "plain" else "id"
    name = create(admin, time_path=time_path, key_path=key, settings=settings)
    append(admin, name, [{"id": 1, "ts": "2020-01-01"}, {"id": 2, "ts": "soon"}, {"id": 3}])
    admin.execute(f"INSERT INTO {name} (id, day) VALUES (4, DATE '2020-02-02')")
    sql = f"SELECT _time, day FROM {name} ORDER BY id"
    before = admin.execute(sql).fetchall()
    assert before[3][1] == date(2020, 2, 2)
    for value in (1, 2):
        admin.execute(f"UPDATE {name} SET v = {value}")
        assert admin.execute(sql).fetchall() == before
    admin.execute(f"UPDATE {name} SET ts = '2021-01-01'")
    moved = [(datetime(2021, 1, 1), day) for _, day in before]
    assert admin.execute(sql).fetchall() == (moved if time_path else before)
