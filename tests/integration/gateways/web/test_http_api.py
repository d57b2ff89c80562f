"""The HTTP API of a server without a login."""

import csv
import io
import json
import re
import shutil
import socket
import subprocess
from contextlib import ExitStack, closing, suppress
from http.client import IncompleteRead
from pathlib import Path

import pyarrow as pa
import pytest
from http_client import ENDLESS, OPENAPI, Http
from listening_server import listening
from waiting import WAIT_S_MAX, eventually

from alder.auth.settings import AuthSettings
from alder.errors import Reason
from alder_server.gateways import held_bodies
from alder_server.gateways.http import call, connections, query, resources
from alder_server.gateways.http.routes import API
from alder_server.serve.standalone import StandaloneSettings

MANUAL = (Path(__file__).parents[4] / "docs/connect/http.md").read_text()
LARGE = "SELECT range, repeat('x', 1000) FROM range(40000)"
"""A query whose result is larger than the socket buffers."""


@pytest.fixture(scope="module")
def http(tmp_path_factory):
    settings = StandaloneSettings(auth=AuthSettings(allowed_hosts="alder"))
    with listening(tmp_path_factory.mktemp("http"), postgres=False, settings=settings) as server:
        yield Http(server.http_port)


@pytest.fixture(autouse=True)
def _nothing_fails_inside(caplog):
    yield
    assert [one.message for one in caplog.get_records("call") if one.levelname == "ERROR"] == []


def created(http: Http, name: str) -> str:
    assert http("PUT", f"/v1/collections/{name}", {"shards": 1}).status == 201
    return f"/v1/collections/{name}/documents"


def running(http: Http) -> list[str]:
    return [one["query_id"] for one in http("GET", "/v1/queries")["queries"]]


def connected(http: Http) -> socket.socket:
    return socket.create_connection(("127.0.0.1", http.port), WAIT_S_MAX)


def test_the_openapi_file_and_the_manual_have_all_routes_members_and_reasons(http) -> None:
    paths = http("GET", "/v1/openapi.json")["paths"]
    declared = {
        (method.upper(), path): tuple(
            one["name"] for one in operation.get("parameters", ()) if one["in"] == "query"
        )
        for path, methods in paths.items()
        for method, operation in methods.items()
    }
    assert declared == {(one.method, one.path): one.parameters for one in API}
    assert [one.path for one in API if f"`{one.method} {one.path}`" not in MANUAL] == []

    def members(holder):
        return holder["content"]["application/json"]["schema"]["properties"]

    assert members(paths["/v1/query"]["post"]["requestBody"]).keys() == query.MEMBERS.keys()
    creation = paths["/v1/collections/{name}"]["put"]["requestBody"]
    assert members(creation).keys() == resources.COLLECTION_MEMBERS.keys()
    error = members(OPENAPI["components"]["responses"]["Error"])["error"]
    assert set(error["properties"]["reason"]["enum"]) == set(Reason)


def test_the_examples_of_the_manual_work_with_curl(http, tmp_path) -> None:
    if not shutil.which("curl"):
        pytest.skip("CURL TESTS SKIPPED: there is no curl")
    script = "".join(re.findall(r"```sh\n(.*?)```", MANUAL, re.S))
    prelude = (
        f"URL=http://127.0.0.1:{http.port}; curl() {{ command curl -f --noproxy '*' \"$@\"; }}"
    )
    ran = subprocess.run(["bash", "-ec", f"{prelude}\n{script}"], capture_output=True, cwd=tmp_path)
    assert ran.returncode == 0, ran.stderr
    assert ran.stdout.endswith(b"who,total\nann,21.5\nbob,8.0\n")


def test_values_keep_their_digits_and_strings(http) -> None:
    sql = """SELECT ? AS n, ? AS n, 1.50 AS d, 'nan'::DOUBLE AS f, TIMESTAMP '2026-01-02 03:04:05'
        AS t, '{"a": [1]}'::JSON AS j, ['x', NULL] AS l, 'ab'::BLOB AS b"""
    body = {"sql": sql, "parameters": [2**70 + 1, "é,\"'\n"]}
    assert http("POST", "/v1/query?format=jsonl", body).body.decode() == (
        '{"n":1180591620717411303425,"n_1":"é,\\"\'\\n","d":1.50,"f":"NaN",'
        '"t":"2026-01-02T03:04:05","j":{"a": [1]},"l":["x",null],"b":"YWI="}\n'
    )
    answer = http("POST", "/v1/query", body)
    assert [one["name"] for one in answer["columns"]] == list(answer["rows"][0])
    assert answer["columns"][4] == {"name": "t", "type": "TIMESTAMP"}
    assert http.rows("SELECT $a + 1", parameters={"a": 2}) == [(3,)]


