"""Bad input is quarantined with offset and reason. The rest is ingested, and nothing crashes."""

import gzip
import json
import os
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
import volume
from deployment import Deployment, standalone
from waiting import eventually

from alder.catalog.model import CollectionSettings
from alder.client import Connection, Error

LINE_BYTES = 100 << 20
GROWTH_BYTES_MAX = 700 << 20

BAD: dict[str, tuple[bytes, str]] = {
    "malformed": (b'{"a": 1', "not valid JSON"),
    "a list": (b"[1, 2]", "not a JSON object"),
    "a string": (b'"text"', "not a JSON object"),
    "invalid UTF-8": (b'{"a": "\xff\xfe"}', "UTF-8"),
    "NUL": (b'{"a": "\x00"}', "not valid JSON"),
    "deep": (b'{"a":' * 10_000 + b"1" + b"}" * 10_000, "nested deeper"),
    "trailing comma": (b'{"a": 1,}', "not valid JSON"),
    "lone surrogate": (b'{"a": "\\ud800"}', ""),
}
ODD: dict[str, tuple[str, str, object]] = {
    "beyond 64 bits": (
        '{"k": "big", "big": 123456789012345678901234567890}',
        "big",
        123456789012345678901234567890,
    ),
    "empty key": ('{"k": "empty", "": 5}', '"\\e"', 5),
    "dotted key": ('{"k": "dotted", "a.b": 6}', '"a\\.b"', 6),
    "SQL word": ('{"k": "word", "select": 7}', '"select"', 7),
    "own _id": ('{"k": "own", "_id": "mine"}', '"\\_id"', "mine"),
    "own _offset": ('{"k": "offset", "_offset": 99}', '"\\_offset"', 99),
    "an object where a number was": ('{"k": "object", "mix": {"inner": 8}}', "mix.inner", 8),
    "a number where an object was": ('{"k": "number", "mix": 9}', "try_cast(mix AS BIGINT)", 9),
    "case": ('{"k": "case", "Case": 1, "case": 2}', '"case"', 2),
    "escaped NUL": ('{"k": "nul", "nul": "a\\u0000b"}', "nul", "a\x00b"),
}


@pytest.fixture(scope="module")
def deployment(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Deployment]:
    made = standalone(tmp_path_factory.mktemp("bad"), {"seal_rows": 1_000})
    made.start()
    try:
        yield made
    finally:
        codes = made.stop()
    assert codes == {"serve": 0}


@pytest.fixture
def connection(deployment: Deployment) -> Iterator[Connection]:
    with deployment.connect() as opened:
        yield opened


def test_bad_records_are_quarantined_and_the_others_ingested(connection: Connection) -> None:
    connection.create_collection("bad", log_partitions=1)
    lines: list[bytes] = []
    for number, (line, _) in enumerate(BAD.values()):
        lines += [json.dumps({"n": number}).encode(), line]
    token = connection.append("bad", lines)
    rows = connection.execute("SELECT n FROM bad ORDER BY n", min_positions=token).fetchall()
    assert rows == [(number,) for number in range(len(BAD))]
    records = {record.offset: record for record in connection.quarantine("bad")}
    assert sorted(records) == [2 * number + 1 for number in range(len(BAD))]
    for number, (line, reason) in enumerate(BAD.values()):
        record = records[2 * number + 1]
        assert reason in record.reason, record.reason
        assert record.value == line[: len(record.value)]
        assert record.size_bytes == len(line)


@pytest.mark.parametrize("envelope", ["", "debezium"])
def test_the_range_of_log_sequence_numbers_is_named(connection: Connection, envelope: str) -> None:
    name, settings = f"lsn{envelope}", CollectionSettings(version_path="s.lsn", envelope=envelope)
    connection.create_collection(name, key_path="id", settings=settings)
    numbers = ["03ffffff:03ffffff:0fff", "04000000:00000001:0001", "00000001:00000001:1000", None]
    row = {"op": "u", "after": {"id": 1}} if envelope else {"id": 1}
    token = connection.append(name, [row | {"s": {"lsn": one}} for one in numbers])
    connection.execute(f"SELECT count(*) FROM {name}", min_positions=token).fetchall()
    refused = list(connection.quarantine(name))
    assert [json.loads(record.value)["s"]["lsn"] for record in refused] == numbers[1:]
    for record in refused:
        assert record.reason.startswith("no version at path 's.lsn'")
        assert f"log sequence number whose parts are at most {numbers[0]}" in record.reason


