"""Senders learn which records go to quarantine, and results say how many are there."""

import asyncio
import json
import logging
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

import pytest
from deployment import cluster, standalone
from http_client import Http
from listening_server import listening
from postgres_client import connected, warnings_of

from alder.client import Connection, TruncatedDocument, connect_async
from alder.conversion import rejections

VERSIONED = "WITH (key = 'id', version = 'rev')"
NO_VERSION = {"id": 0, "qty": 99}


def good(number: int) -> dict[str, object]:
    return {"id": number, "rev": 1, "qty": 1}


def indexes(token) -> list[int]:
    return [rejection.index for rejection in token.rejections]


def counts(connection: Connection, sql: str, token=None) -> dict[str, int]:
    cursor = connection.execute(sql, min_positions=token)
    cursor.fetchall()
    return cursor.trailer.quarantined


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    with listening(tmp_path_factory.mktemp("rejected"), auth=True) as server:
        yield server


@pytest.fixture
def connection(server):
    with server.connect() as connection:
        yield connection


@pytest.fixture
def name(connection, request) -> str:
    name = f"t{request.node.reportinfo()[1]}"
    connection.execute(f"CREATE OR REPLACE TABLE {name} {VERSIONED}")
    return name


def alder(server, *arguments: str) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-m", "alder", *arguments]
    return subprocess.run(command, env=server.environment(), capture_output=True, text=True)


@pytest.mark.parametrize("count", [8, 300, 60_000])
def test_an_acknowledgement_names_what_the_quarantine_will_have(connection, name, count) -> None:
    documents = [good(number) for number in range(count)]
    bad = {1: NO_VERSION, 2: b"{", 4: {"rev": 1}, count - 1: TruncatedDocument(b"{", 1 << 30)}
    for index, document in bad.items():
        documents[index] = document
    documents[3] = b'{"id": 3, "rev": -1, "qty": NaN}'
    token = connection.append(name, documents, partition=0)
    assert (token.quarantined, indexes(token)) == (4, list(bad))
    assert counts(connection, f"FROM {name} LIMIT 1", token) == {name: 4}
    stored = [(record.offset, record.reason) for record in connection.quarantine(name)]
    assert stored == [(rejection.index, rejection.reason) for rejection in token.rejections]
    assert connection.append(name, [good(1)]).rejections == ()


def test_indexes_count_through_the_calls_of_a_long_append(connection, name, monkeypatch) -> None:
    monkeypatch.setattr("alder.client.producers.WINDOW_BYTES", 1)
    documents = (NO_VERSION if number % 9_000 == 1 else good(number) for number in range(45_000))
    assert indexes(connection.append(name, documents)) == list(range(1, 45_000, 9_000))


def test_an_acknowledgement_has_a_limited_size(connection, name, monkeypatch) -> None:
    monkeypatch.setattr(rejections, "LISTED_MAX", 150)
    token = connection.append(name, [b"{" + b" " * size + b"x}" for size in range(200)])
    assert (token.quarantined, indexes(token)) == (200, list(range(150)))
    assert len({rejection.reason for rejection in token.rejections}) == 101


def test_combined_appends_get_their_own_rejections(server, connection, name, caplog) -> None:
    batches = [[NO_VERSION if at == n % 4 else good(n) for at in range(3)] for n in range(80)]
    expected = [[n % 4] if n % 4 < 3 else [] for n in range(80)]
    with ThreadPoolExecutor(16) as threads:
        tokens = list(threads.map(lambda batch: connection.append(name, batch), batches))
    assert list(map(indexes, tokens)) == expected
    assert [token.quarantined for token in tokens] == list(map(len, expected))
    logged = [one.message for one in caplog.records if one.levelno == logging.WARNING]
    assert 1 <= sum("will go to quarantine" in message for message in logged) <= 2

    async def append_all():
        async with connect_async(server.target, token=server.token) as own:
            return await asyncio.gather(*(own.append(name, batch) for batch in batches))

    assert list(map(indexes, asyncio.run(append_all()))) == expected


def test_a_writer_counts_from_its_first_document(connection, name) -> None:
    with connection.writer(name) as writer:
        for number in range(30):
            writer.write(NO_VERSION if number % 10 == 7 else good(number))
            if number % 4 == 0:
                writer.flush()
        token = writer.flush()
    assert (token.quarantined, indexes(token)) == (3, [7, 17, 27])


