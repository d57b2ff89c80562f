"""Calls every RPC, HTTP route and PostgreSQL message with each role and each state of token.

The calls are enumerated from the protos, the router and the codec, so a new one fails here until
:mod:`access_table` has a rule for it. Only ``--long`` tries every invalid token with every role.
"""

import http.client
import importlib
import json
import os
import pkgutil
import socket
from collections.abc import Callable, Iterator, Set
from contextlib import closing, suppress
from fnmatch import fnmatchcase
from functools import partial
from pathlib import Path
from types import SimpleNamespace

import access_table as table
import grpc
import psycopg
import pytest
from callers import USERS, Caller, Site, cluster, one_process, query_process
from grpc_health.v1 import health_pb2
from grpc_reflection.v1alpha import reflection_pb2
from pygwire import messages as pg
from waiting import WAIT_S_MAX, eventually

import alder.v1
from alder.errors import from_details
from alder.rpc.methods import Method, methods
from alder_common.rpc.older_callers import for_older_callers
from alder_server.gateways.http.app import App
from alder_server.gateways.postgres.session.protocol import REQUESTS
from alder_server.guard.rules import RULES

ALLOWED, FORBIDDEN, STRANGER, ABSENT = "allowed", "forbidden", "stranger", "absent"
_PROTOS = [
    importlib.import_module(one.name)
    for one in pkgutil.iter_modules(alder.v1.__path__, "alder.v1.")
]
METHODS = {
    method.path.rpartition(".")[2]: method
    for module in (*_PROTOS, health_pb2, reflection_pb2)
    for service in module.DESCRIPTOR.services_by_name.values()
    for method in methods(service)
}
ROUTES = [
    f"{method} {route.path}"
    for route in App(SimpleNamespace(login=None))._router.routes
    for method in route.methods - {"HEAD"}
]
PUBLIC = {one for one in ROUTES if any(fnmatchcase(one, rule) for rule in table.PUBLIC)}
MESSAGES = {type(one): one for sent, _ in table.EXCHANGES.values() for one in sent}


@pytest.fixture(scope="module", params=[one_process, query_process, cluster])
def site(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Site]:
    with request.param(tmp_path_factory.mktemp("site")) as site:
        yield site


@pytest.fixture(scope="module")
def callers(site: Site, request: pytest.FixtureRequest) -> list[Caller]:
    made = site.callers(USERS if request.config.getoption("--long") else ("admin",))
    for kind, address in site.nodes.items():
        with grpc.insecure_channel(address) as channel:
            ask = partial(by_rpc, site, channel, "Health/Check", made[-1])
            eventually(lambda ask=ask: ask() == ALLOWED, f"the {kind} to know all tokens")
    return made


def mistakes(
    what: str, users: Set[str], callers: list[Caller], ask: Callable[[Caller], str]
) -> list[str]:
    found = []
    for one in callers:
        expected = (ALLOWED if one.user in users else FORBIDDEN) if one.is_valid else STRANGER
        if (outcome := ask(one)) != expected:
            found.append(f"{what} by {one.user} ({one.state}): {outcome}, not {expected}")
    return found


@pytest.mark.smoke
def test_everything_has_a_rule() -> None:
    assert METHODS.keys() == table.RPCS.keys() | table.NOT_SERVED
    own = {name.replace("/", ".") for name, one in METHODS.items() if "alder" in one.path}
    gateways = {"Appends.Stream", "Json.Append", "Json.Producer", "Json.Execute", "Json.Subscribe"}
    gateways.add("Sessions.Run")
    assert own == RULES.keys() | gateways, "these call Log and Query, whose rules apply"
    assert set(ROUTES) - PUBLIC == table.ROUTES.keys()
    sendable = {*pg.FrontendMessage.__subclasses__(), *pg.CommonMessage.__subclasses__()}
    # By name: a dataclass with slots leaves a namesake behind until garbage is collected.
    assert {one.__name__ for one in sendable} - {"CommonMessage"} == {
        one.__name__ for one in (*MESSAGES, *table.OF_LOGINS)
    }
    assert REQUESTS.keys() <= {one.identifier for one in MESSAGES}


def request_of(site: Site, name: str, method: Method) -> object:
    """A request for an RPC. Changes target a missing collection, so they fail if authorized."""
    if name == "Appends/Stream":
        return method.request(entries=[{"request": {"topic": "events"}}])
    if name == "Catalog/EditCatalog":
        return method.request(edits=[{"drop": {"name": "events_gone"}}])
    if name == "Catalog/KeepPrivate":
        return method.request(dropped=["events_gone"])
    changes = name.startswith(("Catalog", "Cluster", "Log/Delete")) and "Create" not in name
    values = dict.fromkeys(("name", "collection", "topic"), "events_gone" if changes else "events")
    values |= {"sql": table.SELECT, "list_services": "", "collection_id": site.collection_id}
    fields = {one.name for one in method.request.DESCRIPTOR.fields if not one.message_type}
    return method.request(**{key: value for key, value in values.items() if key in fields})


