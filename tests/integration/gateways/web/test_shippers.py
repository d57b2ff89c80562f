"""Real shippers, and plain requests in their protocols, against a server with authentication."""

import base64
import gzip
import json
import random
import re
import shutil
import socket
import subprocess
import zlib
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

import elasticsearch.helpers
import grpc
import opensearchpy.helpers
import pytest
import volume
import zstandard
from google.rpc.status_pb2 import Status
from http_client import Http
from listening_server import listening
from opentelemetry.exporter.otlp.proto.grpc import log_exporter as grpc_logs
from opentelemetry.exporter.otlp.proto.grpc import trace_exporter as grpc_spans
from opentelemetry.exporter.otlp.proto.http import log_exporter as http_logs
from opentelemetry.exporter.otlp.proto.http import trace_exporter as http_spans
from opentelemetry.logs import SeverityNumber
from opentelemetry.sdk.logs import LoggerProvider
from opentelemetry.sdk.logs.export import BatchLogRecordProcessor
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import BatchSpanProcessor
from proofs import check_equal, verified
from waiting import WAIT_S_MAX, eventually

from alder.auth.settings import AuthSettings
from alder.errors import AlderError, Reason
from alder_server.gateways.http import otlp
from alder_server.gateways.http.elasticsearch import lookups
from alder_server.gateways.http.elasticsearch.routes import HANDSHAKE, ROUTES
from alder_server.gateways.intake import collections
from alder_server.gateways.otlp.signals import LOGS
from alder_server.serve.standalone import StandaloneSettings

MANUAL = (Path(__file__).parents[4] / "docs/load/shippers.md").read_text()
CODE = grpc.StatusCode


@pytest.fixture(scope="module")
def audit(tmp_path_factory) -> Path:
    return tmp_path_factory.mktemp("shippers") / "audit"


@pytest.fixture(scope="module")
def server(audit):
    settings = StandaloneSettings(auth=AuthSettings(audit_file=str(audit)))
    with listening(audit.parent, auth=True, postgres=False, settings=settings) as one:
        yield one


@pytest.fixture(scope="module")
def user(server, admin):
    def made(name: str, rights: str, on: str = "*") -> Http:
        admin.access.grant(name, rights.split(), on=on)
        return Http(server.http_port, admin.access.create_token(name, roles=[name]).secret)

    return made


@pytest.fixture(scope="module")
def http(user) -> Http:
    return user("shipper", "append define")


@pytest.fixture(scope="module")
def rows(admin, http):
    def found(name: str, columns: str = "count(*)", rest: str = "") -> list[tuple]:
        assert http("POST", f"/{name}/_refresh").status == 200
        return admin.execute(f"SELECT {columns} FROM {name} {rest} ORDER BY ALL").fetchall()

    return found


def url(http: Http) -> str:
    return f"http://127.0.0.1:{http.port}"


def example(start: str) -> str:
    return start + MANUAL.split(f"\n{start}")[1].split("```")[0]


def lines(*values) -> str:
    return "".join((one if isinstance(one, str) else json.dumps(one)) + "\n" for one in values)


def statuses(answer) -> list[int]:
    assert answer.status == 200, answer.body
    found = [result["status"] for item in answer["items"] for result in item.values()]
    assert answer["errors"] == (max(found) >= 400)
    return found


def logs(*messages: str) -> bytes:
    records = [{"body": {"string_value": one}} for one in messages]
    return LOGS.request(
        resource_logs=[{"scope_logs": [{"log_records": records}]}]
    ).SerializeToString()


def exported(server, http: Http, name: str, data: bytes) -> tuple[int, grpc.StatusCode]:
    """The statuses of the same request over HTTP and over gRPC."""
    answer = http("POST", "/v1/logs", data, content_type=otlp.PROTOBUF, alder_collection=name)
    assert answer.status == 200 or Status.FromString(answer.body).message
    headers = ("authorization", f"Bearer {http.token}"), ("alder-collection", name)
    with grpc.insecure_channel(server.target, compression=grpc.Compression.Gzip) as channel:
        call = channel.unary_unary(LOGS.grpc_path).future(data, WAIT_S_MAX, headers)
        return answer.status, call.code()


