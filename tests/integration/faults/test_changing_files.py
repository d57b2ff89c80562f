"""A collection equals its sources while their files change, or its queries are refused."""

import json
import os
import threading
import time
from datetime import UTC, datetime

import deltalake
import pyarrow as pa
import pyarrow.csv
import pyarrow.parquet as pq
import pytest
import volume
from changing_files import KINDS, Scenario
from waiting import eventually

from alder import Error
from alder.catalog.model import CollectionSettings

DAY_US = 86_400_000_000


class Folder:
    """A collection that reads the JSON Lines of a folder."""

    def __init__(self, server, path, name):
        self.server, self.path, self.name = server, path, name

    def create(self, options="", key_path="", time_path="", **settings):
        with self.server.connect() as connection:
            connection.create_collection(
                self.name,
                key_path=key_path,
                time_path=time_path,
                source_urls=[f"file://{self.path}/**{options}"],
                settings=CollectionSettings(**settings),
                shards=3,
            )

    def put(self, name, *rows, time_s=None):
        (path := self.path / name).parent.mkdir(exist_ok=True)
        documents = (row if isinstance(row, dict) else {"id": row} for row in rows)
        (unfinished := self.path / ".new").write_text(
            "".join(f"{json.dumps(one)}\n" for one in documents)
        )
        os.utime(unfinished, (time_s or time.time(),) * 2)
        unfinished.rename(path)

    def remove(self, *names):
        for name in names:
            (self.path / name).unlink()

    def run(self, sql):
        with self.server.connect() as connection:
            return connection.execute(sql.format(self.name)).fetchall()

    def source(self):
        with self.server.connect() as connection:
            return next(one for one in connection.collections() if one.name == self.name).sources[1]

    def has(self, expected, columns="id"):
        def is_equal():
            rows = self.run(f"SELECT {columns} FROM {{}} ORDER BY ALL")
            return [row if len(row) > 1 else row[0] for row in rows] == expected

        eventually(lambda: is_equal() and not self.source().changes.opened_us, expected, Error)

    def settles(self, change):
        rounds = self.source().changes.round
        change()
        eventually(lambda: self.source().changes.round > rounds, "the settlement")

    def refusal(self):
        message = eventually(lambda: self.source().changes.refusal, "the refusal")
        with pytest.raises(Error, match="can't be queried"):
            eventually(lambda: not self.run("SELECT count(*) FROM {}"), "the error")
        return message

    def choose(self, removed):
        done = self.server.alder("source", self.name, "set", "file1", f"removed={removed}")
        assert done.returncode == 0, done.stderr


@pytest.fixture
def folder(folder_server, tmp_path):
    return Folder(folder_server, tmp_path, tmp_path.name)


@pytest.mark.parametrize("choice", ["keep", "delete"])
@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("seed", range(int(volume.size(1, 12))))
def test_any_jobs_in_any_order(folder_server, tmp_path, seed, kind, choice):
    Scenario(folder_server, tmp_path, seed, kind, choice).run(8)


def test_vanished_rows_are_refused_until_the_user_chooses(folder):
    folder.put("a", 1, 2), folder.put("b", 3), folder.put("c", 4)
    folder.create()
    folder.has([1, 2, 3, 4])
    folder.remove("a")
    message = folder.refusal()
    assert f"2 of its rows are no longer in the files of file1, such as {folder.path}/a" in message
    for removed in ("keep", "delete"):
        assert f"`alder source {folder.name} set file1 removed={removed}`" in message
    assert "removed=delete" in folder.server.alder("status").stdout
    folder.put("returned", 2, 1)
    folder.has([1, 2, 3, 4])
    folder.remove("b")
    folder.refusal()
    folder.choose("keep")
    assert folder.run("SELECT count(*) FROM {}") == [(4,)]
    assert "has been removed" in folder.server.alder("rebuild", folder.name).stderr
    folder.choose("delete")
    assert folder.run("SELECT count(*) FROM {}") == [(3,)]
    for command in ("rebuild", "verify"):
        done = folder.server.alder(command, folder.name)
        assert done.returncode == 0, done.stdout + done.stderr
    folder.has([1, 2, 4])