OUTCOMES = {"UNAUTHENTICATED": STRANGER, "PERMISSION_DENIED": FORBIDDEN, "INTERNAL": "bug"}


def by_rpc(site: Site, channel: grpc.Channel, name: str, caller: Caller, *, is_plain=False) -> str:
    method = METHODS[name]
    request = request_of(site, name, method)
    login = [("authorization", f"Bearer {caller.token}")] if caller.token else []
    try:
        sent = iter([request]) if method.client_streaming else request
        has_number = "alder" in method.path and not is_plain  # gRPC's own services have none.
        call = (method.numbered() if has_number else method).on(channel)
        answer = call(sent, metadata=login, timeout=WAIT_S_MAX)
        if method.server_streaming:
            first = next(answer, None)
            answer.cancel()
            if name == "Appends/Stream" and (refusal := first.results[0].error):
                return OUTCOMES.get(from_details(refusal).code.name, ALLOWED)
    except grpc.RpcError as error:
        if caller.token and caller.token[-40:] in error.details():
            return "the token is repeated"
        if not error.trailing_metadata():  # The error comes from gRPC itself, not from Alder.
            return ABSENT if error.code() is grpc.StatusCode.UNIMPLEMENTED else error.details()
        if "this node does not serve /alder" in error.details():
            return ABSENT
        return OUTCOMES.get(error.code().name, ALLOWED)
    return ALLOWED


def test_rpcs(site: Site, callers: list[Caller]) -> None:
    wrong = []
    for kind, address in site.nodes.items():
        with grpc.insecure_channel(address) as channel:
            for name in METHODS:
                ask = partial(by_rpc, site, channel, name)
                if name.partition("/")[0] in table.SERVICES[kind] and name not in table.NOT_SERVED:
                    wrong += mistakes(f"{name} of the {kind}", table.RPCS[name], callers, ask)
                    # Without a protocol number, the same privileges apply.
                    if for_older_callers(METHODS[name].path, print):
                        plain = partial(ask, is_plain=True)
                        wrong += mistakes(f"plain {name}", table.RPCS[name], callers, plain)
                elif set(map(ask, callers)) - {STRANGER} != {ABSENT}:
                    wrong.append(f"the {kind} has {name}")
    assert not wrong, "\n".join(wrong)


def by_http(site: Site, route: str, caller: Caller) -> str:
    method, path = route.format(name="events", query_id="gone").split()
    bodies = {name: {"sql": table.SELECT} for name in ("query", "subscribe")}
    bodies["documents"] = {"n": 3}
    body = (bodies | {"events": {}, "logs": {}, "traces": {}}).get(path.split("/")[-1])
    headers = {"Content-Type": "application/json"}
    headers |= {"Alder-Collection": "events"} if path in ("/v1/logs", "/v1/traces") else {}
    headers |= {"Authorization": f"Bearer {caller.token}"} if caller.token else {}
    with closing(http.client.HTTPConnection("127.0.0.1", site.http_port, WAIT_S_MAX)) as client:
        client.request(method, path, None if body is None else json.dumps(body).encode(), headers)
        answer = client.getresponse()
        is_endless = answer.getheader("Content-Type") == "text/event-stream"
        text = (answer.readline() if is_endless else answer.read()).decode()
    assert not caller.token or caller.token[-40:] not in text
    let_in = {"PUT": 409, "DELETE": 400}.get(method, 200)  # Already exists; no such query.
    let_in = 400 if "the file is empty" in text else let_in
    return {let_in: ALLOWED, 401: STRANGER, 403: FORBIDDEN}.get(answer.status, text)


def test_http_routes(site: Site, callers: list[Caller]) -> None:
    wrong = [one for one in PUBLIC if by_http(site, one, Caller("", "none", "")) != ALLOWED]
    for route, users in table.ROUTES.items():
        wrong += mistakes(route, users, callers, partial(by_http, site, route))
    assert not wrong, "\n".join(wrong)


def log_in(site: Site, user: str, token: str, sslmode: str = "disable") -> psycopg.Connection:
    return psycopg.connect(
        host="127.0.0.1", port=site.pg_port, user=user, password=token or "-", sslmode=sslmode
    )


