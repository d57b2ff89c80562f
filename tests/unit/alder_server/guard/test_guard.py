"""Tests the guard in front of stub services that only report what reached them."""

import asyncio
import time
from types import SimpleNamespace

import pytest
from log_scenario import stream

from alder.auth.access_list import AccessList
from alder.auth.model import UNRESTRICTED, Credentials
from alder.auth.settings import AuthSettings
from alder.auth.tokens import id_of, new_token
from alder.catalog.model import Collection, Snapshot
from alder.errors import AlderError
from alder.rpc.methods import methods
from alder.rpc.security import ChannelSecurity
from alder.v1 import access_pb2, backup_pb2, catalog_pb2, log_pb2, proof_pb2
from alder_common.records.row_deletions import MARKER
from alder_common.rpc.caller import CREDENTIALS, IDENTITY, on_behalf_of
from alder_common.rpc.channels import open_channel
from alder_common.rpc.clients import log_client
from alder_common.rpc.leader import while_leading
from alder_common.rpc.server import Server
from alder_server.guard import service
from alder_server.guard.service import Guard
from alder_server.nodes.parts import CATALOG, CHECKPOINTS, LOG, PROOF
from controller.access import edits

TOKEN, SECRET, NEXT_SECRET = new_token(), "s" * 32, "t" * 32
COLLECTIONS = {"mine": Collection("mine", 1), "Money": Collection("Money", 2)}


