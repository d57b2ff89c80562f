"""Without authentication, a server lends its permissions to nobody and keeps its files private."""

import logging
import os
import stat
import tomllib
from contextlib import nullcontext
from functools import partial

import grpc
import psycopg
import pytest
from click.testing import CliRunner
from deployment import cluster, standalone
from http_client import Http
from listening_server import listening
from postgres_client import connected
from waiting import eventually

from aggregator.service import AggregatorSettings
from alder.auth.settings import AuthSettings
from alder.cli.main import cli
from alder.client import Error
from alder.client.channel import Channel
from alder.errors import Reason
from alder.protocol import numbered_path
from alder.v1 import catalog_pb2, tailer_pb2
from alder_common.logs.lines import JsonLines, TextLines
from alder_server.serve.standalone import StandaloneSettings


@pytest.fixture(scope="module")
def root(tmp_path_factory):
    root = tmp_path_factory.mktemp("defaults")
    for folder in "public", "private", "exports":
        (root / folder).mkdir()
        (root / folder / "rows.jsonl").write_text(f'{{"folder": "{folder}"}}\n')
    return root


@pytest.fixture(scope="module")
def server(root):
    settings = StandaloneSettings(
        auth=AuthSettings(allowed_sources=f"{root}/public"),
        aggregator=AggregatorSettings(slow_query_s=0, export_to=f"{root}/exports"),
    )
    with listening(root, settings=settings) as server:
        yield server


@pytest.fixture
def another_user(monkeypatch):
    """Makes the Python client a caller that proves nothing."""
    monkeypatch.setattr("alder.client.channel.proving_sources", lambda _: nullcontext())


def folders_in(connection, name):
    if not connection.execute(f"SELECT count(*) FROM {name}").fetchone()[0]:
        return []
    return [row[0] for row in connection.execute(f"SELECT folder FROM {name}")]


@pytest.mark.quick
def test_the_servers_own_user_adds_any_source(server, root):
    url = f"file://{root}/private/*.jsonl"
    with server.connect() as connection:
        connection.create_collection("own_1", source_urls=[url])
        connection.create_collection("own_2")
        connection.change_sources("own_2", add_urls=[url])
        connection.execute(f"CREATE TABLE own_3 WITH (shards = 1, source = '{url}')")
        for name in "own_1", "own_2", "own_3":
            assert eventually(lambda n=name: folders_in(connection, n), "the rows") == ["private"]


@pytest.mark.quick
def test_no_port_takes_another_callers_source_unless_it_is_allowed(server, root, another_user):
    url = f"file://{root}/private/rows.jsonl"
    create = f"CREATE TABLE stolen WITH (source = '{url}')"
    remedy = f"--allowed-sources {root}/private/rows.jsonl"
    with connected(server.pg_port) as session, pytest.raises(psycopg.Error, match=remedy):
        session.execute(create)
    response = Http(server.http_port)("POST", "/v1/query", {"sql": create})
    assert (response.status, remedy in response["error"]["message"]) == (403, True)
    with server.connect() as connection:
        connection.create_collection("allowed", source_urls=[f"file://{root}/public"])
        for call in (
            lambda: connection.execute(create),
            lambda: connection.create_collection("stolen", source_urls=[url]),
            lambda: connection.change_sources("allowed", add_urls=[url]),
            lambda: connection.mirror("postgres://app@127.0.0.1:1/shop"),
        ):
            with pytest.raises(Error, match="--allowed-sources") as refusal:
                call()
            assert refusal.value.reason is Reason.FORBIDDEN
        assert eventually(lambda: folders_in(connection, "allowed"), "the rows") == ["public"]


@pytest.mark.quick
def test_an_allowed_folder_that_becomes_a_link_is_not_followed(server, root, another_user):
    with server.connect() as connection:
        connection.create_collection("swapped", source_urls=[f"file://{root}/public/later/*.jsonl"])
        (root / "public/later").symlink_to(root / "private")
        eventually(lambda: "lead out" in str(connection.status()), "the warning about the link")
        assert folders_in(connection, "swapped") == []


@pytest.mark.quick
def test_a_caller_that_poses_as_a_tailer_registers_no_other_files(server, root):
    with server.connect() as connection:
        connection.create_collection("posed", source_urls=[f"file://{root}/private/*.csv"])
    channel = Channel(server.target)
    for forged in (
        {"found": [{"name": f"{root}/private/rows.jsonl", "identity": "1:1"}]},
        {"found": [{"name": "s3://bucket/rows.csv", "identity": "1:1"}]},
        {"table_format": "delta", "table_folder": f"file://{root}"},
    ):
        request = catalog_pb2.RegisterPartitionsRequest(
            collection="posed", source="file1", **forged
        )
        with pytest.raises(Error, match="does not match the files"):
            channel.unary("Catalog.register_partitions", request, 30)
    channel.close()


@pytest.mark.quick
def test_an_export_follows_no_link_out_of_its_folder(server, root):
    (root / "exports/out").symlink_to(root / "private")
    with server.connect() as connection, pytest.raises(Error, match="lead out of"):
        connection.execute("COPY (SELECT 1 AS n) TO 'out/planted.parquet'")
    assert not (root / "private/planted.parquet").exists()


