"""What the HTTP port accepts takes effect, and what can't take effect is refused with a remedy."""

import json
import tomllib

import grpc
import pytest
from http_client import Http
from listening_server import listening
from waiting import WAIT_S_MAX

from alder.config import settings_from
from alder_server.gateways.http import otlp
from alder_server.gateways.intake import collections
from alder_server.gateways.otlp.signals import LOGS
from alder_server.serve.standalone import StandaloneSettings

RULES = '[aggregator.index_rules."joint*"]\ncollection = "joint"'


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    settings = settings_from(StandaloneSettings, tomllib.loads(RULES), "file")
    root = tmp_path_factory.mktemp("honoured")
    with listening(root, auth=True, postgres=False, settings=settings) as one:
        yield one


@pytest.fixture(scope="module")
def http(server) -> Http:
    return Http(server.http_port, server.token)


@pytest.fixture(scope="module")
def rows(admin):
    def read(name, columns="count(*)"):
        sql = f"SELECT {columns} FROM {name} ORDER BY ALL"
        return admin.execute(sql, min_positions=admin.log_end(name)).fetchall()

    return read


def bulk(http, index, *actions, **headers):
    """Sends actions of the form (kind, id, document), and returns their statuses."""
    lines = [one for kind, key, body in actions for one in ({kind: {"_id": key}}, body)]
    body = "".join(json.dumps(one) + "\n" for one in lines if one is not None)
    answer = http("POST", f"/{index}/_bulk", body, **headers)
    assert (answer.status, answer.headers["warning"]) == (200, None), answer.body
    return [result["status"] for item in answer["items"] for result in item.values()]


@pytest.mark.parametrize(
    ("path", "body", "remedy"),
    [
        ("/no", {"mappings": {"_source": {"excludes": ["password"]}}}, "--transform"),
        ("/no", {"mappings": {"_source": {"enabled": False}}}, "--transform"),
        ("/no", {"mappings": {"properties": {"a": {"dynamic": "strict"}}}}, "every field"),
        ("/no", {"settings": {"index": {"default_pipeline": "redact"}}}, "--transform"),
        ("/no", {"settings": {"index.blocks.write": True}}, "blocks.write"),
        ("/no", {"aliases": {"current": {"is_write_index": True}}}, "index_rules"),
        ("/no", {"future": 1}, "leave it out"),
        ("/no", {"settings": []}, "JSON object"),
        ("/%3Cno-%7Bnow%2Fd%7D%3E", {"aliases": {"no": {"filter": {}}}}, "filter"),
        ("/_template/t", {"settings": {"final_pipeline": "p"}}, "--transform"),
        ("/_index_template/t", {"template": {"aliases": {"a": {}}}}, "index_rules"),
        ("/_component_template/t", {"template": {"lifecycle": {"data_retention": "1d"}}}, "retain"),
        (
            "/_ilm/policy/p",
            {"policy": {"phases": {"delete": {"actions": {"delete": {}}}}}},
            "retain",
        ),
        ("/_data_stream/no/_lifecycle", {"data_retention": "1d"}, "retain"),
        ("/_ingest/pipeline/p", {}, "--transform"),
        ("/_aliases", {}, "index_rules"),
        ("/no/_doc/1?require_alias=true", {}, "no aliases"),
        ("/no/_bulk?op_type=create", '{"index":{}}\n{}\n', "unknown URL parameter"),
    ],
)
def test_a_definition_that_would_change_documents_is_refused(http, path, body, remedy):
    answer = http("PUT", path, body)
    assert (answer.status, remedy in answer["error"]["reason"]) == (400, True), answer.body
    assert http("HEAD", "/no").status == 404


def test_the_usual_definitions_of_shippers_are_accepted(http):
    settings = {"mapping": {"total_fields": {"limit": 9}}, "lifecycle": {"name": "p"}}
    mappings = {"_source": {"enabled": True}, "properties": {"dynamic": {"type": "keyword"}}}
    index = {"settings": {"index": settings, "number_of_shards": 1}, "mappings": mappings}
    for path, body in {
        "/usual": index | {"aliases": {}},
        "/joint-1": {"aliases": {"joint": {"is_write_index": True}}},
        "/_template/t": index | {"index_patterns": ["a*"], "order": 1},
        "/_index_template/t?create=true": {"template": index, "data_stream": {}, "priority": 1},
        "/_ilm/policy/p": {"policy": {"phases": {"hot": {"actions": {"rollover": {}}}}}},
        "/_data_stream/s": None,
    }.items():
        assert http("PUT", path, body).status == 200, path


