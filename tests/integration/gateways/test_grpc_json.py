"""The gRPC service ``Json`` through an ordinary channel, on one process and in a cluster."""

import json
from collections import Counter
from contextlib import contextmanager
from itertools import count

import callers
import grpc
import pytest
from http_client import Http
from waiting import WAIT_S_MAX

from alder.rpc.methods import methods
from alder.v1 import json_pb2, query_pb2
from alder_server.gateways.grpc_json.results import ROWS_BYTES_MAX

NUMBERS = count()


class Client:
    """Has gRPC's default limit of 4 MiB for a response, as the clients of other languages do."""

    def __init__(self, channel, token):
        self._channel = channel
        self._options = {"metadata": [("authorization", f"Bearer {token}")], "timeout": WAIT_S_MAX}

    def call(self, service, name, **fields):
        [method] = [one for one in methods(service) if one.name == name]
        return method.on(self._channel)(method.request(**fields), **self._options)

    def __getattr__(self, name):
        service = json_pb2.DESCRIPTOR.services_by_name["Json"]
        return lambda **fields: self.call(service, name, **fields)

    def rows(self, sql, *positions, **fields):
        responses = self.execute(sql=sql, min_positions=positions, **fields)
        return [json.loads(row) for response in responses for row in response.rows]


@pytest.fixture(scope="module", params=[callers.one_process, callers.cluster])
def site(request, tmp_path_factory):
    with request.param(tmp_path_factory.mktemp("site")) as site:
        yield site


@pytest.fixture(scope="module")
def channel(site):
    with grpc.insecure_channel([*site.nodes.values()][-1]) as channel:
        yield channel


@pytest.fixture(scope="module")
def client(site, channel):
    with site.connect() as node:
        return Client(channel, node.access.create_token("admin", roles=["admin"]).secret)


@pytest.fixture
def table(site):
    name = f"t{next(NUMBERS)}"
    with site.connect() as node:
        node.create_collection(name, shards=1, log_partitions=2)
    return name


@contextmanager
def refused(code, reason, message):
    with pytest.raises(grpc.RpcError) as caught:
        yield
    error = caught.value
    assert (error.code().name, dict(error.trailing_metadata())["alder-reason"]) == (code, reason)
    assert message in error.details()


def numbered(begin, end, padding=0):
    return [json.dumps({"n": n, "pad": "x" * padding}) for n in range(begin, end)]


def next_batch(stream):
    messages = [next(stream)]
    while not messages[-1].position:
        messages.append(next(stream))
    return messages


def next_changes(stream):
    while True:
        messages = next_batch(stream)
        if any(one.removed or one.added for one in messages):
            return messages


def test_large_integers_survive_in_documents_parameters_and_rows(client, table):
    ids = [2**53 + 1, 2**63 - 1, -(2**63)]
    documents = [json.dumps({"id": one, "city": "Łódź\n"}, indent=2) for one in ids]
    stored = client.append(collection=table, documents=[f"\n {one}\n" for one in documents])
    assert (stored.documents, stored.repeated, stored.quarantined) == (3, 0, 0)
    for one in ids:
        sql, parameters = f"SELECT id, city FROM {table} WHERE id = $id", json.dumps({"id": one})
        rows = client.rows(sql, stored.positions, parameters=parameters)
        assert rows == [{"id": one, "city": "Łódź\n"}]
    assert client.rows("SELECT ? AS n", parameters=f"[{2**70 + 1}]") == [{"n": 2**70 + 1}]


@pytest.mark.parametrize("rows", [0, 1, 2_000])
@pytest.mark.parametrize(
    "items",
    [
        "1.10 AS a, 0.1::DOUBLE AS a, TIMESTAMP '2026-01-02 03:04:05.6', NULL, '{\"b\":1}'::JSON",
        "'nan'::DOUBLE, [range], {'x': 'é'}, 'ab'::BLOB, INTERVAL 1 DAY, DATE '2026-01-02'",
    ],
)
def test_results_equal_those_over_http(site, client, items, rows):
    sql = f"SELECT range, {items} FROM range({rows}) ORDER BY 1"
    expected = Http(site.http_port, site.secret)("POST", "/v1/query", sql)
    first, *others = responses = list(client.execute(sql=sql, query_id="mine"))
    assert [{"name": one.name, "type": one.type} for one in first.columns] == expected["columns"]
    assert not any(one.columns for one in others)
    assert [json.loads(row) for one in responses for row in one.rows] == expected["rows"]
    assert (responses[-1].trailer.rows, responses[-1].trailer.query_id) == (rows, "mine")


