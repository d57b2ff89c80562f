"""Collections that follow Delta and Iceberg tables equal their libraries' reads, despite kills."""

import random
import shutil
import time
from concurrent.futures import ThreadPoolExecutor

import deltalake
import pyarrow as pa
import pytest
import volume
from catalog_stores import SeaweedFS
from click.testing import CliRunner
from deployment import cluster, standalone
from lake_tables import STEPS, new_table, rows_of
from topics import errors
from waiting import eventually

import alder
from alder.catalog.model import CollectionSettings
from alder.cli.main import cli

TAILER = {"discovery_interval_s": 0.05}
FORMATS = ["delta", "iceberg"]


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    root = tmp_path_factory.mktemp("server")
    deployment = standalone(root, {}, tailer_settings=TAILER | {"batch_rows_max": 200})
    deployment.start()
    yield deployment
    deployment.stop()


def rows(db, sql, **options):
    return db.execute(sql, **options).fetchall()


def wait_until_equal(db, name, table, step="the snapshot"):
    wanted = table.read()

    def is_equal():
        cursor = db.execute(f"SELECT * FROM {name}")
        found = cursor.fetch_arrow_table()
        assert not cursor.trailer.warnings
        assert rows_of(found) == rows_of(wanted)
        assert {one for one in found.column_names if one[0] != "_"} <= {*wanted.column_names}
        return True

    eventually(is_equal, f"equal rows after {step}", (AssertionError, alder.OperationalError), 60)


def follow_commits(deployment, name, table, steps, kills):
    table.commit("append")
    with deployment.connect() as db:
        db.create_collection(
            name, source_urls=[table.url], key_path="id" * table.is_keyed, shards=2
        )
        wait_until_equal(db, name, table)
        for number, step in enumerate(steps):
            step = table.commit(step)
            if number in kills:
                time.sleep(table.random.uniform(0.0, 0.15))  # Chooses the moment of the kill.
                deployment.restart(table.random.choice(list(deployment.processes)))
            wait_until_equal(db, name, table, f"commit {number} ({step})")
        eventually(lambda: not errors(db, name), "a status without errors")


@pytest.mark.parametrize(("kind", "is_keyed"), [("delta", False), ("iceberg", True)])
def test_each_kind_of_commit_is_followed(server, tmp_path, kind, is_keyed):
    table = new_table(kind, tmp_path / "table", tmp_path, is_keyed=is_keyed)
    steps = ["append", "compact", "update", "undo", "add", "append", "rename", "vacuum", "delete"]
    assert set(steps) == set(STEPS)
    follow_commits(server, f"steps_{kind}", table, steps, [2] * is_keyed)


def test_a_renamed_collection_goes_on_following_its_table(server, tmp_path):
    table = new_table("delta", tmp_path / "table", tmp_path)
    follow_commits(server, "unnamed", table, [], [])
    with server.connect() as db:
        db.execute("ALTER TABLE unnamed RENAME TO named")
        db.create_collection("unnamed")
        wait_until_equal(db, "named", table, table.commit("update"))
        server.restart("serve")
        wait_until_equal(db, "named", table, table.commit("append"))
        assert rows(db, "SELECT count(*) FROM unnamed") == [(0,)]


@pytest.mark.long
@pytest.mark.parametrize("store", ["folder", "seaweedfs"])
@pytest.mark.parametrize("kind", FORMATS)
def test_a_hundred_commits_with_kills(tmp_path, monkeypatch, request, kind, store):
    root, seed = tmp_path / "table", request.config.getoption("--seed") or random.randrange(1 << 30)
    print(f"seed {seed}")
    monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")
    if store == "seaweedfs":
        request.getfixturevalue("catalog_stores")
        seaweed = SeaweedFS(tmp_path / "seaweed")
        seaweed.start()
        request.addfinalizer(seaweed.kill)
        for name, value in seaweed.environment.items():
            monkeypatch.setenv(name, value)
        # SeaweedFS would store the chunk headers of an unsigned upload with a checksum.
        monkeypatch.setenv("AWS_REQUEST_CHECKSUM_CALCULATION", "when_required")
        root = f"{seaweed.url}/table"
    is_keyed, settings = (kind == "delta") == (store == "folder"), TAILER | {"batch_rows_max": 8}
    if store == "folder":
        deployment = cluster(tmp_path, {}, leaves=2, tailer_settings=settings)
    else:
        deployment = standalone(tmp_path, {}, tailer_settings=settings)
    request.addfinalizer(deployment.stop)
    deployment.start()
    table = new_table(kind, root, tmp_path, seed, is_keyed)
    follow_commits(deployment, "t", table, [""] * 100, table.random.sample(range(100), 10))