def test_a_long_wait_of_ingest_logs_no_failed_query(
    deployment: Deployment, connection: Connection, tmp_path: Path
) -> None:
    connection.create_collection("slow")
    connection.change_sources("slow", paused=True)
    (tmp_path / "a.jsonl").write_text('{"a": 1}\n')
    log = deployment.processes["serve"].log_path
    before = len(log.read_text())
    with ThreadPoolExecutor() as thread:
        done = thread.submit(
            deployment.alder, "ingest", "slow", str(tmp_path / "a.jsonl"), "--wait"
        )
        eventually(connection.queries, "the query that waits for the document")
        # The leaf's own waits end after five seconds, and this one must outlast them.
        with pytest.raises(TimeoutError):
            done.result(6)
        connection.change_sources("slow", paused=False)
        assert done.result().returncode == 0
    assert "failed" not in log.read_text()[before:]


def test_ingest_reports_which_records_of_a_file_the_server_refused(
    deployment: Deployment, connection: Connection, tmp_path: Path
) -> None:
    connection.create_collection("refused", key_path="id", log_partitions=2)
    bad, part = tmp_path / "bad.jsonl", tmp_path / "part.jsonl"
    bad.write_text('{"a": 1}\n' * 3)
    part.write_text('{"a": 1}\n{"id": 1}\n')
    for _ in range(2):
        done = deployment.alder("ingest", "refused", str(part), str(bad), str(part), "--wait")
        assert done.returncode == 1
        summary, *notices, failure = done.stderr.splitlines()
        assert summary.startswith("2 events into refused")
        listed = "alder quarantine refused list"
        why = "record 1: no value at key path 'id'"
        assert notices == [f"1 of 2 records of {part} is in quarantine: {listed}; {why}"] * 2
        assert failure.startswith(f"alder: nothing from {bad} was ingested, its 3 records are")
    done = deployment.alder("ingest", "refused", str(part), "--wait")
    assert done.returncode == 0


@pytest.mark.parametrize("name", ODD)
def test_unusual_documents_are_kept_exactly(connection: Connection, name: str) -> None:
    document, column, value = ODD[name]
    if "odd" not in {collection.name for collection in connection.collections()}:
        connection.create_collection("odd", log_partitions=1)
        connection.append("odd", [text for text, _, _ in ODD.values()])
        token = connection.append("odd", ['{"k": "last"}'])
        connection.execute("SELECT count(*) FROM odd", min_positions=token)
    key = json.loads(document)["k"]
    rows = connection.execute(f"SELECT _doc, {column} FROM odd WHERE k = ?", [key]).fetchall()
    assert rows == [(document, value)]


def test_tens_of_thousands_of_keys_stay_queryable(connection: Connection) -> None:
    connection.create_collection("keys", log_partitions=1)
    count = volume.cases(100_000)
    last = count - 1
    documents = [{"n": number, f"key{number}": number} for number in range(count)]
    token = connection.append("keys", documents)
    counted = "SELECT count(*), sum(n) FROM keys"
    rows = connection.execute(counted, min_positions=token).fetchall()
    assert rows == [(count, sum(range(count)))]
    rows = connection.execute(f"SELECT key{last}::BIGINT, n FROM keys WHERE n = {last}").fetchall()
    assert rows == [(last, last)]


def test_a_line_of_100_megabytes_leaves_memory_bounded(
    deployment: Deployment, connection: Connection, tmp_path: Path
) -> None:
    path = tmp_path / "long.jsonl"
    with path.open("wb") as file:
        file.write(b'{"n": 1}\n{"text": "')
        for _ in range(LINE_BYTES >> 20):
            file.write(b"x" * (1 << 20))
        file.write(b'"}\n{"n": 2}\n')
    family = deployment.processes["serve"].family()
    before = sum(one.memory_info().rss for one in family)
    connection.create_collection("static_long", source_urls=[path.as_uri()])
    connection.create_collection("long", log_partitions=1)
    done = deployment.alder("ingest", "long", str(path), "--wait")
    assert done.returncode == 0, done.stderr
    for name in ("long", "static_long"):
        counted = f"SELECT count(*) FROM {name}"
        eventually(lambda sql=counted: connection.execute(sql).fetchone() == (2,), "reading it")
        (record,) = connection.quarantine(name)
        assert record.offset == 1
        assert record.size_bytes == LINE_BYTES + len('{"text": ""}')
        assert "exceeds the limit" in record.reason
    assert sum(one.memory_info().rss for one in family) - before < GROWTH_BYTES_MAX