@pytest.mark.parametrize("retain_us", [0, 8 * DAY_US])
def test_no_query_sees_a_part_of_a_replacement(folder, retain_us):
    rows, counts, is_done = 60_000, set(), threading.Event()
    for number in range(20):
        folder.put(f"{number}", *range(number, rows, 20), time_s=time.time() - 3 * 86_400)
    folder.create(retain_us=retain_us)
    folder.has([rows], "count(*)")

    def count(consistency):
        with folder.server.connect() as connection:
            connection.execute(f"SET consistency = '{consistency}'")
            while not is_done.is_set():
                try:
                    counts.update(connection.execute(f"SELECT count(*) FROM {folder.name}"))
                except Error as error:
                    counts.add(str(error))

    readers = [threading.Thread(target=count, args=[one]) for one in ("cut", "latest")]
    for reader in readers:
        reader.start()
    try:
        for number in range(3):
            numbers = reversed(range(number, rows, 20))
            folder.settles(lambda n=number, ids=numbers: folder.put(f"{n}", *ids))
    finally:
        is_done.set()
        for reader in readers:
            reader.join()
    assert counts == {(rows,)}


def test_earlier_times_and_deleted_rows_stay_through_a_compaction(folder):
    folder.put("a", 1, 2), folder.put("b", 2, 3)
    folder.create()
    folder.has([1, 2, 2, 3])
    folder.run("DELETE FROM {} WHERE id = 1"), folder.run("UPDATE {} SET id = 4 WHERE id = 3")
    before = datetime.now(UTC)
    folder.put("merged", {"id": 3, "new": None}, 2, 2, 1, time_s=1e9)
    folder.settles(lambda: folder.remove("a", "b"))
    folder.has([2, 2, 4])
    earlier = f"SELECT sum(id) FROM {{}} AS OF TIMESTAMP '{before}'"
    assert folder.run(earlier) == [(8,)]
    assert folder.server.alder("rebuild", folder.name).returncode == 0
    with pytest.raises(Error, match="rebuilt without files"):
        folder.run(earlier)
    assert folder.run(f"SELECT sum(id) FROM {{}} AS OF TIMESTAMP '{datetime.now(UTC)}'") == [(8,)]


@pytest.mark.parametrize("choice", ["keep", "delete"])
def test_a_file_that_returns_undoes_no_statement(folder, choice):
    folder.put("a", 1, 2, 3, 4), folder.put("b", 9)
    folder.create()
    folder.choose(choice)
    folder.has([1, 2, 3, 4, 9])
    folder.run("DELETE FROM {} WHERE id = 1"), folder.run("UPDATE {} SET id = 20 WHERE id = 2")
    folder.settles(lambda: (folder.path / "a").rename(folder.path / ".away"))
    folder.run("DELETE FROM {} WHERE id = 3")  # Only a kept row is there to delete.
    folder.settles(lambda: folder.put("c", 10))  # This reopens the gone file, but has none of it.
    folder.settles(lambda: (folder.path / ".away").rename(folder.path / "a"))
    folder.has([4, 9, 10, 20] if choice == "keep" else [3, 4, 9, 10, 20])
    assert not folder.source().changes.unmatched


def test_a_job_that_deletes_first_undoes_no_update_of_all_its_rows(folder):
    folder.put("a", 1), folder.put("b", 9)
    folder.create()
    folder.has([1, 9])
    folder.run("UPDATE {} SET id = 2 WHERE id = 1")
    folder.settles(lambda: folder.remove("a"))
    folder.settles(lambda: folder.put("merged", 1, 3))
    folder.has([2, 3, 9])


