"""After ERASE no file has the value, and neither kills, rebuilds nor restores bring it back."""

import json
import os
import random
import shutil
import struct
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import duckdb
import fork_server
import grpc
import pyarrow as pa
import pytest
import volume
from deployment import cluster, standalone
from forensics import SECRET, files_with
from pyarrow import parquet
from waiting import WAIT_S_MAX, eventually

import alder
from alder.conversion import log_records
from alder.conversion.arrow_ipc import to_bytes
from alder.v1.log_pb2 import AppendRequest
from alder_common.store.rocksdb import Store
from alder_log.storage import BLOCKS, FAMILIES, LogStorage

SETTINGS = {
    "seal_rows": 2_000,
    "sync_interval_s": 0.1,
    "accelerate_every_s": 0.2,
    "merge_rest_s": 0.5,
}
ERASE = f"ERASE FROM t WHERE who = '{SECRET}'"


class Server:
    def __init__(self, deployment, root, request):
        self.deployment, self.root, self.data = deployment, root, root / "data"
        request.addfinalizer(deployment.stop)
        deployment.start()
        self.connection = deployment.connect()
        request.addfinalizer(self.connection.close)

    def ask(self, sql, *values):
        return self.connection.execute(sql, values).fetchall()

    def append(self, documents, partition=None):
        token = self.connection.append("t", documents, partition)
        self.connection.execute("SELECT count(*) FROM t", min_positions=token).fetchall()

    def erase(self, sql=ERASE, *values):
        cursor = self.connection.execute(sql, values, timeout_s=WAIT_S_MAX / 4)
        receipt = dict(zip([one[0] for one in cursor.description], cursor.fetchone(), strict=True))
        assert receipt["state"] == "finished", receipt
        return receipt

    def run(self, *arguments):
        done = self.deployment.alder(*map(str, arguments))
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    def count(self, tail=""):
        sql = f"SELECT count(*), count(*) FILTER (contains(_doc, ?)) FROM t {tail}"
        return eventually(lambda: self.ask(sql, SECRET)[0], "a result", alder.OperationalError)

    def await_receipts(self):
        eventually(
            lambda: {row[4] for row in self.ask("SHOW ERASURES")} == {"finished"},
            "receipts",
            alder.Error,
        )

    def restore(self, *options, to=None):
        command = [
            *fork_server.alder(),
            "backup",
            "restore",
            self.root / "backups",
            "--data",
            to or self.data,
            *options,
        ]
        return subprocess.run(
            command, capture_output=True, text=True, timeout=WAIT_S_MAX, check=False
        )


@pytest.fixture
def server(tmp_path, request):
    deployment = standalone(tmp_path, SETTINGS | getattr(request, "param", {}))
    if hasattr(request, "param"):
        deployment.processes["serve"].arguments += ["--checkpoints", str(tmp_path / "data/store")]
    return Server(deployment, tmp_path, request)


def people(numbers, every=1_000):
    for n in numbers:
        who = SECRET if n % every == 0 else f"person {n % 50}"
        items = [{"to": who, "n": n, "note": "a" * 80}] * 2
        yield {
            "id": f"{who}/{n}",
            "who": who,
            "n": n,
            "text": f"a letter {n} to {who} here",
            "tags": [who],
            "items": items,
        }