def exchange(wire: socket.socket, sent: list[pg.PGMessage]) -> str:
    """Sends the messages, and reads until the server is ready again or disconnects."""
    wire.settimeout(WAIT_S_MAX)
    wire.sendall(b"".join(one.to_wire() for one in sent))
    state = ""
    with wire.makefile("rb") as stream, suppress(ConnectionResetError):
        while head := stream.read(5):
            payload = stream.read(int.from_bytes(head[1:]) - 4)
            if head[:1] == b"E":
                state = pg.ErrorResponse.decode(memoryview(payload)).fields["C"]
            elif head[:1] == b"Z":
                break
    let_in = {pg.CopyFail: "57014", pg.FunctionCall: "0A000"}.get(type(sent[-1]), "")
    return {let_in: ALLOWED, "42501": FORBIDDEN, "28000": STRANGER}.get(state, state)


def in_session(session: psycopg.Connection, sent: list[pg.PGMessage]) -> str:
    with socket.socket(fileno=os.dup(session.fileno())) as wire:
        return exchange(wire, sent)


def test_postgres_messages(site: Site, callers: list[Caller]) -> None:
    wrong = []
    for caller in (one for one in callers if one.state == "valid" and one.user != "node"):
        with closing(log_in(site, caller.user, caller.token)) as session:
            for name, (sent, users) in table.EXCHANGES.items():
                outcome = in_session(session, sent)
                wrong += mistakes(name, users, [caller], lambda _, outcome=outcome: outcome)
    assert not wrong, "\n".join(wrong)


@pytest.mark.usefixtures("callers")
def test_postgres_messages_before_a_login_and_after_its_token_is_revoked(site: Site) -> None:
    for message in MESSAGES.values():
        with socket.create_connection(("127.0.0.1", site.pg_port)) as wire:
            assert (
                exchange(wire, [pg.StartupMessage(params={"user": "admin"}), message]) == STRANGER
            )
    requests = [one for one in MESSAGES.values() if one.identifier in REQUESTS]
    with site.connect() as node:
        token = node.access.create_token("admin")
        sessions = [log_in(site, "admin", token.secret) for _ in requests]
        node.access.revoke_token(token.token_id)
    for message, session in zip(requests, sessions, strict=True):
        with closing(session):
            assert in_session(session, [message, pg.Sync()]) == STRANGER, message


def test_postgres_logins(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, request: pytest.FixtureRequest
) -> None:
    """Uses TLS, because logins with a JWT require it."""

    def ask(caller: Caller) -> str:
        user = "jwt" if "." in caller.token else caller.user
        try:
            with log_in(site, user, caller.token, "require") as session:
                assert session.execute(table.SELECT).fetchall() == [(1,)]
        except psycopg.errors.InsufficientPrivilege:
            return FORBIDDEN
        except psycopg.OperationalError as error:
            return STRANGER if "password authentication failed" in str(error) else str(error)
        return ALLOWED

    with one_process(tmp_path, tls=True) as site:
        monkeypatch.setenv("ALDER_TLS_CA", str(tmp_path / "certs/ca.pem"))
        _node, *callers = site.callers(USERS if request.config.getoption("--long") else ("admin",))
        callers.append(Caller("admin", "of another user", callers[-1].token))
        assert mistakes("login", table.QUERY, callers, ask) == []


def test_no_secret_is_shown_logged_stored_or_in_the_process_list(
    site: Site, callers: list[Caller]
) -> None:
    """This also holds if a token is passed in the wrong place."""
    token = next(one.token for one in callers if (one.user, one.state) == ("admin", "valid"))
    assert by_http(site, f"GET /v1/status?token={token}", Caller("", "none", "")) == STRANGER
    with pytest.raises(psycopg.OperationalError) as refused:
        log_in(site, token, "admin")
    shown = [refused.value]
    with site.connect(token) as admin:
        mistaken = [partial(admin.execute, sql) for sql in (token, f"FROM {token}")]
        mistaken += [
            partial(
                admin.create_collection,
                "fed",
                source_urls=[f"{scheme}://me:hunter2@127.0.0.1:{site.http_port}/a"],
            )
            for scheme in ("kafka", "https")
        ]
        for call in mistaken:
            with pytest.raises(alder.Error) as refused:
                call()
            shown.append(refused.value)
        shown += [admin.execute(f"SHOW QUERIES -- {token}").fetchall(), admin, admin.status()]
        shown += [admin.access.tokens(), admin.access.whoami()]
    texts = {repr(one)[:200]: f"{one} {one!r}".encode() for one in shown}
    texts |= {str(path): path.read_bytes() for path in site.traces()}
    secrets = [b"hunter2", *(one.token[-60:-20].encode() for one in callers if one.token)]
    assert [where for where, text in texts.items() if any(one in text for one in secrets)] == []