def catalog(rights, pattern="m*"):
    """Builds a catalog in which Ana has these privileges, and an access token valid for an hour."""
    access = access_pb2.AccessList()
    grants = [access_pb2.Grant(right=right, pattern=pattern) for right in rights.split()]
    edits.change_role(access, access_pb2.ChangeRoleRequest(role="r", granted=grants))
    request = access_pb2.CreateTokenRequest(user="ana", roles=["r"], lifetime_us=3600 * 10**6)
    edits.create_token(access, request, TOKEN, time.time_ns() // 1000)
    return SimpleNamespace(snapshot=Snapshot(1, COLLECTIONS, access=AccessList(access)))


async def tell_user(request, timeout_s):
    return IDENTITY.get().user


def guarded(follower, descriptor, serve=tell_user):
    guard = Guard(AuthSettings("required", node_certificate="node-*"), [SECRET, NEXT_SECRET])
    guard.follow(follower)
    inner = SimpleNamespace(**{one.name: serve for one in methods(descriptor)})
    return guard.service(descriptor, inner)


def outcome(call, **shown):
    async def run():
        CREDENTIALS.set(Credentials(**shown or {"token": TOKEN}))
        try:
            return await asyncio.wait_for(call, 60)
        except AlderError as error:
            return error.reason

    return asyncio.run(run())


def test_credentials_map_to_the_right_user():
    log = guarded(catalog("query"), LOG)
    for shown, expected in [
        ({"token": TOKEN, "certificate": "node-1"}, "ana"),
        ({"proven_token_id": id_of(TOKEN)}, "ana"),
        ({"certificate": "ana"}, "ana"),
        ({"certificate": "node-1"}, ""),
        ({"token": NEXT_SECRET}, ""),
        ({"token": TOKEN[:19] + "0" * 64}, "UNAUTHENTICATED"),
        ({"token": id_of(TOKEN)}, "UNAUTHENTICATED"),
        ({"token": "x", "certificate": "node-1"}, "UNAUTHENTICATED"),
        ({"proven_token_id": "node"}, "UNAUTHENTICATED"),
        ({"certificate": "ben"}, "UNAUTHENTICATED"),
        ({"token": ""}, "UNAUTHENTICATED"),
    ]:
        assert outcome(log.offsets(log_pb2.OffsetsRequest(topic="mine")), **shown) == expected


def test_an_rpc_without_a_rule_is_for_nodes(monkeypatch):
    monkeypatch.setattr(service, "RULES", {})
    log = guarded(catalog("query append define operate", "*"), LOG)
    assert outcome(log.offsets(log_pb2.OffsetsRequest())) == "FORBIDDEN"
    assert outcome(log.offsets(log_pb2.OffsetsRequest()), token=SECRET) == ""


def test_every_message_of_an_upload_is_checked():
    arrived = []

    async def append(requests, timeout_s):
        async for request in requests:
            arrived.extend([request.topic])

    requests = stream(*(log_pb2.AppendRequest(topic=name) for name in ("mine", "", "yours")))
    assert outcome(guarded(catalog("append"), LOG, append).append(requests)) == "FORBIDDEN"
    assert arrived == ["mine", ""]


@pytest.mark.parametrize(
    ("rights", "fields", "is_allowed"),
    [
        ("query", {"commit": {"unchanged_since_us": 1}}, True),
        ("append", {"commit": {"unchanged_since_us": 1}}, False),
        ("query", {"commit": {"unchanged_since_us": 1}, "documents": [b"{}"]}, False),
        ("append", {"commit": {}, "documents": [b"{}"]}, True),
        ("append query", {"commit": {}, "documents": [MARKER]}, False),
        ("append delete", {"commit": {}, "documents": [MARKER]}, True),
    ],
)
def test_each_message_of_a_commit_is_checked_for_its_own_topic(rights, fields, is_allowed):
    async def append(requests, timeout_s):
        return len([request async for request in requests])

    async def commit(*requests):
        try:
            return await guarded(catalog(rights), LOG, append).append(stream(*requests))
        except AlderError as error:
            return error.reason, error.metadata

    own = log_pb2.AppendRequest(topic="mine", **fields)
    other = log_pb2.AppendRequest(topic="yours", **fields)
    edits = log_pb2.AppendRequest(commit={"last": True, "edits": [{}]})
    refusal = "FORBIDDEN", {"stored": "no"}
    assert outcome(commit(own, edits)) == (2 if is_allowed else refusal)
    assert outcome(commit(own, other, edits)) == refusal


@pytest.mark.parametrize(
    ("name", "number", "expected"),
    [
        ("mine", 1, "ana"),
        ("mine#next", 0, "ana"),
        ("mine", 2, "FORBIDDEN"),
        ("money", 0, "FORBIDDEN"),
        ("money@@Plog/0:1", 0, "FORBIDDEN"),
    ],
)
def test_another_case_or_an_id_gives_no_access_to_another_collection(name, number, expected):
    request = proof_pb2.DigestRequest(collection=name, collection_id=number)
    assert outcome(guarded(catalog("query operate"), PROOF).digest(request)) == expected


def test_a_forwarded_call_is_checked_again_and_only_nodes_may_forward():
    async def header(request, timeout_s):
        assert on_behalf_of("/alder.v1.Log/Read") == b""
        return on_behalf_of("/alder.v1.Log/Offsets")

    request = log_pb2.OffsetsRequest(topic="mine")
    first = guarded(catalog("query"), LOG, header)
    of_ana, of_node = (outcome(first.offsets(request), token=one) for one in (TOKEN, SECRET))
    assert TOKEN.encode() not in of_ana
    for known, token, sent, expected in [
        (catalog("query"), SECRET, of_ana, "ana"),
        (catalog(""), SECRET, of_ana, "FORBIDDEN"),
        (SimpleNamespace(snapshot=Snapshot()), SECRET, of_ana, "UNAUTHENTICATED"),
        (catalog(""), TOKEN, of_node, "FORBIDDEN"),
    ]:
        call = guarded(known, LOG).offsets(request)
        assert outcome(call, token=token, on_behalf_of=sent) == expected


def test_a_standby_controller_reports_unavailable_not_unauthenticated():
    async def pass_on():
        standby = Server(authenticate=Guard(AuthSettings("required"), [SECRET]).authenticate)
        standby.add(LOG, while_leading(LOG, lambda: None, "standby"))
        port = await standby.start("127.0.0.1:0")
        try:
            async with open_channel(
                f"127.0.0.1:{port}", security=ChannelSecurity(SECRET)
            ) as channel:
                log = guarded(catalog("query"), LOG, log_client(channel).offsets)
                await log.offsets(log_pb2.OffsetsRequest(topic="mine"))
        finally:
            await standby.stop(0)

    assert outcome(pass_on()) == "UNAVAILABLE"


def test_the_publisher_of_a_view_cannot_be_forged():
    async def define(request, timeout_s):
        return request.definition.publisher

    forged = {"publisher": {"user": "root", "claimed_roles": ["admin"]}}
    request = catalog_pb2.DefineRequest(name="my_view", definition=forged)
    stored = outcome(guarded(catalog("define"), CATALOG, define).define(request))
    assert stored == access_pb2.Publisher(user="ana")


def test_credentials_in_a_source_url_are_hidden():
    async def rebuild(request, timeout_s):
        url = "kafka://broker:1/topic?registry=https://me:hunter2@registry"
        return catalog_pb2.RebuildResponse(collection={"sources": [{"url": url}]})

    call = guarded(catalog("operate"), CATALOG, rebuild).rebuild
    [source] = outcome(call(catalog_pb2.RebuildRequest(name="mine"))).collection.sources
    assert ("topic" in source.url, "hunter2" in source.url) == (True, False)


@pytest.mark.parametrize("upload", [False, True])
@pytest.mark.parametrize("lost", ["token", "time", "right"])
def test_an_idle_stream_ends_when_its_access_is_revoked(monkeypatch, lost, upload):
    monkeypatch.setattr(service, "REVIEW_S", 0.001)
    follower, ended = catalog("query append operate", "*"), []

    async def wait(*_, **__):
        await asyncio.sleep(0.01)  # The stream survives access checks while nothing changes.
        if lost == "time":
            monkeypatch.setattr("alder_server.guard.call.time", SimpleNamespace(time=lambda: 1e12))
        else:
            follower.snapshot = Snapshot() if lost == "token" else catalog("query", "*").snapshot
        try:
            await asyncio.Future()
        finally:
            ended.append(IDENTITY.get().user)

    async def hold(*_, **__):
        yield "first"
        await wait()

    async def download():
        held = guarded(follower, CHECKPOINTS, hold).hold(backup_pb2.HoldCheckpointRequest())
        async for _ in held:
            assert IDENTITY.get() is UNRESTRICTED, "the caller's task keeps no identity"

    call = guarded(follower, LOG, wait).append(stream()) if upload else download()
    assert outcome(call) == ("FORBIDDEN" if lost == "right" else "UNAUTHENTICATED")
    assert ended == ["ana"]


def test_a_jwt_sent_as_a_name_is_neither_quoted_nor_logged(caplog):
    request = log_pb2.OffsetsRequest(topic="eyJhbGciOiJFUzI1NiJ9.eyJzdWIiOiJhIn0.c2ln-bmF0_dXJl")

    async def refused():
        with pytest.raises(AlderError, match="on 'eyJ…';"):
            await guarded(catalog("query"), LOG).offsets(request)

    outcome(refused())
    assert '"about":"eyJ…"' in caplog.text
