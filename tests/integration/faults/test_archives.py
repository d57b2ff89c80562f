"""An archive of many files beside a stream, through kills, rebuilds and AS OF."""

import os
from datetime import UTC, date, datetime

import deltalake
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from waiting import eventually

from alder import Error


def write(path, time_s=None, **columns):
    path.parent.mkdir(parents=True, exist_ok=True)
    pq.write_table(pa.table(columns), unfinished := path.with_name(".new"))
    if time_s:
        os.utime(unfinished, (time_s, time_s))
    unfinished.rename(path)


def rows(server, sql):
    with server.connect() as connection:
        return connection.execute(sql).fetchall()


def await_rows(server, sql, expected):
    eventually(lambda: rows(server, sql) == expected, f"{sql} giving {expected}", Exception)


def test_many_files_are_read_once_through_kills_and_a_rebuild(folder_server, tmp_path):
    def add(numbers):
        for n in numbers:
            path = tmp_path / f"day=2026-03-{n % 9 + 1:02}" / f"{n}.parquet"
            write(path, 1_700_000_000 + n, id=range(10 * n, 10 * n + 10))

    add(range(600))
    with folder_server.connect() as connection:
        connection.create_collection("many", source_urls=[f"file://{tmp_path}"], shards=2)
    totals = "SELECT count(*), count(DISTINCT id), max(day) FROM many"
    for first in (600, 700):
        eventually(
            lambda: rows(folder_server, "SELECT count(*) FROM many") != [(0,)], "the first rows"
        )
        add(range(first, first + 100))
        folder_server.restart("serve")
    await_rows(folder_server, totals, [(8_000, 8_000, date(2026, 3, 9))])
    then = datetime.fromtimestamp(1_700_000_000 + 249, UTC)
    assert rows(folder_server, f"SELECT count(*) FROM many AS OF TIMESTAMP '{then}'") == [(2_500,)]
    assert rows(folder_server, "SELECT count(DISTINCT _partition) <= 16 FROM many") == [(True,)]
    assert rows(folder_server, "DELETE FROM many WHERE id % 100 = 7")[0][0] == 80
    for command in (["rebuild", "many"], ["verify", "many"]):
        done = folder_server.alder(*command)
        assert done.returncode == 0, done.stdout + done.stderr
    assert rows(folder_server, "SELECT count(*), count_if(id % 100 = 7) FROM many") == [(7_920, 0)]
    (gone := tmp_path / "day=2026-03-01/18.parquet").unlink()
    eventually(lambda: f"such as {gone}" in folder_server.alder("status").stdout, "the problem")
    done = folder_server.alder("verify", "many")
    assert done.returncode
    assert str(gone) in done.stdout + done.stderr


@pytest.mark.parametrize("option", ["", "?history=true", "?removed=delete"])
@pytest.mark.parametrize("version", [[], ["--version", "v"]])
def test_files_neither_override_nor_revive_what_the_stream_wrote(
    folder_server, tmp_path, version, option
):
    name, url = f"visits{len(version)}_{len(option)}", f"file://{tmp_path}{option}"
    made = folder_server.alder(
        "collection", "create", name, "--key", "id", "--deleted", "gone", *version, "--source", url
    )
    assert made.returncode == 0, made.stderr
    select = f"SELECT id, state FROM {name} ORDER BY id"
    with folder_server.connect() as connection:
        connection.append(name, [{"id": 1, "state": "paid", "v": 2}, {"id": 2, "gone": 1, "v": 2}])
        future_s = 4_000_000_000
        write(tmp_path / "a", future_s, id=[1, 2, 3, 4], state=["old"] * 4, v=[2] * 4)
        write(tmp_path / "b", future_s - 1, id=[4], state=["corrected"], v=[2])
        await_rows(folder_server, select, [(1, "paid"), (3, "old"), (4, "corrected")])
        late = [{"id": 4, "state": "redelivered", "v": 1}] if version else []
        connection.append(name, [*late, {"id": 3, "state": "paid", "v": 2}])
        await_rows(folder_server, select, [(1, "paid"), (3, "paid"), (4, "corrected")])
        connection.execute(f"DELETE FROM {name} WHERE id = 4")
        write(tmp_path / "c", future_s + 2, id=[4, 5], state=["corrected", "compacted"], v=[2] * 2)
        (tmp_path / "b").unlink()
        await_rows(folder_server, select, [(1, "paid"), (3, "paid"), (5, "compacted")])