@pytest.mark.parametrize("server", [{"checkpoint_interval_s": 2}], indirect=True)
@pytest.mark.parametrize(
    "options",
    [
        "cluster_by = 'who'",
        pytest.param("key = 'id'", marks=pytest.mark.smoke),
        "key = 'id', merge = true",
        "key = 'id', version = 'n', retain = '1 day'",
    ],
)
def test_no_file_has_the_value(server, options):
    server.ask(f"CREATE COLLECTION t WITH (shards = 2, partitions = 1, {options})")
    server.append(people(range(9_000)))
    server.ask("CREATE VIEW v AS SELECT who, count(*) AS n FROM t GROUP BY who")
    server.ask("ALTER VIEW v SET (accelerate = true)")
    server.append([*people(range(9_000, 9_010)), f'{{"who": "{SECRET}", "cut', '{"who": "other", '])
    server.ask("UPDATE t SET text = 'changed' WHERE n IN (1000, 1001)")
    server.ask("DELETE FROM t WHERE n IN (2000, 2001)")
    groups = [server.ask("FROM v ORDER BY who") for _ in range(3)][-1]
    for place in ("log/", "leaf-0/1-t/", "leaf-0/links/", "store/"):
        eventually(lambda place=place: files_with(server.data / place), f"the value in {place}")
    receipt = server.erase("ERASE FROM t WHERE who = ?", SECRET)
    assert files_with(server.root) == []
    assert receipt["rows"] == 12 + ("merge" in options)
    assert receipt["remaining"] == ["not checked: 1 other records in quarantine"]
    assert server.ask("FROM v ORDER BY who") == groups[:-1]
    assert (server.count(), server.count("AS OF POSITION 'log/0:5000'")) == ((8_999, 0), (4_995, 0))
    server.run("verify", "t")
    server.deployment.stop()
    shutil.rmtree(server.data / "leaf-0")
    server.deployment.start()
    assert (server.count(), files_with(server.root)) == ((8_999, 0), [])


@pytest.mark.parametrize("query_processes", [0, 1])
def test_typed_rows_after_a_failed_query(tmp_path, request, query_processes):
    server = Server(
        standalone(tmp_path, SETTINGS, query_processes=query_processes), tmp_path, request
    )
    parquet.write_table(
        pa.Table.from_pylist([*people(range(20_000))]), file := tmp_path / "a.parquet"
    )
    server.ask(f"CREATE COLLECTION t WITH (shards = 1, source = 'file://{file}')")
    eventually(lambda: server.count() == (20_000, 20), "the file's rows")
    server.erase("ERASE FROM t WHERE n = 1")
    for _ in range(3):
        with pytest.raises(alder.DataError):
            server.ask("SELECT sum(who::int) FROM t")
    server.erase()
    assert (server.count(), files_with(server.data)) == ((19_979, 0), [])
    assert " compared  " in server.run("verify", "t")


def test_values_that_no_row_has(server):
    def erase(options, records, condition=f"who = '{SECRET}'"):
        server.ask(f"CREATE OR REPLACE TABLE t WITH (key = 'id', shards = 2, {options})")
        server.append(records)
        before = server.ask("SELECT _doc FROM t ORDER BY _id")
        receipt = server.erase(f"ERASE FROM t WHERE {condition}")
        assert server.ask("SELECT _doc FROM t ORDER BY _id") == before
        return receipt["rows"], "; ".join(receipt["remaining"])

    def event(op, key, before, after=None):
        return {"op": op, "before": {"id": key, "who": before}, "after": {"id": key, "who": after}}

    gone = {"who": SECRET, "gone": True}
    records = [{"id": 1}, {"id": 1, **gone}, {"id": 2, **gone}, {"id": 2}, {"id": 3, **gone}]
    assert erase("deleted = 'gone'", records) == (
        4,
        "not checked: fields of other deletion records",
    )
    assert files_with(server.root) == []
    server.run("verify", "t")
    server.run("rebuild", "t")
    assert server.ask("SELECT id FROM t") == [(2,)]
    nested = [{"id": 1}, {"id": 1, "gone": True, "owner": {"id": 2}}]
    assert erase("deleted = 'gone'", nested, "id = 2") == (0, "")

    assert erase("version = 'n'", [{"id": 1, "n": 2}, {"id": 1, "n": 1, "who": SECRET}]) == (1, "")
    ignored = f'{{"$patch":"update","id":2,"who":"{SECRET}"}}'
    assert erase("merge = true", [{"id": 1, "who": "x"}, ignored]) == (1, "")
    assert files_with(server.root) == []

    ignored = f'{{"$patch":"create","id":1,"who":"{SECRET}"}}'
    assert "1 records of the log" in erase("merge = true", [{"id": 1, "who": "x"}, ignored])[1]
    assert server.erase("ERASE FROM t WHERE id = 1")["remaining"] == []

    events = [event("u", 1, SECRET, "x"), event("d", 1, "x"), event("d", 2, SECRET)]
    rows, remaining = erase("envelope = 'debezium'", [*events, event("u", 3, SECRET, "x")])
    assert (rows, remaining.partition(",")[0]) == (3, "1 records of the log that match")
    assert server.erase("ERASE FROM t WHERE id = 3")["remaining"] == []
    assert files_with(server.root) == []

    transform = "transform = 'SELECT _doc->>''id'' AS id FROM _input'"
    assert "drops" in erase(transform, [{"id": 1, "who": "x"}], "id = '2'")[1]