def fail_appends(monkeypatch, *reasons: Reason | None) -> None:
    """Makes the next appends fail with these reasons; None lets one pass."""
    left, append = iter(reasons), collections.append

    async def failing(*arguments):
        if reason := next(left, None):
            raise AlderError(reason, "injected")
        return await append(*arguments)

    monkeypatch.setattr(collections, "append", failing)


@pytest.mark.smoke
def test_the_example_of_the_manual_and_single_documents(http, user, rows) -> None:
    names = {"URL": url(http), "TOKEN": user("reader", "append define query").token}
    exec(example("from elasticsearch"), names)
    assert rows("shop_items", "*") == [("tea", 3)]
    with names["client"] as client:
        assert not client.indices.exists(index="single")
        client.indices.create(index="single", mappings={"properties": {}})
        assert client.indices.exists(index="single")
        generated = client.index(index="single", document={})["_id"]
        client.update(index="single", id=generated, doc={"n": 1})
        for result in ("created", "noop"):
            assert client.create(index="single", id="a/é", document={"n": 2})["result"] == result
        with pytest.raises(elasticsearch.ConflictError, match="already exists"):
            client.create(index="single", id="a/é", document={"n": 3})
        with pytest.raises(elasticsearch.NotFoundError, match="doc_as_upsert"):
            client.update(index="single", id="absent", doc={"n": 3})
        client.index(index="single", id="gone", document={"n": 4})
        client.delete(index="single", id="gone")
        assert rows("single", "n, _id") == [(1, generated), (2, "a/é")]
        assert client.license.get()["license"]["status"] == "active"
        with pytest.warns(elasticsearch.ElasticsearchWarning, match="no effect"):
            client.ilm.put_lifecycle(name="old", policy={})
        with pytest.raises(elasticsearch.BadRequestError, match="send SQL"):
            client.search(index="single")


@pytest.mark.parametrize("library", [elasticsearch, opensearchpy], ids=lambda one: one.__name__)
def test_bulk_helpers_leave_the_documents_of_a_model(
    server, admin, http, library, monkeypatch
) -> None:
    name, login = library.__name__, ("anyone", http.token)
    chance, model, actions, ignored = random.Random(name), {}, [], []
    for n in range(volume.cases(4_800)):
        key, new = f"é{chance.randrange(n // 4 + 1)}", {chance.choice("abc"): n}
        old = model.get(key)
        kind, body, model[key] = chance.choice(
            [
                ("index", {"_source": new | {"x": None}}, new | {"x": None}),
                ("create", {"_source": new}, old or new),
                ("delete", {}, None),
                ("update", {"doc": new}, old and old | new),
                ("update", {"doc": new, "doc_as_upsert": True}, (old or {}) | new),
                ("update", {"doc": new, "upsert": {"u": n}}, old | new if old else {"u": n}),
            ]
        )
        actions.append({"_op_type": kind, "_index": name, "_id": key, **body})
        if model[key] == old and kind != "delete":
            ignored.append((key, 409 if kind == "create" else 404))
    if library is elasticsearch:
        client = library.Elasticsearch(url(http), basic_auth=login)
    else:
        client = library.OpenSearch(url(http), http_auth=login)
    with closing(client):
        assert client.ping()
        assert client.info()["version"]["number"]
        _, failed = library.helpers.bulk(client, actions, refresh="wait_for", raise_on_error=False)
    assert [(one["_id"], one["status"]) for item in failed for one in item.values()] == ignored
    found = admin.execute(f"SELECT _id, _doc::VARCHAR FROM {name}").fetchall()
    expected = {key: {"_id": key, **one} for key, one in model.items() if one}
    assert {key: json.loads(text) for key, text in found} == expected
    monkeypatch.setenv("ALDER_TOKEN", server.token)
    check_equal(verified(server.target, name), len(expected), 0)