def test_a_query_sees_whole_commits_and_its_own_writes(server, tmp_path):
    table, count = new_table("delta", tmp_path / "table", tmp_path, is_keyed=True), 4_000
    table.append(table.new_rows(count))
    table.update("true")
    last = volume.size(2, 20)

    def write():
        with server.connect() as own:
            for table.changes in range(1, last + 1):
                table.update("true")
                time.sleep(0.2)  # Lets the connector begin that commit.
                token = own.append("whole", [{"note": table.changes}])
                found = rows(own, "SELECT count(note), count(id) FROM whole", min_positions=token)
                assert found == [(table.changes, count)]

    with server.connect() as db, ThreadPoolExecutor(1) as pool:
        db.create_collection("whole", source_urls=[table.url], shards=2)

        def version():
            [(ratio, same)] = rows(db, "SELECT ratio, count(*) FROM whole WHERE id >= 0 GROUP BY 1")
            assert same == count
            return ratio

        eventually(version, "the snapshot", alder.OperationalError)
        writing, seen = pool.submit(write), [0.5]
        while seen[-1] != last + 0.5:
            seen.append(version())
            assert not (writing.done() and writing.exception())
        writing.result()
        assert seen == sorted(seen)
        for (moment,) in rows(db, "SELECT max(_log_time) FROM whole GROUP BY _offset // 1000"):
            sql = f"SELECT count(id), count(DISTINCT ratio) FROM whole AS OF TIMESTAMP '{moment}'"
            assert rows(db, sql) == [(count, 1)]


def test_a_query_gets_all_rows_of_the_first_commit_or_an_error(server, tmp_path):
    deltalake.write_deltalake(tmp_path, pa.table({"id": range(20_000)}))
    sql = "SELECT count(*) FROM first_view"

    def first_result(read):
        with server.connect() as own:
            return eventually(lambda: read(own), "a result", alder.OperationalError)

    def subscribed(own):
        with own.subscribe(sql) as batches:
            return next(batches).added

    reads = lambda own: rows(own, sql), lambda own: rows(own, sql, consistency="latest"), subscribed
    with server.connect() as db, ThreadPoolExecutor(len(reads)) as pool:
        db.create_collection("first", source_urls=[f"file://{tmp_path}?format=delta"], shards=2)
        db.execute("CREATE VIEW first_view AS SELECT * FROM first")
        assert list(pool.map(first_result, reads)) == [[(20_000,)]] * len(reads)
        [(moment,)] = rows(db, "SELECT min(_log_time) FROM first")
        for past in (f"TIMESTAMP '{moment}'", "POSITION 'log/0:500'"):
            with pytest.raises(alder.Error, match="had not loaded its table at that point"):
                db.execute(f"SELECT count(*) FROM first AS OF {past}")


def test_a_table_that_cannot_be_read_fails_queries_with_the_cause(server, tmp_path):
    sql, cause = "SELECT count(*) FROM absent", "has not loaded all rows.*can't be read"
    with server.connect() as db:
        db.create_collection("absent", source_urls=[f"file://{tmp_path}/t?format=delta"])
        eventually(lambda: errors(db, "absent"), "the problem")
        with pytest.raises(alder.OperationalError, match=cause):
            db.execute(sql)
        with pytest.raises(alder.OperationalError, match=cause), db.subscribe(sql) as batches:
            next(batches)
        deltalake.write_deltalake(tmp_path / "t", pa.table({"id": [1, 2]}))
        assert eventually(lambda: rows(db, sql), "rows", alder.OperationalError) == [(2,)]


@pytest.mark.parametrize("exists", [True, False])
def test_a_folder_without_files_does_not_hold_up_queries(server, tmp_path, exists):
    name, folder = f"no_files_{exists:d}", tmp_path if exists else tmp_path / "later"
    sql = f"SELECT count(*) FROM {name}"
    with server.connect() as db:
        db.create_collection(name, source_urls=[f"file://{folder}/*.jsonl?removed=delete"])
        assert rows(db, sql, min_positions=db.append(name, [{"id": 1}])) == [(1,)]
        folder.mkdir(exist_ok=True)
        (folder / "a.jsonl").write_text('{"id": 2}\n')
        eventually(lambda: rows(db, sql) == [(2,)], "the file")