def test_a_large_result_comes_in_messages_that_every_client_accepts(client):
    sql = "SELECT range AS n, repeat('x', if(n = 7, 1048576, 100)) AS pad FROM range(100000)"
    responses = list(client.execute(sql=f"{sql} ORDER BY n"))
    assert [json.loads(row)["n"] for one in responses for row in one.rows] == [*range(100_000)]
    assert [len(one.rows) for one in responses if sum(map(len, one.rows)) > ROWS_BYTES_MAX] == [1]
    assert [one.HasField("trailer") for one in responses].index(True) == len(responses) - 1


def test_a_producer_stores_each_document_once(client, table):
    def append(begin, documents):
        return client.append(collection=table, producer="p", sequence=begin, documents=documents)

    assert client.producer(collection=table, producer="p") == json_pb2.JsonProducerResponse()
    # The second request is split into several messages for the log.
    documents = numbered(0, 1_000, padding=10_000)
    assert append(0, documents[:10]).repeated == 0
    assert append(5, documents[5:]).repeated == 5
    again = append(0, documents)
    assert (again.documents, again.repeated) == (1_000, 1_000)
    with refused("ABORTED", "CONFLICT", "1000"):
        append(1_001, ["{}"])
    with refused("ABORTED", "CONFLICT", "other content"):
        append(999, ["{}"])
    progress = client.producer(collection=table, producer="p")
    assert progress.next_sequence == 1_000
    sql = f"SELECT count(*) AS rows, count(DISTINCT n) AS numbers FROM {table}"
    for positions in again.positions, progress.positions:
        assert client.rows(sql, positions) == [{"rows": 1_000, "numbers": 1_000}]


def test_a_query_waits_for_every_position_token(client, table):
    stored = client.append(collection=table, documents=["{}"]).positions
    future = f"{table}=log/0:1000"
    for tokens in (stored, future), (future, stored):
        with pytest.raises(grpc.RpcError) as caught:
            client.rows(f"SET timeout_s = 0.2; FROM {table}", *tokens)
        assert caught.value.code().name in ("DEADLINE_EXCEEDED", "OUT_OF_RANGE")


def test_bad_documents_are_reported_and_keep_their_numbers(client, table):
    documents = ['{"n":1}', "[1]", "", '{"n":', '{"n":2}']
    stored = client.append(collection=table, producer="p", documents=documents)
    assert (stored.documents, stored.quarantined) == (5, 3)
    assert [one.partition(":")[0] for one in stored.reasons] == [f"document {n}" for n in (2, 3, 4)]
    assert client.rows(f"SELECT n FROM {table} ORDER BY n", stored.positions) == [
        {"n": 1},
        {"n": 2},
    ]


def test_refused_appends_store_nothing(client, table):
    invalid, limit = ["INVALID_ARGUMENT"] * 2, ["RESOURCE_EXHAUSTED", "LIMIT"]
    too_large = [*numbered(0, 10, padding=1 << 20), *numbered(10, 11, padding=16 << 20)]
    for fields, error in [
        ({"documents": []}, (*invalid, "no documents")),
        ({"sequence": 3, "producer": ""}, (*invalid, "no producer")),
        ({"sequence": -1}, (*invalid, "start at 0")),
        ({"sequence": 2**63 - 1}, (*invalid, "start at 0")),
        ({"documents": ["{}"] * 200_001}, (*limit, "200,001 documents")),
        ({"documents": too_large}, (*limit, "nothing was stored")),
        ({"collection": "missing"}, ("NOT_FOUND", "UNKNOWN_COLLECTION", "create it")),
    ]:
        with refused(*error):
            client.append(**{"collection": table, "producer": "p", "documents": ["{}"], **fields})
    assert client.producer(collection=table, producer="p").next_sequence == 0


@pytest.mark.parametrize(
    ("fields", "message"),
    [
        ({"parameters": "[1"}, "not valid JSON"),
        ({"parameters": "[" * 100_000}, "not valid JSON"),
        ({"parameters": '["\\ud800"]'}, "not valid JSON"),
        ({"parameters": "1"}, "must be a JSON array"),
        ({"min_positions": ["nonsense"]}, "position"),
        ({"sql": "SET TimeZone = 'UTC'"}, "a statement that follows it"),
    ],
)
def test_bad_queries_are_refused(client, fields, message):
    with refused("INVALID_ARGUMENT", "INVALID_ARGUMENT", message):
        list(client.execute(**{"sql": "SELECT ?", **fields}))