def test_an_update_is_refused_while_a_compaction_has_its_row_twice(folder):
    folder.put("a", 1, 2, 3)
    folder.create()
    folder.has([1, 2, 3])
    folder.run("UPDATE {} SET v = 1 WHERE id = 2")
    folder.put("merged", 1, 2), folder.put("more", 3, 4)
    folder.has([1, 1, 2, 2, 3, 3, 4])
    with folder.server.connect() as connection:
        update = f"UPDATE {folder.name.upper()} AS t SET v = ? WHERE t.id = ?"
        for twice in (1, 2):
            with pytest.raises(Error, match=f"newer files have all rows of {folder.path}/a,"):
                connection.execute(update, [7, twice])
        connection.execute(update, [7, 4])
        folder.settles(lambda: folder.remove("a"))
        connection.execute(update, [7, 1])
    folder.has([(1, 7), (2, 1), (3, None), (4, 7)], "id, v")


def test_an_update_changes_rows_that_two_files_have_by_coincidence(folder):
    folder.put("a", 1, 2, "text")
    folder.create()
    folder.has([3], "count(*)")
    folder.run("DELETE FROM {} WHERE id::VARCHAR = 'text'")
    folder.put("b", 1, 3)
    folder.has([4], "count(*)")
    folder.run("UPDATE {} SET v = 1 WHERE CAST(id AS INTEGER) = 1")
    folder.has([(4, 2)], "count(*), count(v)")


def test_a_growing_file_adds_only_its_new_records(folder):
    with (folder.path / "orders.csv").open("w", buffering=1) as file:
        file.write("id,total\n1,100\n2,2"), file.flush()
        folder.create()
        folder.has([(1, 100)], "id, total")
        file.write("00\n3,300\n")
        folder.has([(1, 100), (2, 200), (3, 300)], "id, total")
        assert not folder.source().changes.gone
        file.write("4,unknown\n")
        folder.has(["100", "200", "300", "unknown"], "total::VARCHAR")


def test_rows_are_the_same_however_a_tool_writes_their_values(folder):
    first = {"id": 1, "at": "2026-01-01T10:00:00Z", "n": 3, "ok": "t", "userId": "7"}
    folder.put("a", first, first | {"id": 2}, {"id": 3, "at": "2026-01-01T11:00:00+01:00"})
    folder.create()
    folder.has([1, 2, 3])
    folder.run("DELETE FROM {} WHERE id = 2")
    columns = {"id": [1, 2, 3], "at": [datetime(2026, 1, 1, 10)] * 3, "n": [3.0, 3.0, None]}
    columns |= {"ok": [True, True, None], "userid": [7, 7, None]}
    pq.write_table(pa.table(columns), folder.path / "all.parquet")
    folder.settles(lambda: folder.remove("a"))
    folder.has([1, 3])


def test_a_replacement_with_the_same_size_and_date_is_read(folder):
    folder.put("a", {"id": 1, "v": 1}, time_s=1e9)
    folder.create(key_path="id")
    folder.has([1], "v")
    folder.put("a", {"id": 1, "v": 2}, time_s=1e9)
    folder.has([2], "v")


@pytest.mark.parametrize("merge", [False, True])
def test_a_renamed_file_undoes_no_newer_one(folder, merge):
    folder.put("a", {"id": 1, "v": 1}), folder.put("b", {"id": 1, "v": 2})
    folder.create(key_path="id", merge=merge)
    folder.has([2], "v")
    folder.settles(lambda: (folder.path / "a").rename(folder.path / "z"))
    assert folder.server.alder("rebuild", folder.name).returncode == 0
    folder.has([2], "v")


def test_a_renamed_file_brings_back_no_erased_row(folder):
    for number in range(20):
        folder.put(f"{number}", number, 100 + number)
    folder.create()
    folder.has([40], "count(*)")
    folder.run("ERASE FROM {} WHERE id = 7")
    folder.settles(lambda: (folder.path / "7").rename(folder.path / "done"))
    assert folder.server.alder("rebuild", folder.name).returncode == 0
    folder.has([39], "count(*)")