@pytest.mark.parametrize("version_path", ["", "version"])
def test_history_never_overrides_other_writers(server, tmp_path, version_path):
    def archive(ids, mode="append"):
        new = pa.table({"id": ids, "state": ["old"] * len(ids), "version": [5] * len(ids)})
        deltalake.write_deltalake(tmp_path, new, mode=mode)

    def wait_for(*wanted):
        sql = f"SELECT id, state FROM {name} ORDER BY id"
        eventually(lambda: rows(db, sql) == [*wanted], f"the rows {wanted}", wait_s_max=60)

    name = f"history_{version_path}"
    with server.connect() as db:
        settings = CollectionSettings(version_path=version_path)
        db.create_collection(name, key_path="id", settings=settings)
        token = db.append(name, [{"id": one, "state": "new", "version": 5} for one in (1, 2)])
        db.execute(f"DELETE FROM {name} WHERE id = 2", min_positions=token)
        archive([1, 2, 3, 4])
        db.change_sources(name, add_urls=[f"file://{tmp_path}?format=delta&history=true"])
        wait_for((1, "new"), (3, "old"), (4, "old"))
        db.append(name, [{"id": 3, "state": "new", "version": 5}])
        archive([2, 5], "overwrite")
        wait_for((1, "new"), (3, "new"), (5, "old"))
        url = f"file://{tmp_path}?format=delta"
        assert rows(db, f"DELETE FROM {name} WHERE id = 5")[0][0] == 1
        archive([5, 6])
        wait_for((1, "new"), (3, "new"), (6, "old"))
        db.change_sources(name, remove_sources=["history1"], add_urls=[url])
        archive([1, 7])
        wait_for((1, "new"), (3, "new"), (6, "old"), (7, "old"))


def test_a_rewritten_file_brings_back_no_deleted_or_erased_row(server, tmp_path):
    table = new_table("delta", tmp_path / "table", tmp_path, is_keyed=True)
    table.append(table.new_rows(5))
    table.append(table.new_rows(5))
    with server.connect() as db:
        db.create_collection("rewritten", source_urls=[table.url])
        wait_until_equal(db, "rewritten", table)
        db.execute("DELETE FROM rewritten WHERE id = 0")
        db.execute("ERASE FROM rewritten WHERE id = 1")
        table.compact()
        table.delete("id > 2")
        eventually(lambda: rows(db, "SELECT id FROM rewritten") == [(2,)], "the deletion")
        assert server.alder("rebuild", "rewritten").returncode == 0
        table.append(table.new_rows(1))
        sql = "SELECT id FROM rewritten ORDER BY id"
        eventually(lambda: rows(db, sql) == [(2,), (10,)], "the append")


def test_a_source_that_is_added_again_continues(server, tmp_path):
    table = new_table("iceberg", tmp_path / "table", tmp_path)
    table.commit("append")
    with server.connect() as db:
        db.create_collection("again", source_urls=[table.url])
        wait_until_equal(db, "again", table)
        with pytest.raises(alder.ProgrammingError, match="reads this table already"):
            db.change_sources("again", add_urls=[f"{table.url}&links=/other"])
        db.change_sources("again", remove_sources=["file1"])
        table.delete("id = 2")
        db.change_sources("again", add_urls=[f"{table.url}&links=/other"])
        wait_until_equal(db, "again", table)
        assert "would count twice" in server.alder("source", "again", "remove", "file2").stderr
        table.delete("id = 1")
        shutil.copytree(table.root, tmp_path / "moved")
        moved = f"file://{tmp_path}/moved?format=iceberg&moved_from={table.root}"
        db.change_sources("again", add_urls=[moved])
        wait_until_equal(db, "again", table)


def test_sql_writes_warn_or_are_refused_and_a_new_copy_undoes_them(server, tmp_path):
    table = new_table("delta", tmp_path / "table", tmp_path)
    table.commit("append")
    with server.connect() as db:
        db.create_collection("written", source_urls=[table.url])
        wait_until_equal(db, "written", table)
        with pytest.raises(alder.NotSupportedError, match="update the table instead"):
            db.execute("UPDATE written SET ratio = 1")
        cursor = db.execute("TRUNCATE written")
        cursor.fetchall()
        assert "differs from its table" in cursor.trailer.warnings[0]
        assert server.alder("source", "written", "copy").returncode == 0
        wait_until_equal(db, "written", table)