def test_the_advice_for_a_refused_set_works(client):
    service, sql = query_pb2.DESCRIPTOR.services_by_name["Query"], "SET TimeZone = 'Asia/Tokyo'"
    with refused("UNIMPLEMENTED", "UNSUPPORTED", "time_zone, or send `SET ...; SELECT ...`"):
        list(client.call(service, "execute", sql=sql))
    hour = "SELECT hour(TIMESTAMPTZ '2026-01-01 00:00:00Z') AS hour"
    assert client.rows(f"{sql}; {hour}") == [{"hour": 9}]
    assert client.rows(hour, time_zone="Asia/Tokyo") == [{"hour": 9}]


def test_quotas_apply_and_each_user_has_their_own_producers(site, channel, client, table):
    with site.connect() as node:
        node.access.grant(table, ["append"], on=table)
        node.access.set_quotas(table, append_bytes_per_s=1_000)
        user = Client(channel, node.access.create_token(table, [table]).secret)
    client.append(collection=table, producer="p", documents=["{}"])
    assert user.append(collection=table, producer="p", documents=numbered(0, 1, 900_000)).documents
    with refused("RESOURCE_EXHAUSTED", "OVERLOADED", "quota append_bytes_per_s"):
        user.append(collection=table, documents=["{}"])


def test_a_subscription_follows_changes_and_resumes(client, table):
    stored = client.append(collection=table, documents=numbered(0, 3))
    client.rows(f"FROM {table}", stored.positions)
    request = {"sql": f"SELECT count(*) AS rows FROM {table} WHERE n >= ?", "parameters": "[1]"}
    stream = client.subscribe(**request)
    [first] = next_batch(stream)
    assert [(one.name, one.type) for one in first.columns] == [("rows", "BIGINT")]
    assert (first.snapshot, first.removed, first.added) == (True, [], ['{"rows":2}'])
    client.append(collection=table, documents=numbered(3, 4))
    [change] = next_changes(stream)
    assert (change.snapshot, change.columns) == (False, [])
    assert (change.removed, change.added) == (['{"rows":2}'], ['{"rows":3}'])
    stream.cancel()
    client.append(collection=table, documents=numbered(4, 6))
    stream = client.subscribe(**request, position=change.position)
    [missed] = next_changes(stream)
    assert (missed.snapshot, missed.removed, missed.added) == (False, change.added, ['{"rows":5}'])
    stream.cancel()
    stream = client.subscribe(**request, without_snapshot=True)
    assert not next(stream).added
    stream.cancel()


def test_large_batches_of_changes_are_split_and_new_columns_are_described(client):
    client.rows("CREATE TABLE keyed (n bigint PRIMARY KEY, pad text)")
    stored = client.append(collection="keyed", documents=numbered(0, 3_000, padding=1_000))
    client.rows("SELECT count(*) FROM keyed", stored.positions)
    stream, result = client.subscribe(sql="FROM keyed"), Counter()

    def follow(wanted):
        columns = []
        while result != Counter(json.dumps(json.loads(one)) for one in wanted):
            messages = next_batch(stream)
            assert max(one.ByteSize() for one in messages) < ROWS_BYTES_MAX + 500
            if messages[-1].snapshot:
                result.clear()
            for message in messages:
                columns += [one.name for one in message.columns]
                result.subtract(json.dumps(json.loads(row)) for row in message.removed)
                result.update(json.dumps(json.loads(row)) for row in message.added)
        return columns

    assert follow(numbered(0, 3_000, padding=1_000)) == ["n", "pad"]
    client.append(collection="keyed", documents=numbered(0, 3_000, padding=900))
    assert follow(numbered(0, 3_000, padding=900)) == []
    wider = [json.dumps({"n": n, "pad": "", "more": 1}) for n in range(3_000)]
    client.append(collection="keyed", documents=wider)
    assert follow(wider) == ["n", "pad", "more"]
    stream.cancel()


def test_decimal_parameters_keep_their_digits(site, client):
    name, ones = f"t{next(NUMBERS)}", [f"1.00000000000000000{n}" for n in (1, 2, 3)]
    client.rows(f"CREATE TABLE {name} (id BIGINT PRIMARY KEY, amount DECIMAL(38,18))")
    for at, one in enumerate(ones):
        client.rows(f"INSERT INTO {name} VALUES (?, ?)", parameters=f"[{at}, {one}]")
    sql = f"SELECT id FROM {name} WHERE amount = ANY($1)"
    assert client.rows(sql, parameters=f'{{"1": [2.5, {ones[1]}]}}') == [{"id": 1}]
    client.rows(f"DELETE FROM {name} WHERE amount = ?", parameters=f"[{ones[0]}]")
    body = (
        f'{{"sql": "SELECT amount::VARCHAR AS a FROM {name} WHERE amount < ?", '
        f'"parameters": [{ones[2]}], "timeout_s": 30.000000000000000001}}'
    )
    assert Http(site.http_port, site.secret)("POST", "/v1/query", body)["rows"] == [{"a": ones[1]}]
    sql = "SELECT typeof(?) AS a, typeof(?) AS b, typeof(?) AS c, ?::VARCHAR AS d"
    parameters = f'[0.30000000000000004, 0.{"3" * 50}, 1.00000000000000001e999, {{"x":{ones[0]}}}]'
    assert client.rows(sql, parameters=parameters) == [
        {"a": "DOUBLE", "b": "DOUBLE", "c": "DOUBLE", "d": f'{{"x":{ones[0]}}}'}
    ]


