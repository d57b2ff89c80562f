"""pgbench writes to four followed tables, in two slots, while Alder and PostgreSQL are killed."""

import random
import time

import pytest
import volume
from deployment import cluster, standalone
from source_database import source_database
from waiting import eventually

from alder import Error
from alder_common.backup.store import BackupStore
from alder_server.restoring import Request, restore

TABLES = {
    "accounts": "aid, abalance",
    "tellers": "tid, tbalance",
    "branches": "bid, bbalance",
    "history": "mtime, aid, tid, delta",
}
TOTALS = """SELECT (SELECT count(*) FROM pgbench_history), (SELECT sum(delta) FROM pgbench_history),
(SELECT sum(abalance) FROM pgbench_accounts), (SELECT sum(tbalance) FROM pgbench_tellers),
(SELECT sum(bbalance) FROM pgbench_branches)"""
"""Every transaction adds the same amount to all four sums."""
LARGE = """UPDATE pgbench_accounts SET abalance = abalance + 1 WHERE aid <= 20000;
UPDATE pgbench_tellers SET tbalance = tbalance + 20000 WHERE tid = 1;
UPDATE pgbench_branches SET bbalance = bbalance + 20000;
INSERT INTO pgbench_history SELECT 1, 1, g, 1, now() FROM generate_series(1, 20000) g"""
"""A transaction that needs several appends."""


@pytest.mark.parametrize("make", [standalone, pytest.param(cluster, marks=pytest.mark.long)])
def test_the_tables_stay_equal_and_queries_see_whole_transactions(make, tmp_path):
    rng, server = random.Random(32), make(tmp_path, {})
    with source_database() as pg:
        assert pg.pgbench("-i").wait() == pg.pgbench("-n", "-t", "1").wait() == 0
        server.start()
        try:
            with server.connect() as db:
                assert sum(one.is_new for one in db.mirror(pg.url(), shards=2)) == 3
                url = f"{pg.url('pgbench_history')}&changes=inserts"
                db.create_collection("pgbench_history", shards=2, source_urls=[url])
            for number in range(2 * volume.size(2, 20)):
                kill_and_check(pg, server, rng, number)
            with server.connect() as db:
                for name, columns in TABLES.items():
                    query = f"SELECT {columns} FROM pgbench_{name} ORDER BY {columns}"
                    assert db.execute(query, min_lsn=pg.lsn()).fetchall() == pg.sql(query)
        finally:
            server.stop()
    # A new snapshot would hide lost and repeated changes.
    assert all("again, because" not in p.log_path.read_text() for p in server.processes.values())


def test_a_restored_server_leaves_the_slot_alone_until_it_is_promoted(tmp_path):
    def slot():
        return pg.sql("SELECT slot_name, active, confirmed_flush_lsn FROM pg_replication_slots")

    (tmp_path / "copy").mkdir()
    original, copy = standalone(tmp_path, {}), standalone(tmp_path / "copy", {})
    with source_database() as pg:
        pg.sql("CREATE TABLE t (n int PRIMARY KEY); INSERT INTO t VALUES (1)")
        try:
            original.start()
            with original.connect() as db:
                db.mirror(pg.url())
                assert db.execute("SELECT n FROM t", min_lsn=pg.lsn()).fetchall() == [(1,)]
            original.alder("backup", "create", str(tmp_path / "store")).check_returncode()
            original.stop()
            before = eventually(lambda: [one for one in slot() if not one[1]], "an unused slot")
            pg.sql("INSERT INTO t VALUES (2)")
            made = restore(
                BackupStore(str(tmp_path / "store")), tmp_path / "copy/data", Request(), id
            )
            assert "alder backup promote" in made.notes[-1]

            copy.start()
            with copy.connect() as db:
                eventually(
                    lambda: "slot to its original" in copy.alder("status").stdout, "the hold"
                )
                with pytest.raises(Error, match=r"alder backup promote.*--keep-slot"):
                    db.drop_collection("t")
                assert eventually(lambda: db.execute("SELECT n FROM t").fetchall(), "t", Error) == [
                    (1,)
                ]
                assert slot() == before
                copy.alder("backup", "promote").check_returncode()
                total = "SELECT sum(n) FROM t"
                assert db.execute(total, min_lsn=pg.lsn(), timeout_s=60).fetchall() == [(3,)]
        finally:
            original.stop()
            copy.stop()


def kill_and_check(pg, server, rng, number):
    def write():
        return pg.pgbench("-n", "-c", "2", "-R", "200", "-T", "200")

    writers = [write()]
    try:
        time.sleep(rng.uniform(0.1, 0.5))
        if number % 3 == 2:
            pg.sql(LARGE)
            time.sleep(rng.uniform(0.05, 0.4))
        if number % 2:
            pg.kill()
            pg.start()
            writers.append(write())
        else:
            server.restart(rng.choice(list(server.processes)))
        with server.connect() as db:
            for _ in range(volume.size(2, 5)):
                [(committed,)] = pg.sql("SELECT count(*) FROM pgbench_history")
                [(count, *sums)] = db.execute(TOTALS, min_lsn=pg.lsn(), timeout_s=120).fetchall()
                assert count >= committed
                assert len(set(sums)) == 1, sums
        assert writers[-1].poll() is None
    finally:
        for one in writers:
            one.kill()
            one.wait()
