"""TLS and tokens between real gRPC servers and channels: mistakes, renewals and strangers."""

import asyncio
import random
import shutil
import socket
import ssl
from contextlib import asynccontextmanager, closing, suppress
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from types import SimpleNamespace

import grpc
import pytest
import trustme
from click.testing import CliRunner
from cryptography.hazmat.primitives import serialization
from grpc_health.v1 import health_pb2, health_pb2_grpc
from grpc_reflection.v1alpha import reflection_pb2, reflection_pb2_grpc
from waiting import until

from alder.cli.main import cli
from alder.client import OperationalError
from alder.client.channel import Channel
from alder.config import TlsSettings
from alder.errors import AlderError, Reason
from alder.rpc.caller import CREDENTIALS
from alder.rpc.clients import catalog_client
from alder.rpc.leader import Controllers
from alder.rpc.methods import methods
from alder.rpc.security import PLAIN, ChannelSecurity
from alder.rpc.server import Server
from alder.rpc.tls import TlsFiles
from alder.v1 import catalog_pb2
from alder_server.commands.certs import write_certificates
from alder_server.nodes.process import allow_open_files

CATALOG = catalog_pb2.DESCRIPTOR.services_by_name["Catalog"]
HEARTBEAT = catalog_pb2.HeartbeatRequest()
NODE = TlsSettings("a/node.pem", "a/node.key", "a/ca.pem")
MUTUAL = replace(NODE, mutual=True)