def test_the_commands_name_rejected_records(server, name, tmp_path) -> None:
    path = tmp_path / "usage.ndjson"
    path.write_text("\n".join(map(json.dumps, [good(1), good(2), NO_VERSION])))
    done = alder(server, "ingest", name, str(path))
    assert "1 of 3 records" in done.stderr
    assert "record 3: no version at path" in done.stderr
    with server.connect() as connection:
        counts(connection, f"FROM {name}", connection.log_end(name))
    done = alder(server, "sql", f"SELECT sum(qty) FROM {name}")
    assert f"{name} has 1 record in quarantine" in done.stderr


def test_http_and_postgres_show_both(server, name) -> None:
    http, login = Http(server.http_port), {"Authorization": f"Bearer {server.token}"}
    body = json.dumps([good(1) | {"rev": "1"}, NO_VERSION])
    stored = http("POST", f"/v1/collections/{name}/documents", body, **login)
    assert (stored["quarantined"], stored["quarantined_indexes"]) == (1, [1])
    query = {"sql": f"SELECT sum(qty) FROM {name}", "min_positions": stored["positions"]}
    assert http("POST", "/v1/query", query, **login)["info"]["quarantined"] == {name: 1}
    with connected(server.pg_port, password=server.token) as postgres:
        said = warnings_of(postgres)
        with postgres.cursor().copy(f"COPY {name} (id, rev, qty) FROM STDIN") as copy:
            copy.write("2\t1\t1\n3\tnew\t1\n")
        assert postgres.execute(f"SELECT sum(qty) FROM {name}").fetchall() == [(2,)]
    assert said[0].startswith("1 of 2 rows go to quarantine: row 2: ")
    assert said[1].startswith(f"{name} has 2 records in quarantine")


def test_only_users_who_may_query_a_collection_get_its_count(server, connection, name) -> None:
    token = connection.append(name, [good(1), NO_VERSION]) | connection.log_end(name)
    assert counts(connection, f"FROM {name}", token) == {name: 1}
    connection.execute(f"CREATE VIEW shown AS SELECT qty FROM {name}")
    connection.execute("CREATE TABLE own")
    connection.append("own", [{"qty": 1}, b"x", b"y"])
    assert counts(connection, "FROM shown, own", connection.log_end("own")) == {name: 1, "own": 2}
    assert counts(connection, "CREATE TABLE copied AS FROM shown") == {name: 1}
    for readable in "shown", "own":
        connection.access.grant("tenant", "query", on=readable)
    secret = connection.access.create_token("ana", roles=["tenant"]).secret
    with server.connect(token=secret) as tenant:
        assert counts(tenant, "FROM shown") == {}
        assert counts(tenant, "FROM shown, own") == {"own": 2}


@pytest.mark.parametrize("is_cluster", [False, True])
def test_the_count_follows_drops_and_redrives(tmp_path, is_cluster) -> None:
    """Query processes and clusters remember what shards have reported, and skip some shards."""
    deployment = cluster(tmp_path, {}, 2, 1) if is_cluster else standalone(tmp_path, {})
    statements = [
        "SELECT sum(qty) FROM t",
        "FROM t WHERE id = 1",
        "SELECT (SELECT max(qty) FROM t)",
    ]
    config = tmp_path / ("tailer-0.toml" if is_cluster else "serve.toml")
    usual, table = config.read_text(), "settings" if is_cluster else "tailer"
    config.write_text(f"{usual}\n[{table}.decode]\ndocument_size_bytes_max = 100\n")
    deployment.start()
    try:
        with deployment.connect() as connection:
            connection.create_collection("t", shards=4, key_path="id")
            large = [{"id": number, "s": "x" * 100} for number in (2, 3)]
            token = connection.append("t", [good(1), *large, *[{"qty": 1}] * 6])
            assert token.quarantined == (6 if is_cluster else 8)
            assert counts(connection, statements[0], token) == {"t": 8}
            assert [counts(connection, sql) for sql in statements * 2] == [{"t": 8}] * 6
            waiting = [one.position for one in connection.quarantine("t") if b"qty" in one.value]
            assert len(list(connection.drop_quarantined("t", waiting))) == 6
            assert [counts(connection, sql) for sql in statements[::-1]] == [{"t": 2}] * 3
        config.write_text(usual)
        deployment.restart("tailer-0" if is_cluster else "serve")
        with deployment.connect() as connection:
            assert [counts(connection, sql) for sql in statements] == [{"t": 2}] * 3
            assert [one.reason for one in connection.redrive("t")] == ["", ""]
            assert [counts(connection, sql) for sql in statements[::-1]] == [{}] * 3
    finally:
        deployment.stop()