@pytest.mark.parametrize("is_alone", [True, False])
def test_a_table_that_lowers_versions_is_copied_again_or_refused(server, tmp_path, is_alone):
    def read():
        cursor = db.execute(f"SELECT id, version FROM {name} WHERE id < 9 ORDER BY id")
        found = cursor.fetchall()
        assert found, "a result without the lowered keys"
        return found

    name, first = f"lowered_{is_alone:d}", [(1, 1), (2, 1)]
    deltalake.write_deltalake(tmp_path, pa.table({"id": [1, 2], "version": [1, 1]}))
    with server.connect() as db:
        settings = CollectionSettings(version_path="version")
        db.create_collection(name, key_path="id", settings=settings)
        db.append(name, [{"id": 9, "version": 1}] * (not is_alone))
        db.change_sources(name, add_urls=[f"file://{tmp_path}?format=delta"])
        eventually(lambda: read() == first, "the snapshot", alder.Error)
        deltalake.DeltaTable(tmp_path).update({"version": "2"})
        eventually(lambda: read() == [(1, 2), (2, 2)], "the update")
        deltalake.DeltaTable(tmp_path).restore(0)
        if is_alone:
            eventually(lambda: read() == first, "the restore", alder.Error)
        else:
            with pytest.raises(alder.Error, match="lowered the --version"):
                eventually(lambda: not read(), "the refusal")


def test_a_table_is_not_loaded_twice_after_a_restore_to_a_position(tmp_path, request):
    table = new_table("delta", tmp_path / "table", tmp_path, is_keyed=True)
    table.append(table.new_rows(2))
    deployment = standalone(tmp_path, {}, tailer_settings=TAILER)
    request.addfinalizer(deployment.stop)
    deployment.start()
    with deployment.connect() as db:
        db.create_collection("t", source_urls=[table.url])
        wait_until_equal(db, "t", table)
        table.append(table.new_rows(10))
        wait_until_equal(db, "t", table)
    assert deployment.alder("backup", "create", f"{tmp_path}/backups").returncode == 0
    deployment.stop()
    shutil.rmtree(data := tmp_path / "data")
    restore = ["backup", "restore", f"{tmp_path}/backups", "--data", str(data), "--to", "log/0:4"]
    assert "t/file1, that source stops" in CliRunner().invoke(cli, restore).output
    deployment.start()
    with deployment.connect() as db:
        eventually(lambda: "can't continue" in "".join(errors(db, "t")), "the refusal", Exception)
        cursor = eventually(lambda: db.execute("SELECT count(*) FROM t"), "rows", Exception)
        assert cursor.fetchall() == [(2,)]
        assert "lacks rows of its table" in cursor.trailer.warnings[0]


def test_a_deleted_row_takes_all_documents_of_its_transformation(server, tmp_path):
    deltalake.write_deltalake(tmp_path, pa.table({"id": [1, 2], "tags": [["a", "b"], ["c", "d"]]}))
    settings = CollectionSettings(
        transform_sql="SELECT unnest(CAST(_doc->'$.tags' AS VARCHAR[])) AS tag FROM _input"
    )
    with server.connect() as db:
        db.create_collection(
            "tags", source_urls=[f"file://{tmp_path}?format=delta"], settings=settings
        )
        eventually(lambda: rows(db, "SELECT count(*) FROM tags") == [(4,)], "the snapshot")
        deltalake.DeltaTable(tmp_path).delete("id = 1")
        sql = "SELECT tag FROM tags ORDER BY tag"
        eventually(lambda: rows(db, sql) == [("c",), ("d",)], "the deletion")


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"key_path": "id", "settings": CollectionSettings(merge=True)}, "patches"),
        ({"key_path": "_key"}, "name a column"),
    ],
)
def test_combinations_that_would_be_wrong_are_refused(server, tmp_path, options, message):
    with server.connect() as db, pytest.raises(alder.ProgrammingError, match=message):
        db.create_collection("no", source_urls=[f"file://{tmp_path}?format=delta"], **options)