def test_the_earlier_value_of_a_repeated_member_is_listed(server):
    server.ask("CREATE TABLE t")
    hidden = f'"who":"{SECRET}","who":"x"'
    plain = ['{"who":"\\u0022"}'] * 2 + ["{}"] * 300
    server.append([f"{{{hidden}}}", *plain, f'{{"n":NaN,"in":{{{hidden}}}}}'], 0)
    for condition in f"who = '{SECRET}'", f"_doc LIKE '%{SECRET}%'":
        [line] = server.erase(f"ERASE FROM t WHERE {condition}")["remaining"]
        assert line.endswith("repeated member: log/0/0, log/0/303")
    [line] = server.erase(f"ERASE FROM t WHERE trim(who) = '{SECRET}'")["remaining"]
    assert line.startswith("not checked: earlier values")
    receipt = server.erase("ERASE FROM t WHERE _partition = 0 AND _offset IN (0, 303)")
    assert (receipt["rows"], receipt["remaining"], files_with(server.root)) == (2, [], [])


def test_a_tombstone_without_a_row_is_listed(server):
    def delete(key):
        records = pa.table({log_records.VALUE: [b""], log_records.KEY: [key.encode()]})
        request = AppendRequest(topic="t", records=to_bytes(records))
        with grpc.insecure_channel(server.deployment.target) as channel:
            append = channel.stream_unary("/alder.v1.Log/Append", AppendRequest.SerializeToString)
            append(iter([request]), timeout=WAIT_S_MAX)

    server.ask("CREATE TABLE t (id text PRIMARY KEY)")
    server.append([{"id": "a"}, {"id": "b"}])
    delete("a")
    assert server.erase("ERASE FROM t WHERE id LIKE 'x%'")["remaining"] == []
    delete(SECRET)
    assert "tombstones" in server.erase("ERASE FROM t WHERE id LIKE 'x%'")["remaining"][0]
    assert server.erase("ERASE FROM t WHERE id = ?", SECRET)["remaining"] == []
    assert files_with(server.root) == []


def test_rows_of_a_short_live_tail(server):
    server.ask("CREATE COLLECTION t")
    server.append(people(range(9)))
    eventually(lambda: files_with(server.data / "leaf-0"), "the value on the leaf")
    server.erase()
    assert (server.count(), files_with(server.root)) == ((8, 0), [])


def test_the_job_survives_kills(server):
    server.ask("CREATE COLLECTION t WITH (shards = 2, key = 'id')")
    chance = random.Random(1)
    with ThreadPoolExecutor(1) as pool, closing(server.deployment.connect()) as other:
        for number in range(1, 1 + volume.size(3, 8)):
            server.append(people(range(number * 5_000, number * 5_000 + 5_000)))
            eventually(lambda: other.execute("SELECT 1"), "a connection", alder.Error)
            erasing = pool.submit(other.execute, ERASE)
            eventually(lambda number=number: len(server.ask("SHOW ERASURES")) == number, "the job")
            time.sleep(chance.random() * 0.2 * (number - 1))
            server.deployment.restart("serve")
            erasing.exception()
            server.await_receipts()
            assert (files_with(server.root), server.count()) == ([], (number * 4_995, 0))
    server.run("verify", "t")