@pytest.mark.parametrize(
    ("name", "options"), [("system", ""), ("many", 'bulkmode="on" searchIndex="many"')]
)
def test_rsyslog(http, rows, tmp_path_factory, name, options) -> None:
    if not (program := shutil.which("rsyslogd") or shutil.which("/usr/sbin/rsyslogd")):
        pytest.skip("RSYSLOG TESTS SKIPPED: install rsyslog-elasticsearch")
    root = tmp_path_factory.mktemp("rs")
    output = example("module(").replace("8080", str(http.port))
    (root / "conf").write_text(
        f'module(load="imuxsock" SysSock.Use="off")\ninput(type="imuxsock" Socket="{root}/in")\n'
        + output.replace('"TOKEN"', f'"{http.token}" {options}')
    )
    texts = [f'disk "{n:02}" is é' for n in range(20)]
    with subprocess.Popen([program, "-n", "-f", root / "conf", "-i", root / "pid"]) as process:
        try:
            eventually((root / "in").exists, "the socket")
            with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sender:
                for text in texts:
                    sender.sendto(f"<11>app: {text}".encode(), f"{root}/in")

            def arrived() -> bool:
                found = rows(name, "trim(message)", "WHERE facility = 'user'")
                return found == [(one,) for one in texts]

            eventually(arrived, "the messages", (AssertionError, AlderError))
        finally:
            process.kill()


def test_each_item_has_its_own_result(http, rows, admin) -> None:
    index = {"index": {}}
    body = lines(
        *(index, {"@timestamp": "2020-01-02T00:00:00Z"}),
        *(index, "{broken", index, "[]", index, "", index, '{"a":' * 101 + "1" + "}" * 101),
        *({"index": {"_id": ""}}, {}, {"index": {"pipeline": "p"}}, {}, {"delete": {}}),
        *({"index": {"_index": "a b"}}, {}, {"delete": {"_index": "absent", "_id": "1"}}),
        *({"create": {}}, {"@timestamp": "2021-01-02T00:00:00Z"}),
    )
    assert statuses(http("POST", "/app-1.0/_bulk", body)) == [201, *[400] * 8, 404, 201]
    for path, end in (
        ("", "oops\n{}"),
        ("", '{"index":{}}\n'),
        ("?pipeline=p", ""),
        ("?refresh=x", ""),
    ):
        assert http("POST", f"/app-1.0/_bulk{path}", body + end).status == 400
    assert "has no key" in http("PUT", "/app-1.0/_doc/1", {})["error"]["reason"]
    assert rows("app_1_0", "year(_time)") == [(2020,), (2021,)]
    assert admin.status().quarantined("app_1_0") == 0


def test_ids_are_the_keys_of_an_existing_collection(http, rows, admin) -> None:
    admin.create_collection("own", key_path="id", log_partitions=3)
    body = lines(
        *({"index": {"_id": 1}}, {"n": 1}, {"index": {"_id": "1"}}, {"id": 1, "n": 2}),
        *({"index": {}}, {"id": 2}, {"delete": {"_id": "2"}}),
        *(
            {"index": {"_id": "3"}},
            {"id": 4},
            {"index": {}},
            {},
            {"update": {"_id": 1}},
            {"doc": {}},
        ),
    )
    assert statuses(http("POST", "/own/_bulk", body)) == [201, 201, 201, 200, 400, 400, 400]
    assert rows("own", "id, n") == [(1, 2)]


def test_a_create_that_stores_nothing_says_so(http, user, admin, rows, monkeypatch) -> None:
    reader = user("comparer", "append query")
    admin.execute("CREATE COLLECTION once WITH (key = 'id', merge = true, shards = 2)")
    first = {"create": {"_id": 1}}, '{ "n": 1.50 }', {"create": {}}, {"id": "2", "n": 2}
    other = {"create": {}}, {"id": 1}, {"create": {"_id": 2}}, {}, {"create": {"_id": 3}}, {}
    monkeypatch.setattr(collections, "MESSAGE_BYTES", 100)
    assert statuses(reader("POST", "/once/_bulk", lines(*first, *first))) == [201, 201, 200, 200]
    body = lines(*first, *other)
    assert statuses(reader("POST", "/once/_bulk", body)) == [200, 200, 409, 409, 201]
    # Without the privilege to query, a caller learns nothing about the content.
    assert statuses(http("POST", "/once/_bulk", body)) == [409] * 5
    assert rows("once", "_id, n") == [("1", 1.5), ("2", 2), ("3", None)]