@pytest.mark.parametrize("first", ["a.jsonl", "a.csv", "a.parquet"])
def test_a_rewritten_file_brings_back_no_erased_row(folder, first):
    def save(name, *emails):
        table = pa.table({"email": emails, "at": [datetime(2026, 1, 1, 10)] * len(emails)})
        if name.endswith(".jsonl"):
            return folder.put(name, *({"at": "2026-01-01T10:00:00Z", "email": e} for e in emails))
        write = pq.write_table if name.endswith(".parquet") else pyarrow.csv.write_csv
        write(table, folder.path / ".new")
        return (folder.path / ".new").rename(folder.path / name)

    save(first, "ann", "bob")
    folder.create()
    folder.has(["ann", "bob"], "email")
    with folder.server.connect() as connection:
        connection.execute("SET TimeZone = 'Asia/Tokyo'")
        connection.execute(f"ERASE FROM {folder.name} WHERE email = 'ann'")
    folder.settles(lambda: save(first, "cy", "bob", "ann"))
    folder.has(["bob", "cy"], "email")
    save("all.parquet", "ann", "bob", "cy")
    folder.has(["bob", "bob", "cy", "cy"], "email")
    folder.settles(lambda: folder.remove(first))
    (folder.path / "done").mkdir()
    folder.settles(lambda: (folder.path / "all.parquet").rename(folder.path / "done/all.parquet"))
    folder.has(["bob", "cy"], "email")
    assert folder.server.alder("rebuild", folder.name).returncode == 0
    assert folder.run("EXPLAIN ERASE FROM {} WHERE email = 'ann'") == folder.run(
        "EXPLAIN ERASE FROM {} WHERE email = 'eve'"
    )
    folder.settles(lambda: save("done/all.parquet", "bob", "cy"))
    folder.has(["bob", "cy"], "email")


def test_an_equal_row_that_was_not_erased_stays_in_a_rebuild(folder):
    folder.put("a", 1, 1, 2)
    folder.create()
    folder.has([1, 1, 2])
    folder.run("ERASE FROM {} WHERE _offset = 0")
    assert folder.server.alder("rebuild", folder.name).returncode == 0
    folder.put("b", 1, 3)
    folder.has([1, 2, 3])
    assert folder.server.alder("verify", folder.name).returncode == 0


def test_a_growing_file_brings_back_no_erased_row(folder):
    (path := folder.path / "a.csv").write_text("id,zip\n1,10115\n2,20095\n")
    folder.create()
    folder.has([1, 2])
    folder.run("ERASE FROM {} WHERE id = 1")
    with path.open("a") as file:
        file.write("3,01067\n")
    folder.has([(2, "20095"), (3, "01067")], "id, zip::VARCHAR")


def test_a_restored_file_undoes_no_newer_one(folder):
    old = {"id": 1, "v": 1}, {"id": 2, "v": 1}
    folder.put("a", *old), folder.put("b", {"id": 1, "v": 2})
    folder.create("?removed=keep", key_path="id")
    folder.has([1, 2], "v")
    folder.settles(lambda: folder.remove("a"))
    folder.settles(lambda: folder.put("a", *old))
    folder.has([1, 2], "v")


def test_a_file_that_is_renamed_during_a_pause_never_counts_twice(folder):
    folder.put("a", 1, 2)
    folder.create()
    folder.has([1, 2])
    assert folder.server.alder("source", folder.name, "pause", "file1").returncode == 0
    (folder.path / "a").rename(folder.path / "b")
    assert folder.server.alder("status").stdout  # Takes longer than a search.
    assert folder.source().file_count == 1
    folder.settles(lambda: folder.server.alder("source", folder.name, "resume", "file1"))
    folder.has([1, 2])


def test_an_ambiguous_file_is_refused_until_an_option_settles_it(folder):
    (folder.path / "a.csv").write_text("id,day\n1,02/03/2026\n")
    folder.create()
    assert "dates=day-first" in eventually(lambda: folder.source().changes.ambiguity, "the refusal")
    with pytest.raises(Error, match="lacks the rows of a file"):
        eventually(lambda: not folder.run("SELECT count(*) FROM {}"), "the error")
    assert folder.server.alder("source", folder.name, "set", "dates=day-first").returncode == 0
    folder.has(["2026-03-02"], "day::VARCHAR")