@pytest.mark.parametrize(
    ("path", "headers", "word"),
    [
        ("/v1/query", {"alder_time_zone": "Asia/Tokyo"}, "alder-time-zone"),
        ("/v1/collections/no/documents", {"alder_timezone": "UTC"}, "alder-time-zone"),
        ("/no/_doc", {"alder_collection": "other"}, "alder-collection"),
        ("/v1/collections/no/documents", {"if_none_match": "*"}, "if-none-match"),
        ("/v1/collections/no/files", {"content_range": "bytes 0-1/9"}, "content-range"),
        ("/no/_doc", {"content_type": "text/plain; charset=Shift_JIS"}, "UTF-8"),
        ("/v1/collections/no/documents?partition=0&partition=1", {}, "only one"),
        ("/v1/collections/no/quarantine/redrive", {}, "no body"),
        ("/v1/collections/no/quarantine/drop", {}, "no body"),
    ],
)
def test_headers_and_parameters_that_would_be_ignored_are_refused(http, path, headers, word):
    answer = http("POST", path, '{"only": 1}', **headers)
    assert (answer.status, word.encode() in answer.body) == (400, True), answer.body
    assert http("HEAD", "/no").status == 404


@pytest.mark.parametrize("key", [7, "7"])
def test_an_update_keeps_the_type_of_its_key(http, admin, rows, key):
    name = f"own_key_{type(key).__name__}"
    admin.execute(f"CREATE COLLECTION {name} WITH (key = 'id', merge = true)")
    update = f"/{name}/_update/7?refresh=wait_for"
    assert http("POST", update, {"doc": {"v": 0}}).status == 404
    admin.execute(f"INSERT INTO {name} (id, v) VALUES ({key!r}, 1)")
    assert http("POST", update, {"doc": {"v": 2}}).status == 200
    assert rows(name, "id, v") == [(key, 2)]


def test_two_indexes_share_a_collection_only_by_a_rule(http, rows):
    names = ["shop-eu", "shop.eu", "shop_eu", "shop-eu", "joint.a", "joint-a"]
    actions = [{"index": {"_index": name, "_id": number}} for number, name in enumerate(names)]
    answer = http("POST", "/_bulk", "".join(json.dumps(one) + "\n{}\n" for one in actions))
    assert [one["index"]["status"] for one in answer["items"]] == [201, 400, 400, 201, 201, 201]
    assert "index_rules" in http("DELETE", "/shop.eu/_doc/0")["error"]["reason"]
    assert rows("shop_eu") == rows("joint") == [(2,)]


def test_an_existing_collection_belongs_to_the_first_index_that_writes_keys(server, http, rows):
    with server.connect() as connection:
        connection.create_collection("made_before", key_path="_id")
    for name, status in ("made-before", 201), ("made.before", 400), ("made-before", 201):
        action = json.dumps({"index": {"_index": name, "_id": "1"}})
        answer = http("POST", "/_bulk", f"{action}\n{{}}\n")
        assert answer["items"][0]["index"]["status"] == status
    assert rows("made_before") == [(1,)]


def test_a_refresh_reports_the_items_that_a_transformation_fails_on(admin, http, rows):
    transform = "SELECT (_doc ->> ''n'')::INT AS n FROM _input"
    admin.execute(f"CREATE TABLE some_n WITH (transform = '{transform}')")
    body = "".join(f'{{"index": {{}}}}\n{{"n": "{n}"}}\n' for n in ("1", "word", "3"))
    for _ in range(3):  # Each request may go to another partition.
        answer = http("POST", "/some_n/_bulk?refresh=true", body)
        assert [one["index"]["status"] for one in answer["items"]] == [201, 400, 201]
    assert rows("some_n") == [(6,)]


def test_a_file_is_not_skipped_after_some_of_its_rows_were_erased(admin, http):
    path, body = "/v1/collections/erased/files?filename=a.csv", "id,v\n1,a\n2,b\n"
    assert http("POST", path, body).status == 200
    admin.execute("ERASE FROM erased WHERE id = 1").fetchall()
    assert http("POST", path, body).status == 409


def test_shippers_cannot_ask_for_another_time_than_the_collection_has(http, rows):
    assert bulk(http, "timed", ("index", None, {}), alder_time_zone="Asia/Tokyo") == [201]
    assert bulk(http, "timed", ("index", None, {}), alder_time_zone="Europe/Berlin") == [400]
    body = {"resourceLogs": [{"scopeLogs": [{"logRecords": [{}]}]}]}
    answer = http("POST", "/v1/logs?time_path=other", body, alder_collection="timed")
    assert (answer.status, "alder rebuild" in answer["message"]) == (400, True)
    assert rows("timed") == [(1,)]