@pytest.mark.parametrize(
    ("sql", "value"),
    [
        ("MAP {'\"': 'nan'::DOUBLE, 'b': 1}", {'"': "NaN", "b": 1}),
        ("[MAP {1: MAP {2: ['ab'::BLOB]}}, MAP {}, NULL]", [{"1": {"2": ["YWI="]}}, {}, None]),
        ("[union_value(a := 'inf'::DOUBLE)]", [{"a": "Infinity"}]),
        ("'infinity'::TIMESTAMPTZ", "infinity"),
        ("{'BIGNUM': 1, 'a BIT, b': 2}", {"BIGNUM": 1, "a BIT, b": 2}),
    ],
)
def test_special_values_are_formatted_consistently(http, sql, value) -> None:
    assert http.rows(f"SELECT {sql}") == [(value,)]


@pytest.mark.parametrize("count", [0, 3000])
def test_all_formats_have_the_same_rows(http, count) -> None:
    sql = f"SELECT range::VARCHAR AS n, repeat('\",' || chr(10), 300) AS s FROM range({count})"
    expected = [{"n": str(n), "s": '",\n' * 300} for n in range(count)]
    readers = {
        "application/json": lambda data: json.loads(data)["rows"],
        "application/x-ndjson": lambda data: list(map(json.loads, data.splitlines())),
        "text/csv": lambda data: list(csv.DictReader(io.StringIO(data.decode()))),
        "application/vnd.apache.arrow.stream": lambda data: (
            pa.ipc.open_stream(data).read_all().to_pylist()
        ),
    }
    for accept, read in readers.items():
        assert read(http("POST", "/v1/query", sql, accept=accept).body) == expected, accept
    cut = http("POST", "/v1/query", {"sql": sql, "rows_max": 1500})
    assert (cut["rows"], cut["info"]["rows"]) == (expected[:1500], count)


@pytest.mark.parametrize(
    ("suffix", "body", "status", "said"),
    [
        ("?format=csv", "SELEC 1", 400, "SYNTAX"),
        ("", "FROM nowhere", 404, "SHOW TABLES"),
        ("", "", 400, "has no statement"),
        ("", b"SELECT '\xff'", 400, "UTF-8"),
        ("", '{"sql": "\\ud800"}', 400, "not valid JSON"),
        ("", '{"sql":' + "[" * 5000, 400, "not valid JSON"),
        ("", '{"sql":"SELECT ?","parameters":' + "[" * 300 + "]" * 300 + "}", 400, "deep"),
        ("", {"query": "SELECT 1"}, 400, "the valid members are sql"),
        ("", {"sql": 1}, 400, "JSON string"),
        ("", {"sql": "SELECT ?", "parameters": [{}, 1]}, 400, "parameter"),
        ("", {"sql": "SELECT 1", "timeout_s": float("nan")}, 400, "timeout_s"),
        ("", {"sql": "SELECT 1", "min_positions": "x"}, 400, "position"),
        ("", f"SET timeout_s = 0.05; {ENDLESS}", 504, "DEADLINE"),
        (
            "?format=csv",
            "SET policy = 'COVERAGE >= 0.5'; SELECT 1",
            400,
            "mark a result as incomplete",
        ),
        ("", f"SELECT {2**128 - 1}::UHUGEINT", 400, "cast it to VARCHAR"),
        ("?format=xml", "SELECT 1", 400, "jsonl, csv"),
        ("", [b" " * (1 << 20)] * 3, 413, "2 MiB"),
        ("s", "SELECT 1", 404, "openapi.json"),
    ],
    ids=lambda value: str(value)[:20],
)
@pytest.mark.quick
def test_an_invalid_query_gets_an_explanation(http, suffix, body, status, said) -> None:
    answer = http("POST", f"/v1/query{suffix}", body)
    assert (answer.status, said in answer.body.decode()) == (status, True), answer.body


def test_a_client_that_disconnects_ends_its_query(http) -> None:
    with closing(http.connection()) as connection:
        connection.request("POST", "/v1/query", f"SET timeout_s = 3600; {ENDLESS}")
        eventually(lambda: running(http), "the query")
    eventually(lambda: not running(http), "its end")


def test_a_result_is_streamed_and_a_failed_one_does_not_look_complete(http) -> None:
    with closing(http.connection()) as connection:
        connection.request("POST", "/v1/query?format=csv", LARGE)
        response = connection.getresponse()
        assert response.read(5) == b"range"
        [query_id] = running(http)
        assert http("DELETE", f"/v1/queries/{query_id}").status == 200
        with pytest.raises((IncompleteRead, ConnectionError)):
            response.read()