@pytest.mark.parametrize("is_archive_first", [True, False])
def test_names_that_differ_only_in_case_are_one_column(folder_server, tmp_path, is_archive_first):
    name, noon = f"twins_{int(is_archive_first)}", datetime(2026, 3, 1, 12)
    with folder_server.connect() as connection:

        def rows(sql):
            return connection.execute(sql.format(name)).fetchall()

        connection.create_collection(name, source_urls=[f"file://{tmp_path}"])
        steps = [
            lambda: write(tmp_path / "a", userid=[1, 2], PRICE=[1.5, 2.5], seenat=[noon, noon]),
            lambda: connection.append(name, [{"userId": 3, "Price": 4, "seenAt": "2026-03-02"}]),
        ]
        for step, count in zip(
            steps[:: 1 if is_archive_first else -1], (1 + is_archive_first, 3), strict=True
        ):
            step()
            await_rows(folder_server, f"SELECT count(userId) FROM {name}", [(count,)])
        for table in ("{}", "(SELECT * FROM {})"):
            assert rows(f"SELECT sum(userid), sum(USERID), sum(price) FROM {table}") == [(6, 6, 8)]
        assert rows("SELECT userId FROM {} WHERE userid > 1 ORDER BY 1") == [(2,), (3,)]
        assert rows("SELECT userId FROM {} WHERE seenAt > '2026-03-01 13:00:00'") == [(3,)]
        assert rows("SELECT count(_doc.userid) FROM {}") == [(2,)]
        columns = connection.execute(f"SELECT * FROM {name}").description
        assert sorted(column[0] for column in columns) == ["Price", "seenAt", "userId"]
        rows("UPDATE {} SET userId = userId + 10 WHERE userid <> 2")
        assert rows("SELECT userid FROM {} ORDER BY 1") == [(2,), (11,), (13,)]

        # A document that has both shows that they are two fields.
        connection.append(name, [{"userId": 4, "userid": 5}])
        await_rows(folder_server, f"SELECT count(*) FROM {name}", [(4,)])
        for table in ("{}", "(SELECT * FROM {})"):
            with pytest.raises(Error, match="differ only in letter case"):
                rows(f"SELECT count(userId) FROM {table}")
        rows("UPDATE {} SET userId = 0")
        assert rows("SELECT sum(_doc.userid) FROM {}") == [(2 + 5,)]


def test_columns_in_lower_case_get_their_spelling(folder_server, tmp_path):
    write(tmp_path / "a", userid=[1, 2])
    with folder_server.connect() as connection:
        connection.create_collection("spelled", source_urls=[f"file://{tmp_path}?spelling=userId"])
    await_rows(folder_server, "SELECT count(_doc.userId) FROM spelled", [(2,)])


def test_a_source_refuses_a_file_that_may_lack_its_header(folder_server, tmp_path):
    (tmp_path / "a.csv").write_text("name,city\nAda,Rome\n")
    (tmp_path / "b.csv").write_text("who,where\nBo,Oslo\n")
    with folder_server.connect() as connection:
        connection.create_collection("people", source_urls=[f"file://{tmp_path}"])
        eventually(lambda: "header=yes" in str(connection.status()), "the refusal")
        with pytest.raises(Error, match=r"first row of .*b\.csv"):
            connection.execute("SELECT count(*) FROM people")
    assert folder_server.alder("source", "people", "set", "header=yes").returncode == 0
    await_rows(folder_server, "SELECT max(name), max(who) FROM people", [("Ada", "Bo")])


def test_an_iso_time_in_a_file_is_the_same_key_as_in_an_append(folder_server, tmp_path):
    (tmp_path / "a.csv").write_text("t,v\n2026-01-01T10:00:00Z,1\n2026-01-01T11:00:00Z,1\n")
    with folder_server.connect() as connection:
        connection.create_collection("hours", key_path="t", source_urls=[f"file://{tmp_path}"])
        connection.append("hours", [{"t": "2026-01-01T10:00:00Z", "v": 2}])
    await_rows(folder_server, "SELECT hour(t), v FROM hours ORDER BY t", [(10, 2), (11, 1)])