def test_many_long_ids_are_all_looked_up(http) -> None:
    body = "".join(lines({"update": {"_id": f"{n:'>500}"}}, {"doc": {}}) for n in range(2_500))
    assert statuses(http("POST", "/long/_bulk", body)) == [404] * 2_500


def test_results_follow_deletion_flags_and_hidden_documents(http, admin, rows) -> None:
    options = "key = 'id', merge = true, deleted = 'gone', version = 'v', time = 'at'"
    admin.execute(f"CREATE COLLECTION hidden WITH ({options}, retain = '1 day')")

    def send(*actions):
        body = "".join(lines({kind: {"_id": key}}, document) for kind, key, document in actions)
        answer = http("POST", "/hidden/_bulk", body)
        return statuses(answer), "warning" in answer.headers

    deletion = "update", 1, {"doc": {"v": 5, "gone": True}}
    assert send(("create", 1, {"v": 1}), deletion, ("create", 1, {"v": 5})) == (
        [201, 200, 201],
        False,
    )
    assert send(deletion, ("index", 2, {"v": 1, "at": "2020-01-01"})) == ([200, 409], False)
    assert send(("create", 1, {"v": 2})) == send(("create", 2, {"v": 2})) == ([409], False)
    assert rows("hidden") == [(0,)]


def test_one_of_several_concurrent_creates_succeeds(http, rows) -> None:
    assert http("PUT", "/winner").status == 200
    with ThreadPoolExecutor(8) as pool:
        got = list(pool.map(lambda n: http("PUT", "/winner/_create/a", {"n": n}).status, range(8)))
    assert sorted(got) == [201, *[409] * 7]
    assert rows("winner", "n") == [(got.index(201),)]


def test_a_create_that_cannot_be_checked_warns(http, admin, monkeypatch) -> None:
    assert "warning" not in http("PUT", "/behind/_create/a", {}).headers
    admin.change_sources("behind", ["log"], paused=True)
    monkeypatch.setattr(lookups, "LOOKUP_TIMEOUT_S", 0.5)
    eventually(lambda: "warning" in http("PUT", "/behind/_create/a", {}).headers, "a warning")
    assert "warning" not in http("POST", "/behind/_doc?op_type=create", {}).headers


def test_only_stored_items_are_acknowledged(http, rows, monkeypatch) -> None:
    body = lines({"index": {}}, {}) * 3
    monkeypatch.setattr(collections, "MESSAGE_BYTES", 1)
    fail_appends(monkeypatch, Reason.IDENTITY_CHANGED, None, Reason.OVERLOADED)
    assert http("POST", "/halfway/_bulk", body).status == 503
    assert statuses(http("POST", "/halfway/_bulk", body)) == [201, 429, 429]
    assert rows("halfway") == [(1,)]


def test_a_refresh_that_cannot_end_warns(http, admin, rows, monkeypatch) -> None:
    assert "warning" not in http("POST", "/paused/_doc?refresh", {}).headers
    admin.change_sources("paused", ["log"], paused=True)
    monkeypatch.setattr(collections, "TIMEOUT_S", 1.0)
    eventually(lambda: "warning" in http("POST", "/paused/_doc?refresh", {}).headers, "a warning")


def test_concurrent_first_uses_all_succeed(http, rows) -> None:
    paths = ["/race/_doc", "/v1/collections/race/documents"] * 4
    with ThreadPoolExecutor(8) as pool:
        assert list(pool.map(lambda path: http("POST", path, {}).status, paths)) == [201, 200] * 4
    assert rows("race") == [(8,)]


