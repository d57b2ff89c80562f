"""Every route for every kind of caller; TLS and client certificates."""

import shutil
import socket
import ssl
import subprocess
import time
from contextlib import closing
from dataclasses import replace

import pytest
from http_client import Http
from joserfc import jwt
from joserfc.jwk import ECKey
from listening_server import listening
from waiting import eventually

from alder.auth.model import Right
from alder.auth.settings import AuthSettings, JwtSettings
from alder_server.commands.certs import write_certificates
from alder_server.gateways.http.routes import API
from alder_server.serve.standalone import StandaloneSettings

KEY = ECKey.generate_key()
RIGHTS = [right.value for right in Right]
ANYBODY = {*RIGHTS, "admin", "elsewhere"}
ROUTES = {
    # The request body, the roles that are allowed, and the status that they get.
    "POST /v1/query": ("SELECT count(*) FROM t", {"admin", "query"}, 200),
    # An invalid position, which is checked after the privileges, keeps the response finite.
    "POST /v1/subscribe": ("SUBSCRIBE (FROM t) FROM POSITION 'x'", {"admin", "query"}, 400),
    "PUT /v1/collections/{name}": (None, {"admin", "define"}, 409),
    "POST /v1/collections/{name}/documents": ("{}", {"admin", "append"}, 200),
    "POST /v1/collections/{name}/files": (None, {"admin", "append"}, 400),
    "POST /v1/collections/{name}/files/preview": (None, {"admin", "append"}, 400),
    "GET /v1/collections/{name}/quarantine": (None, {"admin"}, 200),
    "POST /v1/collections/{name}/quarantine/redrive": (None, {"admin"}, 200),
    "POST /v1/collections/{name}/quarantine/drop": (None, {"admin", "operate"}, 200),
    "GET /v1/session": (None, ANYBODY, 200),
    "GET /v1/catalog": (None, ANYBODY, 200),
    "GET /v1/functions": (None, ANYBODY, 200),
    "GET /v1/status": (None, ANYBODY, 200),
    "GET /v1/cluster": (None, {"admin", "operate"}, 200),
    "GET /v1/jobs": (None, {"admin", "operate"}, 200),
    "GET /v1/queries": (None, ANYBODY, 200),
    "DELETE /v1/queries/{query_id}": (None, ANYBODY, 400),
}


def signed(key: ECKey = KEY, **changes) -> str:
    claims = {"iss": "us", "aud": "alder", "sub": "jo", "roles": ["admin"]}
    return jwt.encode({"alg": "ES256"}, {**claims, "exp": int(time.time()) + 3600, **changes}, key)


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    root = tmp_path_factory.mktemp("login")
    (root / "key.pem").write_bytes(KEY.as_pem(private=False))
    auth = AuthSettings(jwt=JwtSettings(issuer="us", audience="alder", keys=f"{root}/key.pem"))
    with listening(root, auth=True, postgres=False, settings=StandaloneSettings(auth=auth)) as one:
        yield one


@pytest.fixture(scope="module")
def callers(server) -> dict[str, Http]:
    with server.connect() as connection:
        access = connection.access
        connection.create_collection("t", shards=1)
        connection.cluster.wait(connection.cluster.submit(connection.cluster.plan_split("t", 0)))
        for right in RIGHTS:
            access.grant(right, [right], on="*")
        access.grant("elsewhere", RIGHTS, on="other*")
        revoked = access.create_token("gone", roles=["admin"])
        access.revoke_token(revoked.token_id)
        tokens = {role: access.create_token(role, roles=[role]).secret for role in ANYBODY}
    tokens |= {
        "admin": signed(),
        "none": "",
        "wrong": "x'; DROP TABLE t; --\xff",
        "revoked": revoked.secret,
        "expired": signed(exp=1),
        "other audience": signed(aud="other"),
        "other signature": signed(ECKey.generate_key()),
    }
    return {name: Http(server.http_port, token) for name, token in tokens.items()}


@pytest.mark.parametrize("route", [f"{one.method} {one.path}" for one in API])
@pytest.mark.smoke
def test_each_caller_is_allowed_or_denied_as_declared(callers, route, caplog) -> None:
    body, allowed, status = ROUTES[route]
    for name, http in callers.items():
        answer = http(*route.format(name="t", query_id="none").split(), body)
        expected = status if name in allowed else 403 if name in ANYBODY else 401
        assert answer.status == expected, (name, answer.body)
        assert not http.token or http.token not in answer.body.decode() + caplog.text