def test_a_failed_result_does_not_look_complete_without_chunked_encoding(http) -> None:
    head = f"POST /v1/query HTTP/1.0\r\nhost: localhost\r\ncontent-length: {len(LARGE)}"
    eventually(lambda: not running(http), "the end of earlier queries")
    with connected(http) as client, client.makefile("rb") as answer:
        client.sendall(f"{head}\r\n\r\n{LARGE}".encode())
        assert b"200" in answer.readline()
        [query_id] = running(http)
        assert http("DELETE", f"/v1/queries/{query_id}").status == 200
        with pytest.raises(ConnectionResetError):
            answer.read()


def test_a_client_that_does_not_read_loses_its_result(http, monkeypatch) -> None:
    monkeypatch.setattr(connections, "SEND_S", 0.1)
    with closing(http.connection()) as connection:
        connection.request("POST", "/v1/query?format=arrow", LARGE)
        assert connection.getresponse().status == 200
        eventually(lambda: not running(http), "its end")


def test_an_upload_is_streamed_and_is_stored_once_when_repeated(http) -> None:
    path = created(http, "once")
    body = "".join(f'{{"n": {n}}}\n' for n in range(30_000))
    with closing(http.connection()) as connection:
        headers = {"content-length": str(len(body)), "idempotency-key": "k"}
        connection.request("POST", path, body[:30], headers)
        eventually(lambda: http.rows("SELECT count(*) FROM once") == [(3,)], "the first rows")
    for repeated in (3, 30_000):
        answer = http("POST", path, body, idempotency_key="k")
        assert (answer["documents"], answer["repeated"]) == (30_000, repeated)
        sql = "SELECT count(*), count(DISTINCT n) FROM once"
        assert http.rows(sql, min_positions=answer["positions"]) == [(30_000, 30_000)]
    for other in '{"n": -1}', '{"n": 0}', body.replace("20000", "-1"), "{}\n" + body:
        assert http("POST", path, other, idempotency_key="k").status == 409
    assert http("POST", path, '{"n": -1}', idempotency_key="other")["repeated"] == 0


def test_documents_keep_their_text_and_bad_ones_are_quarantined(http) -> None:
    path = created(http, "mixed") + "?partition=0"
    http("POST", path, '[{"n":\n 1.10}]', content_type="application/json")
    positions = http("POST", path, b'bad\xff\n{"n": 2}')["positions"]
    found = http.rows("SELECT _doc::VARCHAR FROM mixed ORDER BY n", min_positions=positions)
    assert found == [('{"n":\n 1.10}',), ('{"n": 2}',)]
    [record] = http("GET", "/v1/collections/mixed/quarantine")["records"]
    assert (record["position"], record["value"]) == ("log/0/1", "bad\\xff")
    [tried] = http("POST", "/v1/collections/mixed/quarantine/redrive")["records"]
    assert tried["reason"] == record["reason"]
    assert http("POST", path, "a,b", content_type="text/csv").status == 400
    assert http("POST", path, "{}", content_encoding="gzip").status == 400
    assert http("POST", path, "[{},", content_type="application/json").status == 400
    assert http("POST", path, "\n").status == 400
    assert http("POST", "/v1/collections/none/documents?create=false", "{}").status == 404
    assert http("PUT", "/v1/collections/mixed").status == 409


def test_large_bodies_and_lines_share_a_limit(http, monkeypatch) -> None:
    path, body = created(http, "roomy"), "{}".ljust(700)
    monkeypatch.setattr(held_bodies, "LARGE_BYTES", 500)
    monkeypatch.setattr(held_bodies, "HELD_BYTES_MAX", 1000)

    def status(text: str) -> int:
        return http("POST", path, text, content_type="application/json").status

    with closing(http.connection()) as upload:
        upload.request("POST", path, f"{{}}\n{body}", {"content-length": "9999"})
        eventually(lambda: http.rows("SELECT count(*) FROM roomy") == [(1,)], "the upload")
        assert (status(body[:500]), status(body)) == (200, 429)
    eventually(lambda: status(body) == 200, "room")


@pytest.mark.parametrize("kind", ["text/plain", "text/json", "application/cloudevents-batch+json"])
def test_an_array_may_have_any_json_media_type(http, kind) -> None:
    answer = http("POST", "/v1/collections/new/documents", "[{\n},\n{}]", content_type=kind)
    assert (answer["documents"], b"quarantined" in answer.body) == (2, False)