def test_a_source_reads_an_ambiguous_file_once_another_settles_it(folder_server, tmp_path):
    (tmp_path / "march.csv").write_text("id;day\n1.10;02/03/2026\n")
    with folder_server.connect() as connection:
        connection.create_collection("days", key_path="id", source_urls=[f"file://{tmp_path}"])
        eventually(lambda: "use the option dates=" in str(connection.status()), "the refusal")
    (tmp_path / "may.csv").write_text("id;day\n1.1;25/05/2026\n")
    days = [("1.1", date(2026, 5, 25)), ("1.10", date(2026, 3, 2))]
    await_rows(folder_server, "SELECT id, day FROM days ORDER BY month(day) DESC", days)


@pytest.mark.parametrize("suffix", ["parquet", "jsonl"])
def test_a_source_follows_compaction_and_overwritten_partitions(folder_server, tmp_path, suffix):
    def put(name, *ids):
        path = tmp_path / "t" / f"{name}.{suffix}"
        if suffix == "parquet":
            return write(path, id=ids)
        path.parent.mkdir(parents=True, exist_ok=True)
        return path.write_text("".join(f'{{"id":{n}}}\n' for n in ids))

    def remove(*names):
        for one in names:
            (tmp_path / "t" / f"{one}.{suffix}").unlink()

    def await_ids(first, second):
        days = [(date(2026, 3, 1), first), (date(2026, 3, 2), second)]
        await_rows(
            folder_server,
            f"SELECT day, list(id ORDER BY id) FROM {name} GROUP BY 1 ORDER BY 1",
            days,
        )

    name, first, second = f"followed_{suffix}", "day=2026-03-01", "day=2026-03-02"
    put(f"{first}/a", 1, 2), put(f"{first}/b", 2), put(f"{second}/a", 4, 5)
    with folder_server.connect() as connection:
        connection.create_collection(name, source_urls=[f"file://{tmp_path}/t?removed=delete"])
    await_ids([1, 2, 2], [4, 5])
    put(f"{first}/merged", 2, 1, 2), remove(f"{first}/a", f"{first}/b"), put(f"{second}/a", 5, 6, 7)
    folder_server.restart("serve")
    await_ids([1, 2, 2], [5, 6, 7])
    (tmp_path / "t").rename(tmp_path / "unmounted")
    eventually(lambda: "rows are kept until" in folder_server.alder("status").stdout, "the error")
    assert folder_server.alder("rebuild", name).returncode == 0
    await_ids([1, 2, 2], [5, 6, 7])
    (tmp_path / "unmounted").rename(tmp_path / "t")
    remove(f"{first}/merged")
    (tmp_path / "t" / first / "c.jsonl").write_bytes(b'{"id":8}\n\xffalder\n{"id":\n')
    await_ids([8], [5, 6, 7])
    with folder_server.connect() as connection:
        assert len(list(connection.quarantine(name))) == 2
        url = f"file://{tmp_path}/t/?removed=delete&types=day:text"
        connection.change_sources(name, remove_sources=["file1"], add_urls=[url])
    await_rows(
        folder_server, f"SELECT typeof(day), count(*) FROM {name} GROUP BY 1", [("VARCHAR", 4)]
    )


def test_a_pattern_for_the_files_of_a_delta_table_reads_the_table(folder_server, tmp_path):
    for ids in ([1, 2, 3], [3, 4]):
        deltalake.write_deltalake(tmp_path, pa.table({"id": ids}), mode="overwrite")
    with folder_server.connect() as connection:
        url = f"file://{tmp_path}/**/*.parquet?history=true"
        connection.create_collection("found", source_urls=[url])
    await_rows(folder_server, "SELECT id FROM found ORDER BY id", [(3,), (4,)])
    assert "?format=delta&history=true" in "".join(
        folder_server.alder("source", "found", "list").stdout.split()
    )