def test_empty_and_truncated_files(connection: Connection, tmp_path: Path) -> None:
    (tmp_path / "empty.jsonl").write_bytes(b"")
    lines = b"".join(
        json.dumps({"n": n, "pad": str(n) * 40}).encode() + b"\n" for n in range(5_000)
    )
    whole = gzip.compress(lines)
    (tmp_path / "cut.jsonl.gz").write_bytes(whole[: len(whole) // 2])
    connection.create_collection("cut", source_urls=[(tmp_path / "*.jsonl*").as_uri()])
    eventually(lambda: list(connection.quarantine("cut")), "the record of the cut file")
    (record,) = connection.quarantine("cut")
    readable = connection.execute("SELECT count(*), max(n) FROM cut").fetchall()[0]
    assert 0 < readable[0] < 5_000
    assert readable[0] == readable[1] + 1 == record.offset
    assert "it is cut off" in record.reason


SQL_ERRORS = {
    "SELEC 1": "",
    "SELECT * FROM nope": "collection",
    "SELECT nn FROM sqlbad": "did you mean n?",
    "SELECT n + 'x' FROM sqlbad": "",
    "SELECT * FROM read_csv('/etc/passwd')": "read_csv",
    "SELECT * FROM '/etc/passwd'": "",
    "SELECT getenv('HOME')": "getenv",
    "SET memory_limit = '1TB'": "there is no setting memory_limit",
    "COPY (SELECT 1) TO '/tmp/x'": "COPY",
    "INSERT INTO sqlbad VALUES (1, 2, 3)": "INSERT",
    "ATTACH '/tmp/x.db'": "ATTACH",
    "SELECT sum([name]) FROM sqlbad": "",
}


@pytest.mark.parametrize("sql", SQL_ERRORS)
def test_bad_sql_gives_one_clear_error_sentence(
    deployment: Deployment, connection: Connection, sql: str
) -> None:
    if "sqlbad" not in {collection.name for collection in connection.collections()}:
        connection.create_collection("sqlbad", log_partitions=1)
        token = connection.append("sqlbad", [{"n": 1, "name": "one"}])
        connection.execute("SELECT n FROM sqlbad", min_positions=token)
    done = deployment.alder("sql", sql)
    assert done.returncode == 1
    assert done.stdout == ""
    assert len(done.stderr.strip().splitlines()) == 1, done.stderr
    assert "Traceback" not in done.stderr
    assert SQL_ERRORS[sql] in done.stderr


def test_a_query_is_one_statement(connection: Connection) -> None:
    with pytest.raises(Error, match="send one at a time"):
        connection.execute("SELECT 1; SELECT 2").fetchall()


def test_an_untidy_log_gives_the_same_rows_as_a_source_and_when_ingested(
    deployment: Deployment, connection: Connection, tmp_path: Path
) -> None:
    path = tmp_path / "messages"
    path.write_bytes(b"Dec 31 08:00:00 h a: caf\xe9\r\n more\r\nodd\r\nJan  1 08:00:00 h b: up")
    os.utime(path, (0, 1_546_400_000))  # 2 January 2019
    connection.create_collection("read", source_urls=[f"file://{path}"])
    connection.create_collection("sent", time_path="timestmap")
    said = deployment.alder("ingest", "sent", str(path), "--wait").stderr
    assert "format=syslog" in said
    assert "'timestmap' (their fields include timestamp" in said
    query = "SELECT year(timestamp), message FROM {} ORDER BY message"
    expected = [(2018, "café\n more"), (None, "odd"), (2019, "up")]
    assert connection.execute(query.format("sent")).fetchall() == expected
    eventually(lambda: connection.execute("SELECT count(*) FROM read").fetchall() == [(3,)], "rows")
    assert connection.execute(query.format("read")).fetchall() == expected


@pytest.mark.parametrize("merge", [False, True])
def test_nan_is_null_and_the_last_of_repeated_keys_wins(
    connection: Connection, merge: bool
) -> None:
    name = f"repaired_{int(merge)}"
    connection.create_collection(name, key_path="k", settings=CollectionSettings(merge=merge))
    lines = ['{"k": 1, "x": 1.5}', '{"k": 2, "x": 2.5}', '{"k": 1, "x": NaN, "k": 2}']
    token = connection.append(name, lines)
    found = connection.execute(f"SELECT k, x FROM {name} ORDER BY k", min_positions=token)
    assert found.fetchall() == [(1, 1.5), (2, None)]