@pytest.mark.quick
def test_logs_have_placeholders_and_no_values(server, caplog):
    caplog.set_level(logging.DEBUG, "aggregator")
    with server.connect() as connection:
        connection.execute("CREATE TABLE logged AS SELECT 'made_up' AS word, 1 AS n")
        for sql, parameters in [
            ("SELECT n FROM logged WHERE word = ? OR n IN (?, 2)", ["made-up-1", 4111111]),
            (
                "SELECT count(*) FROM logged WHERE md5(word) = ? GROUP BY n + ?",
                ["made-up-2", 4111111],
            ),
            ("PIVOT logged ON word USING sum(n)", []),
            ("SELECT n FROM logged WHERE search(?)", ["made-up-3"]),
            ("SELECT n FROM logged WHERE word = 'made-up-4' /* made-up-5 */", []),
        ]:
            connection.execute(sql, parameters).fetchall()
        with pytest.raises(Error, match="made-up-6"):
            connection.execute("SELECT CAST(? AS INTEGER)", ["made-up-6"])
    eventually(lambda: caplog.text.count("slow query") >= 7, "the slow queries")
    for form in TextLines(), JsonLines("serve"):
        log = "\n".join(map(form.format, caplog.records))
        assert ("made" in log, "4111111" in log) == (False, False), log
        assert "WHERE word = ? OR n IN (?, ?)" in log
        assert "pushed down" in log


@pytest.mark.quick
@pytest.mark.parametrize("command", [["serve"], ["leaf", "--node-id", "leaf"]])
def test_a_server_refuses_to_listen_beyond_loopback_by_default(command, tmp_path, monkeypatch):
    module = "serve" if command == ["serve"] else "node"
    monkeypatch.setattr(f"alder_server.commands.{module}.server_process", lambda *_: nullcontext())
    # Without these, a broken refusal would open a port.
    monkeypatch.setattr(f"alder_server.commands.{module}.check_ports", lambda *_: None)
    monkeypatch.setattr(f"alder_server.commands.{module}.THIS_HOST", None)
    arguments = [*command, "--listen", "0.0.0.0:7700", "--data", str(tmp_path / "data")]
    result = CliRunner().invoke(cli, arguments)
    assert result.exit_code == 1
    assert all(remedy in result.output for remedy in ("--auth required", "--auth off"))
    assert not (tmp_path / "data").exists()


def open_to_others(top):
    paths = [top, *top.rglob("*")]
    return [one for one in paths if one.exists() and stat.S_IMODE(one.stat().st_mode) & 0o077]


def open_up(top):
    for path in top, *top.rglob("*"):
        path.chmod(0o755 if path.is_dir() else 0o644)


def test_data_and_backups_are_private_also_if_they_were_not(tmp_path, request):
    request.addfinalizer(partial(os.umask, os.umask(0o022)))
    deployment = standalone(tmp_path, {"seal_rows": 10})
    data, store, restored = (tmp_path / name for name in ("data", "store", "restored"))
    for is_upgrade in False, True:
        deployment.start()
        try:
            with deployment.connect() as connection:
                connection.execute("CREATE OR REPLACE TABLE t AS SELECT range AS n FROM range(50)")
            assert deployment.alder("backup", "create", str(store)).returncode == 0
        finally:
            deployment.stop()
        if not is_upgrade:
            assert open_to_others(data) + open_to_others(store) == []
            (data / "notes.txt").touch()
            open_up(data)
            open_up(store)
    assert (
        CliRunner()
        .invoke(cli, ["backup", "restore", str(store), "--data", str(restored)])
        .exit_code
        == 0
    )
    assert open_to_others(store) + open_to_others(restored) == []
    assert open_to_others(data) == [data / "notes.txt"]  # It is not Alder's.


def test_every_node_of_a_cluster_checks_sources(tmp_path, root):
    deployment = cluster(tmp_path, {}, leaves=1, tailers=1)
    deployment.start()
    try:
        url = f"file://{root}/private/*.jsonl"
        with deployment.connect() as connection:
            connection.create_collection("own", source_urls=[url])
            assert eventually(lambda: folders_in(connection, "own"), "the rows") == ["private"]
            nodes = connection.status().catalog.nodes
        settings = tomllib.loads((tmp_path / "controller.toml").read_text())
        request = catalog_pb2.CreateCollectionRequest(name="stolen", source_urls=[url])
        with grpc.insecure_channel(settings["listen"]) as controller:
            assert refusal_of(controller, "Catalog/CreateCollection", request) == "FORBIDDEN"
        database = "postgres://app@127.0.0.1:1/shop"
        release = tailer_pb2.ReleaseSourceRequest(source="postgres1")
        release.collection.sources.add(name="postgres1", url=f"{database}?table=t")
        with grpc.insecure_channel(nodes["tailer-0"].address) as tailer:
            tables = catalog_pb2.TableSelection(url=database)
            assert refusal_of(tailer, "Tailer/ListTables", tables) == "FORBIDDEN"
            assert refusal_of(tailer, "Tailer/ReleaseSource", release) == "INVALID_ARGUMENT"
    finally:
        deployment.stop()


def refusal_of(channel, method, request):
    call = channel.unary_unary(numbered_path(f"/alder.v1.{method}"))
    with pytest.raises(grpc.RpcError) as refusal:
        call(request.SerializeToString(), timeout=30)
    return dict(refusal.value.trailing_metadata())["alder-reason"]