@pytest.mark.parametrize("more", ["", ", merge = true", ", shard_by = 'acct', shards = 2"])
@pytest.mark.parametrize("form", [int, "2026-01-{:02}T00:00:00Z".format], ids=["int", "time"])
def test_a_lower_version_is_a_conflict(http, admin, rows, more, form):
    options = f"key = 'id', version = 'v', deleted = 'gone'{more}"
    admin.execute(f"CREATE OR REPLACE TABLE versioned WITH ({options})")

    def send(*changes):
        documents = [(key, {"acct": "a", "v": form(abs(v)), "gone": v < 0}) for key, v in changes]
        return bulk(http, "versioned", *(("index", *one) for one in documents))

    assert send((1, 5), (1, 4), (2, 3)) == [201, 409, 201]
    assert send((1, 4), (1, 5), (1, 6), (2, -2)) == [409, 201, 201, 409]
    assert send((2, -7)) == [201]
    assert send((2, 6), (3, 1)) == [409, 201]
    assert rows("versioned", "id") == [(1,), (3,)]


def test_a_patch_that_goes_to_quarantine_fails(http, rows):
    def wide(prefix):
        return {f"{prefix}{number}": 1 for number in range(2_500)}

    assert bulk(http, "patched", ("index", 1, wide("a"))) == [201]
    patches = {"doc": wide("b")}, {"doc": wide("c"), "doc_as_upsert": True}, {"doc": {"n": 1}}
    assert bulk(http, "patched", *(("update", 1, one) for one in patches)) == [400, 400, 200]
    assert bulk(http, "patched", ("update", 1, patches[1])) == [400]
    assert bulk(http, "fresh", ("update", 1, patches[1])) == [200]
    assert rows("patched", "_doc ->> 'n', _doc ->> 'b0'") == [("1", None)]


@pytest.mark.parametrize("key", [None, "a"])
def test_a_bulk_request_is_stored_once_for_its_idempotency_key(http, rows, monkeypatch, key):
    name, actions = f"once_{key}".lower(), [("index", key, {"n": 1}), ("index", None, {"n": 2})]
    for message_bytes in (collections.MESSAGE_BYTES, 1):
        monkeypatch.setattr(collections, "MESSAGE_BYTES", message_bytes)
        assert bulk(http, name, *actions, idempotency_key="k") == [201, 201]
    assert bulk(http, name, actions[0], idempotency_key="k") == [400]
    assert bulk(http, name, *actions[::-1], idempotency_key="k") == [400, 400]
    assert rows(name, "n") == [(1,), (2,)]


def test_a_repeated_create_gets_its_first_result(http):
    for _ in range(2):
        assert bulk(http, "created", ("create", 1, {}), idempotency_key="k") == [201]
        assert bulk(http, "created", ("index", 2, {})) == [201]


def test_an_export_is_stored_once_for_its_idempotency_key(server, http, rows):
    def logs(text):
        records = [{"log_records": [{"body": {"string_value": text}}]}]
        return LOGS.request(resource_logs=[{"scope_logs": records}]).SerializeToString()

    own = {"alder-collection": "exported", "idempotency-key": "k"}
    for text, status in (("a", 200), ("a", 200), ("b", 400)):
        assert (
            http("POST", "/v1/logs", logs(text), content_type=otlp.PROTOBUF, **own).status == status
        )
    headers = [("authorization", f"Bearer {http.token}"), *own.items()]
    with grpc.insecure_channel(server.target) as channel:
        export = channel.unary_unary(LOGS.grpc_path)
        export(logs("a"), WAIT_S_MAX, headers)
        with pytest.raises(grpc.RpcError, match="alder-zone"):
            export(logs("a"), WAIT_S_MAX, [*headers, ("alder-zone", "UTC")])
    assert rows("exported") == [(1,)]


def test_a_statement_that_changes_something_refuses_an_idempotency_key(http, admin, rows):
    admin.create_collection("inserted")
    for sql in (
        "INSERT INTO inserted (a) VALUES (1)",
        "SET timeout_s = 9; POSTGRES DROP TABLE inserted",
    ):
        answer = http("POST", "/v1/query", sql, idempotency_key="k")
        assert (answer.status, "/documents" in answer["error"]["message"]) == (400, True)
    assert http("POST", "/v1/query", "SELECT 1", idempotency_key="k").status == 200
    assert rows("inserted") == [(0,)]