@pytest.mark.parametrize("transport", ["http", "grpc"])
def test_the_opentelemetry_sdk_exports_and_retries(
    server, http, admin, rows, transport, monkeypatch
) -> None:
    address, for_logs, for_spans = {
        "http": (url(http), http_logs, http_spans),
        "grpc": (f"http://{server.target}", grpc_logs, grpc_spans),
    }[transport]
    monkeypatch.setenv("OTEL_EXPORTER_OTLP_ENDPOINT", address)
    monkeypatch.setenv("OTEL_EXPORTER_OTLP_HEADERS", f"authorization=Bearer%20{http.token}")
    monkeypatch.setenv("OTEL_SERVICE_NAME", transport)
    fail_appends(monkeypatch, Reason.NOT_OWNER)
    tracers, loggers = TracerProvider(), LoggerProvider()
    tracers.add_span_processor(BatchSpanProcessor(for_spans.OTLPSpanExporter()))
    loggers.add_log_record_processor(BatchLogRecordProcessor(for_logs.OTLPLogExporter()))
    with tracers.get_tracer("shop").start_as_current_span("pay") as span:
        span.set_attribute("http.response.status_code", 502)
        span.add_event("retry", {"try.n": 2})
        loggers.get_logger("shop").emit(body="no é", severity_number=SeverityNumber.ERROR)
    tracers.shutdown()
    loggers.shutdown()
    own = f"WHERE resource.service.name = '{transport}'"
    assert rows("otel_logs", "trace_id", own) == [(f"{span.context.trace_id:032x}",)]
    columns = "epoch_us(_time), duration_ns, kind, scope.name, events[1].attributes.try.n"
    expected = span.start_time // 1_000, span.end_time - span.start_time, "internal", "shop", 2
    assert rows("otel_traces", columns, own) == [expected]
    assert (transport, "no é", "pay", 502) in admin.execute(example("SELECT l.")).fetchall()


def test_otlp_json_and_partial_success(http, rows) -> None:
    wide = {"attributes": [{"key": f"k{n}"} for n in range(4_001)]}
    good = {"spanId": "00FF" * 4, "timeUnixNano": "1700000000000000001", "future": 1}
    body = {"resourceLogs": [{"scopeLogs": [{"logRecords": [wide, good]}]}]}
    answer = http("POST", "/v1/logs", body, alder_collection="from_json")
    assert answer["partialSuccess"]["rejectedLogRecords"] == "1"
    assert rows("from_json", "span_id, time_ns") == [("00ff" * 4, 1700000000000000001)]
    assert "resourceSpans" in http("POST", "/v1/traces", body)["message"]
    assert http("POST", "/v1/traces", {}).body == b"{}\n"


def test_otlp_statuses_for_bad_input(server, http) -> None:
    assert exported(server, http, "bad", b"") == (200, CODE.OK)
    assert exported(server, http, "bad", logs("a")[:-1]) == (400, CODE.INVALID_ARGUMENT)
    assert exported(server, http, "bad", b"\n\0" * 200_001) == (413, CODE.INVALID_ARGUMENT)
    assert exported(server, http, "bad", bytes(21 << 20)) == (413, CODE.INVALID_ARGUMENT)
    assert http("HEAD", "/bad").status == 404


def test_privileges_and_the_audit_log(server, user, admin, rows, audit) -> None:
    narrow, names = user("narrow", "append", "mine*"), ("mine", "mine_new", "theirs", "theirs_new")
    for name in names[::2]:
        admin.create_collection(name)
    body = "".join(lines({"index": {"_index": name}}, {}) for name in names)
    assert statuses(narrow("POST", "/_bulk", body)) == [201, 404, 403, 403]
    posted = [narrow("POST", f"/v1/collections/{name}/documents", {}).status for name in names]
    assert posted == [narrow("HEAD", f"/{name}").status for name in names] == [200, 404, 403, 403]
    assert [exported(server, narrow, name, logs("a")) for name in names] == [
        (200, CODE.OK),
        (404, CODE.NOT_FOUND),
        *[(403, CODE.PERMISSION_DENIED)] * 2,
    ]
    assert narrow("PUT", "/mine_new").status == narrow("POST", "/theirs/_refresh").status == 403
    assert (rows("mine"), rows("theirs")) == ([(4,)], [(0,)])
    for entry in ('Log.Append","about":"mine"', 'Log.Producer","about":"theirs","refusal":"FORB'):
        eventually(lambda entry=entry: re.search(f"narrow.*{entry}", audit.read_text()), entry)