def test_rebuilds_and_restores_do_not_bring_rows_back(server):
    (file := server.root / "people.jsonl").write_text(
        "\n".join(map(json.dumps, people(range(3_000))))
    )
    server.ask(f"CREATE COLLECTION t WITH (partitions = 1, shards = 2, source = 'file://{file}')")
    server.append(people(range(1_000)))
    eventually(lambda: server.count() == (4_000, 4), "the file's rows")
    server.run("backup", "create", server.root / "backups")
    assert server.erase()["remaining"] == [
        f"earlier backups in {server.root}/backups",
        f"file {file}",
    ]
    server.run("backup", "create", server.root / "backups")
    assert (
        "because of an ERASE"
        in server.restore("--to", "log/0:1000", to=server.root / "copy").stderr
    )
    assert server.restore("--to", "log/0:1001", to=server.root / "copy").returncode == 0
    assert files_with(server.root / "copy") == []
    server.run("rebuild", "t")
    assert (server.count(), files_with(server.data)) == ((3_996, 0), [])
    server.deployment.stop()
    shutil.rmtree(server.data / "leaf-0")
    for path in server.data.glob("catalog.sqlite*"):
        path.unlink()
    assert server.restore("--id", "1", "--only", "leaf-0", "--only", "catalog").returncode == 0
    assert files_with(server.data)
    server.deployment.start()
    assert server.count() == (3_996, 0)
    server.run("rebuild", "t")
    assert server.count() == (3_996, 0)
    eventually(lambda: not files_with(server.data), "the purge")


def test_versions_beyond_the_history_are_found_in_the_log(server):
    (file := server.root / "clock.jsonl").write_text('{"who": "other"}')
    os.utime(file, (time.time() + 3_600,) * 2)  # Its log time ends the history of the other rows.
    server.ask(
        "CREATE COLLECTION t WITH (shards = 1, key = 'who', deleted = 'gone', "
        f"history = '1 minute', source = 'file://{file}')"
    )
    gone = f"{SECRET}2"
    server.append([{"who": who, "n": n} for n in range(1_500) for who in (SECRET, gone)], 0)
    server.append([{"who": SECRET, "n": -1}, {"who": gone, "gone": True}], 0)

    def has_removed_rows():
        server.append([{"who": "other"}], 0)
        return "retention" in str(server.erase("ERASE FROM t WHERE false")["remaining"])

    eventually(has_removed_rows, "the end of the history")
    server.deployment.restart("serve")  # Drops the tombstones, which still lead to old versions.
    eventually(
        lambda: any(one.tombstones < 1_500 for one in server.connection.status().shards("t")),
        "the removal of the tombstones",
        alder.Error,
    )
    server.append([{"who": SECRET, "n": -1}], 0)
    assert server.erase(f"ERASE FROM t WHERE n = -1 OR who IN ('{gone}')")["rows"] == 3_003
    assert files_with(server.root) == []
    server.run("verify", "t")
    server.run("rebuild", "t")
    assert server.count() == (1, 0)


def test_a_simultaneous_patch_does_not_keep_the_value(server):
    server.ask("CREATE COLLECTION t WITH (key = 'id', merge = true)")
    server.append([{"id": 1, "who": SECRET}])
    begun = threading.Event()

    def patch():
        with closing(server.deployment.connect()) as other:
            while len(other.execute("SHOW ERASURES").fetchall()) < 1:
                other.append("t", [{"id": 1, "n": 1}])
                begun.set()

    with ThreadPoolExecutor(1) as pool:
        patching = pool.submit(patch)
        assert begun.wait(WAIT_S_MAX)
        server.erase()
        patching.result()
    assert files_with(server.root) == []
    server.run("verify", "t")