@pytest.mark.parametrize(
    "value",
    [[1, "007", True], [1, "a", None], [0.5, "2.6"], [[1], ["007"]], [1, [2]], [{"a": 1}, "b"]],
)
def test_a_mixed_list_parameter_keeps_its_elements(client, table, value):
    parameters = json.dumps([value])
    assert json.dumps(client.rows("SELECT ? AS l", parameters=parameters)) == json.dumps(
        [{"l": value}]
    )
    client.rows(f"INSERT INTO {table} (l) SELECT ?", parameters=parameters)
    assert client.rows(f"SELECT _doc FROM {table}") == [{"_doc": {"l": value}}]


def test_a_mixed_list_parameter_can_be_cast_and_searched(client, table):
    stored = client.append(collection=table, documents=['{"c":"007"}', '{"c":"7"}', '{"c":"1"}'])
    sql = f"SELECT c FROM {table} WHERE c = ANY(?) ORDER BY c::VARCHAR"
    found = client.rows(sql, stored.positions, parameters='[[1, "007"]]')
    assert found == [{"c": "007"}, {"c": "1"}]
    found = client.rows("SELECT $1::INT[] AS n, $1::VARCHAR[] AS s", parameters='[[1, "2"]]')
    assert found == [{"n": [1, 2], "s": ["1", "2"]}]


@pytest.mark.parametrize(
    ("time", "zone", "local"),
    [
        ("2026-01-01T00:00:00+02:00", "", "2025-12-31 22:00:00"),
        ("2026-01-01 00:00:00.5-0330", "", "2026-01-01 03:30:00.5"),
        ("2026-01-01T00:00:00Z", "Europe/Berlin", "2026-01-01 01:00:00"),
        ("2026-01-01T00:00:00Z", "", "2026-01-01 00:00:00"),
        ("2026-01-01T00:00:00", "Europe/Berlin", "2026-01-01 00:00:00"),
    ],
)
def test_a_cast_applies_an_offset(client, time, zone, local):
    sql = f"SELECT 1 WHERE ?::TIMESTAMP = TIMESTAMP '{local}'"
    *_, last = client.execute(sql=sql, parameters=json.dumps([time]), time_zone=zone)
    assert (last.trailer.rows, list(last.trailer.warnings)) == (1, [])


@pytest.mark.parametrize("rows", [1, 2_000])
def test_nan_in_json_values_is_a_string(client, rows):
    text = 'NaN \\" -Infinity \\'
    sql = f"SELECT json_object('NaN', 0/0, 's', ?, 'l', [1/0, -1/0, -1]) AS v FROM range({rows})"
    expected = {"v": {"NaN": "NaN", "s": text, "l": ["Infinity", "-Infinity", -1]}}
    assert client.rows(sql, parameters=json.dumps([text])) == [expected] * rows


def test_documents_without_a_usable_version_are_reported(client):
    name = f"t{next(NUMBERS)}"
    client.rows(f"CREATE TABLE {name} WITH (key = 'id', version = 'v')")
    good = ["1", "-1", str(2**63 - 1), '"17"', '"2026-01-01T00:00:00.5+02:00"', '"2026-01-01"']
    good += ['"Mon, 20 May 2024 10:11:08 GMT"', '"00000027:00000758:0005"', '1,"x":NaN']
    bad = ["1.5", "5.0", '"1.2.3"', '""', str(2**63), str(-(2**63)), "true", "[1]", "NaN"]
    bad += ["1" * 30 + ',"x":NaN', '1,"id":NaN']
    for version in good + bad:
        stored = client.append(
            collection=name, documents=[f'{{"id":{next(NUMBERS)},"v":{version}}}']
        )
        assert stored.quarantined == (version in bad), version
    documents = [f'{{"id":"d{at}","v":{one}}}' for at, one in enumerate(bad + good)]
    stored = client.append(collection=name, documents=documents)
    assert stored.quarantined == len(bad)
    assert [one.partition(":")[0] for one in stored.reasons] == [
        f"document {n}" for n in range(1, 11)
    ]
    sql = f"SELECT count(*) AS n FROM {name}"
    assert client.rows(sql, stored.positions) == [{"n": 2 * len(good)}]