def test_the_append_quota_applies(server, user, admin) -> None:
    slow = user("slow", "append define")
    admin.access.set_quotas("slow", append_bytes_per_s=1_024)
    assert slow("POST", "/slow/_doc", {"a": "x" * 1_000_000}).status == 201
    answer = slow("POST", "/slow/_bulk", lines({"index": {}}, {}))
    assert (answer.status, "retry-after" in answer.headers) == (429, True)
    assert exported(server, slow, "slow", logs("a")) == (429, CODE.UNAVAILABLE)


def test_every_route_refuses_unknown_callers_and_other_sites(server, http) -> None:
    nobody = Http(http.port)
    basic = "Basic " + base64.b64encode(f"x:{http.token}".encode()).decode()
    for one in (HANDSHAKE, *ROUTES, *otlp.ROUTES):
        request = one.method, re.sub("{.*?}", "x", one.path)
        answer = nobody(*request, authorization="Bearer x", user_agent="Mozilla/5.0")
        assert (answer.status, answer.headers["www-authenticate"]) == (401, "Bearer")
        assert nobody(*request, authorization=basic, origin="http://a.example").status == 403
    assert exported(server, nobody, "x", b"") == (401, CODE.UNAUTHENTICATED)
    form = {"authorization": basic, "content_type": "application/x-www-form-urlencoded"}
    for origin, status in (("http://a.example", 403), ("null", 403), (url(http), 200)):
        assert (
            nobody("POST", "/v1/collections/form/documents", "a=1", origin=origin, **form).status
            == status
        )
    assert b"<html" in nobody("GET", "/", accept="text/html", authorization=basic).body


@pytest.mark.parametrize(
    ("encoding", "compress"),
    [("gzip", gzip.compress), ("deflate", zlib.compress), ("zstd", zstandard.compress)],
)
def test_compressed_bodies(http, rows, encoding, compress) -> None:
    bomb = compress(bytes(1 << 20)) * 2_000
    for path, kind, data in (
        (f"/v1/collections/{encoding}/documents", "text/plain", b"{}\n"),
        (f"/{encoding}/_bulk", "application/json", b'{"index":{}}\n{}\n'),
        ("/v1/logs", otlp.PROTOBUF, logs("a")),
    ):
        two, headers = compress(data) * 2, {"content_encoding": encoding}
        if path == "/v1/logs":
            headers["alder_collection"] = encoding
        for body, status in ((two, 200), (two[:-2], 400), (data, 400), (bomb, 413)):
            assert http("POST", path, body, content_type=kind, **headers).status == status
    assert rows(encoding) == [(6,)]


def test_the_response_counts_what_goes_to_quarantine(http, admin, rows) -> None:
    admin.create_collection("counted", key_path="a.id")
    values = ["1", "NaN", "1e999", "9" * 5_000, '"\\ud800"', "[1,]", '1,"v":2', "nan"]
    values += ["[" * depth + "]" * depth for depth in (99, 100, 5_000)]
    values += [json.dumps([dict.fromkeys(map(str, range(n)))]) for n in (3_997, 3_998)]
    texts = [f'{{"a":{{"id":{n}}},"v":{one}}}' for n, one in enumerate(values)]
    answer = http("POST", "/v1/collections/counted/documents", lines(*texts, "{}", "7", "text"))
    stored = {offset + 1 for (offset,) in rows("counted", "_offset")}
    reported = {int(re.search(r"\d+", one)[0]) for one in answer["reasons"]}
    assert reported == set(range(1, answer["documents"] + 1)) - stored
    assert answer["quarantined"] == len(reported) == 9