def test_the_receipt_waits_for_a_replica_that_is_down(tmp_path, request):
    server = Server(cluster(tmp_path, SETTINGS, leaves=2, tailers=1), tmp_path, request)
    server.ask("CREATE COLLECTION t WITH (shards = 2, replicas = 2, key = 'id', history = '1 day')")
    server.append(people(range(5_000)))
    eventually(lambda: files_with(tmp_path / "leaf-1"), "the value on the second leaf")
    server.deployment.processes["leaf-1"].stop()
    cursor = server.connection.execute(ERASE, timeout_s=10)
    assert (cursor.fetchone()[4], server.count()) == ("running", (4_995, 0))
    eventually(lambda: "on leaf-1 is down" in str(server.ask("SHOW ERASURES")), "the reason")
    eventually(lambda: "waiting" in {p.state for p in server.connection.status().problems}, "it")
    server.deployment.restart("controller")
    server.deployment.processes["leaf-1"].start()
    server.await_receipts()
    assert files_with(tmp_path) == []
    server.run("verify", "t")


def test_a_rebuild_without_the_erasure_record_leaves_the_rows_out(server):
    (file := server.root / "people.jsonl").write_text("\n".join(map(json.dumps, people(range(9)))))
    server.ask(f"CREATE COLLECTION t WITH (partitions = 1, source = 'file://{file}')")
    eventually(lambda: server.count() == (9, 1), "the file's rows")
    server.erase()
    server.deployment.stop()
    with closing(LogStorage(server.data / "log")) as log:
        log.truncate(log.recover().topics[0].spec, 0, 1, time.time_ns() // 1_000)
    server.deployment.start()
    server.run("rebuild", "t", "--from-earliest")
    assert (server.count(), files_with(server.data)) == ((8, 0), [])


@pytest.mark.long
@pytest.mark.parametrize("options", ["shards = 2", "shards = 2, key = 'id'"])
def test_one_person_among_5_million_rows(tmp_path, request, options):
    server = Server(standalone(tmp_path, {"merge_factor": 0}), tmp_path, request)
    server.ask(f"CREATE COLLECTION t WITH ({options})")
    who = f"if(id // 20 = 110000, '{SECRET}', 'user' || hash(id) % 10000)"
    for begin in range(0, 5_000_000, 500_000):
        sql = f"SELECT id, {who} AS who, 'page ' || hash(-id) % 99999 AS page "
        sql += f"FROM range({begin}, {begin + 500_000}) t(id)"
        server.append(duckdb.sql(sql).to_arrow_table())
    server.erase("ERASE FROM t WHERE false")  # Seals and flushes everything.
    for person in (SECRET, "user7"):
        files = {
            one: one.stat().st_size
            for one in server.data.rglob("*.blob")
            if "links" not in one.parts
        }
        blocks, begun_s = log_blocks(server.data), time.monotonic()
        found = server.ask("SELECT _partition, _offset FROM t WHERE who = ?", person)
        assert server.erase("ERASE FROM t WHERE who = ?", person)["rows"] == len(found)
        took_s, changed = (
            time.monotonic() - begun_s,
            dict(blocks.items() - log_blocks(server.data).items()),
        )
        assert changed.keys() == {max(one for one in blocks if one <= row) for row in found}
        share = sum(size for one, size in files.items() if not one.exists()) / sum(files.values())
        print(
            f"{len(found)} rows: {took_s:.1f} s, {len(changed)} of {len(blocks)} log blocks, "
            f"{share:.0%} of files"
        )
        assert person != SECRET or share < 0.4
    assert files_with(server.data) == []


def log_blocks(data):
    """A hash of each block, by partition and first offset."""
    blocks = Store(data / "log", FAMILIES, read_only=True).scan(BLOCKS)
    return {struct.unpack(">16xIQ", key): hash(value) for key, value in blocks}