def test_lists_have_only_what_the_caller_may_see(callers) -> None:
    for path in ("/v1/catalog", "/v1/status"):
        assert [one["name"] for one in callers["query"]("GET", path)["collections"]] == ["t"]
        assert callers["elsewhere"]("GET", path)["collections"] == []


def test_a_token_is_valid_only_in_its_header_and_for_its_request(server, callers) -> None:
    token, nobody = server.token, callers["none"]
    for answer, status in [
        (nobody("GET", f"/v1/session?token={token}"), 401),
        (nobody("GET", "/v1/session", cookie=f"token={token}"), 401),
        (nobody("GET", "/v1/session", authorization=f"Basic {token}"), 401),
        (callers["admin"]("GET", f"/v1/session?{token}"), 400),
    ]:
        assert answer.status == status
        assert b"header Authorization" in answer.body
        assert token.encode() not in answer.body
    with closing(nobody.connection()) as connection:
        for headers, status in [({"authorization": f"bearer {token}"}, 200), ({}, 401)]:
            connection.request("GET", "/v1/session", headers={"host": "a.example", **headers})
            response = connection.getresponse()
            assert response.status == status
            response.read()


def test_idempotency_keys_are_separate_for_each_user(callers) -> None:
    for name in ("admin", "append"):
        answer = callers[name]("POST", "/v1/collections/t/documents", "{}", idempotency_key="k")
        assert answer["repeated"] == 0


def test_an_unauthorized_append_is_refused_before_its_body_arrives(callers) -> None:
    reader = callers["query"]
    with closing(reader.connection()) as upload:
        headers = {"authorization": f"Bearer {reader.token}", "content-length": "999"}
        upload.request("POST", "/v1/collections/t/documents", "{", headers)
        assert upload.getresponse().status == 403


def test_revoking_ends_an_upload(server, callers) -> None:
    admin = callers["admin"]
    with server.connect() as connection, closing(admin.connection()) as upload:
        token = connection.access.create_token("brief", roles=["append"])
        headers = {"authorization": f"Bearer {token.secret}", "content-length": "999"}
        upload.request("POST", "/v1/collections/t/documents", '{"up": 1}\n', headers)
        eventually(lambda: admin.rows("FROM t WHERE _doc->>'up' = '1'"), "the first row")
        connection.access.revoke_token(token.token_id)
        revoked = replace(admin, token=token.secret)
        eventually(lambda: revoked("GET", "/v1/session").status == 401, "the refusal")
        upload.send(b'{"up": 2}\n')
        response = upload.getresponse()
        assert (response.status, b'"documents":"1"' in response.read()) == (401, True)


def test_tls_with_client_certificates_that_are_replaced(tmp_path) -> None:
    if not shutil.which("curl"):
        pytest.skip("CURL TESTS SKIPPED: there is no curl")
    new = tmp_path / "new"
    write_certificates(new)
    with listening(tmp_path, auth=True, mutual=True, postgres=False) as server:

        def client(trusted, own) -> Http:
            context = ssl.create_default_context(cafile=trusted / "ca.pem")
            if own:
                context.load_cert_chain(own / "admin.pem", own / "admin.key")
            return Http(server.http_port, tls=context)

        admin = client(server.certs, server.certs)
        with socket.create_connection(("127.0.0.1", server.http_port)) as half_open:
            half_open.sendall(b"\x16\x03\x01")
            assert admin("GET", "/v1/session")["user"] == "admin"
        assert admin("GET", "/v1/session", origin="https://other.example").status == 403
        assert "https://" in Http(server.http_port)("GET", "/")["error"]["message"]
        for own in (None, new):
            with pytest.raises((ssl.SSLError, ConnectionError)):
                client(server.certs, own)("GET", "/v1/session")

        shutil.copytree(new, server.certs, dirs_exist_ok=True)
        eventually(lambda: client(new, new).rows("SELECT 1"), "the new certificate", OSError)
        line = f"curl -sS https://127.0.0.1:{server.http_port}/v1/query?format=csv --noproxy *"
        line += " --cacert ca.pem --cert admin.pem --key admin.key -d"
        printed = subprocess.check_output([*line.split(), "FROM range(300000)"], cwd=new)
        assert printed.split()[1:] == [b"%d" % n for n in range(300_000)]