@pytest.fixture(autouse=True)
def certificates(tmp_path, monkeypatch):
    """Two authorities of ours, and certificates that another library has made."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("alder.rpc.tls.RELOAD_S", 0)
    for name in "ab":
        write_certificates(tmp_path / name)
    authority, now = trustme.CA(), datetime.now(UTC)
    authority.cert_pem.write_to_path("ca.pem")
    for name, days in {"old": -3, "early": 3, "named": -1}.items():
        begin = now + timedelta(days)
        made = authority.issue_cert("localhost", not_before=begin, not_after=begin + timedelta(2))
        made.private_key_and_cert_chain_pem.write_to_path(f"{name}.pem")
    key = serialization.load_pem_private_key((tmp_path / NODE.key).read_bytes(), None)
    form = serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8
    locked = key.private_bytes(*form, serialization.BestAvailableEncryption(b"x"))
    (tmp_path / "locked.key").write_bytes(locked)


@asynccontextmanager
async def serving(tls=None):
    """Lets in the token "good" and any certificate."""
    seen = SimpleNamespace(callers=[], revisions=asyncio.Queue())

    async def authenticate(_):
        seen.callers.append(shown := CREDENTIALS.get())
        if shown.token != "good" and not shown.certificate:
            raise AlderError(Reason.UNAUTHENTICATED, "who are you?")

    async def heartbeat(request, timeout_s):
        return catalog_pb2.HeartbeatResponse(revision=7)

    async def watch(request, timeout_s):
        while True:
            yield catalog_pb2.CatalogSnapshot(revision=await seen.revisions.get())

    server = Server(authenticate=authenticate, tls=tls and TlsFiles(tls))
    calls = {one.name: heartbeat for one in methods(CATALOG)} | {"watch": watch}
    server.add(CATALOG, SimpleNamespace(**calls))
    seen.port = await server.start("127.0.0.1:0")
    seen.address = f"127.0.0.1:{seen.port}"
    await server.ready()
    await server.report_leading(True)
    try:
        yield seen
    finally:
        await server.stop(0)


async def as_client(address, **credentials):
    with closing(Channel(address, **credentials)) as channel:
        return (await asyncio.to_thread(channel.unary, "Catalog.heartbeat", HEARTBEAT, 60)).revision


@pytest.mark.parametrize(
    ("change", "words"),
    [
        ({"key": ""}, "a certificate and its key together"),
        ({"ca": "system", "mutual": True}, "an authority of your own"),
        ({"cert": "none.pem"}, "can't read none.pem"),
        ({"cert": "a/node.key"}, "a/node.key has no certificate"),
        ({"ca": "a/node.key"}, "a/node.key has no certificate"),
        ({"key": "a/node.pem"}, "a/node.pem has no private key"),
        ({"key": "b/node.key"}, "b/node.key can't be used with the certificate a/node.pem"),
        ({"key": "locked.key"}, "has a password"),
        (
            {"key": "-----BEGIN PRIVATE KEY-----"},
            "^TLS takes the paths of files, not their content$",
        ),
        ({"cert": "old.pem", "key": "old.pem"}, "old.pem expired on"),
        ({"cert": "early.pem", "key": "early.pem"}, "early.pem is not valid before"),
    ],
)
def test_a_wrong_file_is_named(change, words):
    with pytest.raises(AlderError, match=words):
        TlsFiles(replace(NODE, **change))


def test_a_file_that_is_half_written_is_not_taken(tmp_path, caplog):
    files, chance = TlsFiles(MUTUAL), random.Random(1)
    good = files.pem()
    for name in (NODE.cert, NODE.key, NODE.ca):
        whole = (tmp_path / name).read_bytes()
        for size in (0, *chance.sample(range(len(whole) - 1), 20)):
            (tmp_path / name).write_bytes(whole[:size])
            assert files.pem() is good
        (tmp_path / name).write_bytes(whole)
    assert caplog.text.count("stay in use: a/node.pem has no certificate") == 1


@pytest.mark.parametrize(
    ("server", "client", "words"),
    [
        (None, {"ca": "a/ca.pem"}, "it does not use TLS"),
        (NODE, {}, "If it uses TLS, name its authority"),
        (NODE, {"ca": "b/ca.pem"}, "authority that is not trusted here"),
        (NODE, {"ca": "system"}, "authority that is not trusted here"),
        (TlsSettings("named.pem", "named.pem"), {"ca": "ca.pem"}, "is for another host"),
        (TlsSettings("old.pem", "old.pem"), {"ca": "ca.pem"}, "has expired; renew it"),
        (MUTUAL, {"ca": "a/ca.pem"}, "if it asks for a client certificate"),
        (MUTUAL, {"ca": "a/ca.pem", "cert": "b/node.pem", "key": "b/node.key"}, "of its authority"),
    ],
)
def test_clients_and_nodes_say_why_they_cannot_connect(server, client, words, monkeypatch):
    monkeypatch.setattr("alder.rpc.tls._check_valid", lambda *_: None)  # It expired while it ran.

    async def scenario():
        async with serving(server) as seen:
            arguments = {f"tls_{name}": file for name, file in client.items()}
            with pytest.raises(OperationalError, match=words):
                await as_client(seen.address, token="good", **arguments)
            node = ChannelSecurity("good", TlsFiles(TlsSettings(**client)) if client else None)
            async with node.open_channel(seen.address) as channel:
                with pytest.raises(AlderError, match=words):
                    await catalog_client(channel).heartbeat(HEARTBEAT)
            assert seen.callers == []

    asyncio.run(scenario())


def test_servers_and_channels_take_new_files_while_a_call_runs():
    shutil.copytree("a", "former")
    shutil.copytree("a", "own")
    node = ChannelSecurity("", TlsFiles(TlsSettings("own/node.pem", "own/node.key", "own/ca.pem")))

    async def scenario():
        async with serving(MUTUAL) as seen, node.open_channel(seen.address) as channel:
            catalog = catalog_client(channel)
            running = catalog.watch(catalog_pb2.WatchRequest())
            seen.revisions.put_nowait(1)
            assert (await anext(running)).revision == 1
            shutil.copytree("b", "a", dirs_exist_ok=True)
            for new in ("admin.pem", "admin.key", "ca.pem"):
                shutil.copy(f"b/{new}", f"own/{new.replace('admin', 'node')}")
            await catalog.heartbeat(HEARTBEAT)
            assert [one.certificate for one in seen.callers] == ["alder-node", "admin"]
            seen.revisions.put_nowait(2)
            assert (await anext(running)).revision == 2
            await running.aclose()
            former = {"tls_cert": "former/node.pem", "tls_key": "former/node.key"}
            with pytest.raises(OperationalError, match="closed the connection"):
                await as_client(seen.address, tls_ca="b/ca.pem", **former)

    asyncio.run(scenario())


@pytest.mark.parametrize(("host", "peer_name"), [("localhost", ""), ("127.0.0.1", "localhost")])
def test_controllers_with_several_addresses_are_known_by_their_name(host, peer_name):
    async def getaddrinfo(host, port, type):
        return [(socket.AF_INET, type, 0, "", (one, 0)) for one in ("127.0.0.1", "127.0.0.2")]

    async def heartbeat(port, token):
        tls = TlsFiles(TlsSettings(ca="ca.pem", peer_name=peer_name))
        controllers = Controllers(f"{host}:{port}", ChannelSecurity(token, tls))
        try:
            return await controllers.client(CATALOG, catalog_client).heartbeat(HEARTBEAT)
        finally:
            await controllers.close()

    async def scenario():
        asyncio.get_running_loop().getaddrinfo = getaddrinfo
        async with serving(TlsSettings("named.pem", "named.pem")) as seen:
            assert (await heartbeat(seen.port, "good")).revision == 7
            with pytest.raises(AlderError, match="the same --secret-file"):
                await heartbeat(seen.port, "bad")

    asyncio.run(scenario())


def test_health_and_reflection_want_credentials():
    def ask(address, headers):
        def outcome(call):
            try:
                return call()
            except grpc.RpcError as error:
                return error.code()

        def services():
            reflect = reflection_pb2_grpc.ServerReflectionStub(channel).ServerReflectionInfo
            request = reflection_pb2.ServerReflectionRequest(list_services="")
            (listed,) = reflect(iter([request]), metadata=headers)
            return listed.list_services_response.service[0].name

        with grpc.insecure_channel(address) as channel:
            health, check = health_pb2_grpc.HealthStub(channel), health_pb2.HealthCheckRequest()
            return [
                outcome(lambda: health.Check(check, metadata=headers).status),
                outcome(lambda: next(health.Watch(check, metadata=headers)).status),
                outcome(services),
            ]

    async def scenario():
        async with serving() as seen:
            good = await asyncio.to_thread(ask, seen.address, [("authorization", "bearer good")])
            assert good == [*[health_pb2.HealthCheckResponse.SERVING] * 2, "alder.v1.Catalog"]
            for headers in ([], [("authorization", "Basic good")], [("token", "good")]):
                refused = await asyncio.to_thread(ask, seen.address, headers)
                assert refused == [grpc.StatusCode.UNAUTHENTICATED] * 3

    asyncio.run(scenario())


def test_a_stranger_is_refused_before_the_request_is_read():
    path = "/alder.v1.Catalog/Heartbeat"

    async def scenario():
        async with serving() as seen, PLAIN.open_channel(seen.address) as channel:
            unsent = channel.stream_unary(path)(timeout=30)
            assert await unsent.code() is grpc.StatusCode.UNAUTHENTICATED
            large = channel.unary_unary(path)(bytes(60 << 20))
            assert await large.code() is grpc.StatusCode.UNAUTHENTICATED
            known = ChannelSecurity("good").metadata
            for malformed in (
                channel.stream_unary(path)(iter([]), metadata=known),
                channel.unary_unary(path)(b"\xff", metadata=known),
            ):
                assert await malformed.code() is grpc.StatusCode.INVALID_ARGUMENT

    asyncio.run(scenario())


@pytest.mark.parametrize("tls", [None, NODE], ids=["plain", "TLS"])
def test_silent_and_half_open_connections_are_closed_and_harm_nobody(tls, monkeypatch):
    monkeypatch.setattr("alder.rpc.server.HANDSHAKE_MS_MAX", 1_000)
    allow_open_files()
    sent = ssl.MemoryBIO()
    with suppress(ssl.SSLWantReadError):
        ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).wrap_bio(
            ssl.MemoryBIO(), sent, False, "a"
        ).do_handshake()
    hello = sent.read()

    async def answers(address):
        with suppress(OperationalError):  # On a busy machine its own handshake may be too slow.
            return await as_client(address, token="good", tls_ca=tls and tls.ca) == 7

    async def scenario():
        async with serving(tls) as seen:
            strangers = []
            for said in [b""] * 1_000 + [hello, hello[:40], b"PRI * HT", bytes(1 << 20)]:
                strangers.append(await asyncio.open_connection("127.0.0.1", seen.port))
                strangers[-1][1].write(said)
            await until(lambda: answers(seen.address))
            async with asyncio.timeout(100):  # Left to itself, gRPC waits two minutes.
                for reader, writer in strangers:
                    with closing(writer), suppress(ConnectionError):
                        await reader.read()

    asyncio.run(scenario())


def test_certs_dev_keeps_keys_private_and_overwrites_nothing(tmp_path):
    def run(*arguments):
        return CliRunner().invoke(cli, ["certs", "dev", *arguments]).output

    assert "--tls-cert certs/node.pem" in run("--user", "ann", "--host", "db.test")
    modes = {one.name: one.stat().st_mode & 0o777 for one in (tmp_path / "certs").glob("*.key")}
    assert modes == {"node.key": 0o600, "ann.key": 0o600}
    assert "has certificates already" in run()
    assert "can't be the name of a user" in run("new", "--user", "../ann")
    assert "is no host" in run("new", "--host", "https://db.test")
    assert not (tmp_path / "new").exists()