def test_a_corrected_file_takes_its_records_out_of_quarantine(folder):
    (folder.path / "a.jsonl").write_text('{"id":1}\n{"id":\n')
    folder.create()
    folder.has([1])
    folder.put("a.jsonl", 1, 2)
    folder.has([1, 2])
    with folder.server.connect() as connection:
        assert not list(connection.quarantine(folder.name))


@pytest.mark.parametrize("version_path", ["", "v"])
def test_the_row_that_a_removed_file_had_replaced_returns(folder, version_path):
    folder.put("1", {"id": 1, "v": 1}), folder.put("2", {"id": 1, "v": 2}, {"id": 2, "v": 2})
    folder.create(key_path="id", version_path=version_path)
    folder.choose("delete")
    folder.has([(1, 2), (2, 2)], "id, v")
    folder.remove("2")
    folder.has([(1, 1)], "id, v")
    folder.remove("1")
    folder.has([0], "count(*)")
    folder.put("0", {"id": 1, "v": 0})
    folder.has([(1, 0)], "id, v")


def test_a_file_from_the_future_expires_nothing(folder):
    now = datetime.now(UTC).isoformat()
    folder.put("a", {"id": 1, "ts": now}, time_s=time.time() + 365 * 86_400)
    folder.create(time_path="ts", retain_us=30 * DAY_US)
    with folder.server.connect() as connection:
        connection.append(folder.name, [{"id": n, "ts": now} for n in range(2, 9)])
    folder.has([*range(1, 9)])


def test_a_snapshot_in_its_own_file_hides_no_change(folder):
    for name, op, lsn, time_s in ("1", "r", 5_000, 2e9), ("2", "u", 4_200, 1e9):
        event = {"op": op, "after": {"id": 1, "op": op}, "source": {"lsn": lsn}}
        folder.put(name, event, time_s=time_s)
    folder.create(key_path="id", envelope="debezium", version_path="source.lsn")
    folder.has(["u"], "op")


@pytest.mark.parametrize("options", ["", "?removed=delete"])
def test_an_erased_key_does_not_return_from_a_rewritten_file(folder, options):
    folder.put("1", {"id": 1, "email": "ann"}, {"id": 2, "email": "bob"})
    folder.put("2", {"id": 2, "email": "rob"})
    folder.create(options, key_path="id")
    folder.has(["ann", "rob"], "email")
    folder.run("ERASE FROM {} WHERE email IN ('ann', 'bob')")
    rows = ({"id": n, "email": one, "region": "eu"} for n, one in ((1, "ann"), (2, "rob")))
    folder.put("3", *rows), folder.remove("1", "2")
    folder.has([("rob", "eu")], "email, region")
    assert folder.run("EXPLAIN ERASE FROM {} WHERE _doc LIKE '%ann%'") == folder.run(
        "EXPLAIN ERASE FROM {} WHERE _doc LIKE '%eve%'"
    )


def test_a_deletion_in_one_table_brings_back_the_row_of_another(folder):
    for tier, ids in ("hot", [1, 2]), ("cold", [0]):
        deltalake.write_deltalake(
            folder.path / tier, pa.table({"id": ids, "tier": [tier] * len(ids)})
        )
    urls = [f"file://{folder.path}/{tier}?format=delta" for tier in ("hot", "cold")]
    with folder.server.connect() as connection:
        connection.create_collection(folder.name, key_path="id", source_urls=urls)
    folder.has(["cold", "hot", "hot"], "tier")
    cold = pa.table({"id": [1], "tier": ["cold"]})
    deltalake.write_deltalake(folder.path / "cold", cold, mode="append")
    folder.has(["cold", "cold", "hot"], "tier")
    deltalake.DeltaTable(folder.path / "cold").delete("id = 1")
    folder.has(["cold", "hot", "hot"], "tier")
    deltalake.DeltaTable(folder.path / "hot").delete("id = 1")
    folder.has([0, 2])