@pytest.mark.parametrize(
    ("path", "body"),
    [("/v1/query", "SELECT 1"), ("/new/_bulk", '{"index":{}}\n{}'), ("/v1/logs", {})],
)
def test_pages_of_other_sites_are_refused(http, path, body) -> None:
    def status(**headers):
        return http("POST", path, body, **headers).status

    for host in ("localhost:1", "[::1]:1", "192.0.2.1", "alder:8080"):
        assert status(host=host, origin=f"http://{host}") == 200
    for host in ("other.example", "localhost.example", "127.0.0.1.example:1", "a@localhost", ""):
        assert status(host=host) == 403
    for origin in ("http://other.example", "null", "http://127.0.0.1:1", ""):
        assert status(origin=origin) == 403


def test_only_the_files_of_the_page_are_served(http) -> None:
    page = http("GET", "/")
    assert "default-src 'none'" in page.headers["content-security-policy"]
    assert "unsafe" not in page.headers["content-security-policy"]
    assert http("GET", "/", if_none_match=page.headers["etag"]).status == 304
    assert http("GET", "/console/../app.py").status == 404
    assert http("GET", "/v1/query").headers["allow"] == "POST"


@pytest.mark.parametrize(
    ("sent", "status"),
    [
        (b"\x16\x03\x01\x02\x00", b"400"),
        (b"GET / HTTP/1.1\r\nx: " + b"x" * 1_000_000, b"400"),
        (b"POST /v1/query HTTP/1.1\r\nhost: localhost\r\ncontent-length: 99999999\r\n\r\n", b"413"),
        (b"POST /v1/query HTTP/1.1\r\nhost: localhost\r\ncontent-length: 9\r\n\r\nSEL", b"400"),
    ],
    ids=["tls", "endless head", "huge body", "half a body"],
)
def test_incomplete_requests_are_refused(http, monkeypatch, sent, status) -> None:
    monkeypatch.setattr(call, "BODY_S", 0.05)
    with connected(http) as client:
        with suppress(ConnectionError):
            client.sendall(sent)
        assert client.recv(12).split()[1] == status


def test_idle_connections_are_evicted_and_harm_no_other_client(http, monkeypatch) -> None:
    path = created(http, "patient")
    monkeypatch.setattr(connections, "IDLE_S", 3600)
    with ExitStack() as stack:
        upload = stack.enter_context(closing(http.connection()))
        upload.request("POST", path, "{}\n", {"content-length": "5"})
        eventually(lambda: http.rows("SELECT count(*) FROM patient") == [(1,)], "the upload")
        silent = []
        for _ in range(1000):
            silent.append(stack.enter_context(connected(http)))
            if len(silent) > connections.IDLE_MAX:
                with silent.pop(0) as oldest:
                    assert oldest.recv(1) == b""
        assert http.rows("SELECT 1") == [(1,)]
        monkeypatch.setattr(connections, "WORKING_MAX", 1)
        assert http("GET", "/v1/session").headers["retry-after"] == "1"
        upload.send(b"{}")
        assert json.load(upload.getresponse())["documents"] == 2
    monkeypatch.setattr(connections, "IDLE_S", 0.05)
    with connected(http) as client:
        assert client.recv(1) == b""


def test_a_silent_upload_makes_way_when_the_server_is_full(http, monkeypatch) -> None:
    path = created(http, "silent")
    with closing(http.connection()) as upload:
        upload.request("POST", path, "{}\n", {"content-length": "5"})
        eventually(lambda: http.rows("SELECT count(*) FROM silent") == [(1,)], "the upload")
        monkeypatch.setattr(connections, "WORKING_MAX", 1)
        monkeypatch.setattr("alder_server.gateways.silence.SILENT_S_MIN", 0)
        assert http.rows("SELECT 1") == [(1,)]
        with pytest.raises(ConnectionError):
            upload.getresponse()


def test_a_result_has_the_warnings_about_its_statement(http):
    http("POST", "/v1/query", {"sql": "CREATE TABLE noticed (a int)"})
    body = http("POST", "/v1/query", {"sql": "CREATE INDEX ON noticed (a)"}).body
    http("POST", "/v1/query", {"sql": "DROP TABLE noticed"})
    [warning] = json.loads(body)["info"]["warnings"]
    assert "has no effect" in warning


def test_a_request_names_its_time_zone(http):
    body = {"sql": "SELECT hour(to_timestamp(0)) h, to_timestamp(0) t", "time_zone": "Asia/Tokyo"}
    for form in "csv", "jsonl":
        text = http("POST", f"/v1/query?format={form}", body).body.decode()
        assert re.search(r"9,.*1970-01-01.00:00:00(Z|\+00)", text), text
