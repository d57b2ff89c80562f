"""The parsers of bulk requests, OTLP requests and Authorization headers."""

import base64
import json
import random
from contextlib import suppress

import pytest
import volume
from google.protobuf.json_format import MessageToDict, Parse

from alder.auth.tokens import in_header
from alder.catalog.model import Collection, CollectionSettings
from alder.errors import AlderError
from alder_server.gateways.http.elasticsearch.actions import Action, split
from alder_server.gateways.http.elasticsearch.records import Records
from alder_server.gateways.intake.first_use import ID_PATH
from alder_server.gateways.otlp import attributes, requests
from alder_server.gateways.otlp.json_encoding import JsonEncoding
from alder_server.gateways.otlp.protobuf_encoding import ProtobufEncoding
from alder_server.gateways.otlp.requests import converted
from alder_server.gateways.otlp.signals import LOGS, TRACES
from alder_server.ingest.rejections import Predictor
from tailer.settings import TailerSettings

BULK = b"""{"index":{"_id":"a"}}
{"n": 1.10}
{"delete":{"_id":7,"_index":"other"}}
{"update":{"_id":"a"}}
{"doc":{"n":123456789012345678901234567890},"upsert":{}}
"""
SPANS = b"""{"resourceSpans":[{"resource":{"attributes":[{"key":"a.b","value":{"intValue":"0"}}]},
"scopeSpans":[{"scope":{"name":"s"},"spans":[{"parentSpanId":"0A","kind":2,"status":{"code":2},
"links":[{"traceId":"0b"}],"attributes":[{"key":"v","value":{"arrayValue":{"values":[{},
{"boolValue":false},{"stringValue":""},{"bytesValue":"/w=="},{"doubleValue":"NaN"}]}}}]}]}]}]}"""
SPANS_AS_PROTOBUF = Parse(SPANS, TRACES.request()).SerializeToString()
JSON, PROTOBUF = JsonEncoding(), ProtobufEncoding()


def records_of(body: bytes) -> list[bytes]:
    actions, sources = split(body, "t")
    records = Records(Collection("t", 1, ID_PATH, settings=CollectionSettings(merge=True)))
    records.add([at for at, one in enumerate(actions) if not one.problem], actions, sources)
    return records.values


def logs(*records: dict, **resource) -> bytes:
    outer = {"resource": resource, "scope_logs": [{"log_records": records}]}
    return LOGS.request(resource_logs=[outer]).SerializeToString()


def spans_of(text: bytes) -> list[bytes]:
    return converted(TRACES, JSON, text).documents


@pytest.mark.parametrize(
    "body", [BULK, BULK[:-1], b"\xef\xbb\xbf\n" + BULK.replace(b"\n", b"\r\n")]
)
def test_bulk_keeps_the_digits_of_numbers(body) -> None:
    assert split(body, "t")[0][1] == Action("delete", "other", 7)
    assert records_of(body) == [
        b'{"$patch":"replace","_id":"a","n": 1.10}',
        b"",
        b'{"$patch":"update","_id":"a","n":123456789012345678901234567890}',
        b'{"$patch":"create","_id":"a"}',
    ]


@pytest.mark.parametrize(
    "source", [b'{"_id":"b"}', b'{"\\u005fid":"b"}', b'{"$patch":1}', b'{"a"', b""]
)
def test_a_document_cannot_override_its_action(source) -> None:
    assert records_of(b'{"index":{"_id":"a"}}\n%b\n' % source) == []


@pytest.mark.parametrize(
    ("key", "text"),
    [
        *(("", one) for one in (b"[]", b"{", b'{"a":%b}' % (b"[" * 100 + b"]" * 100))),
        *(("a.b", one) for one in (b"[]", b"{}", b'{"a":"b"}', b'{"a":{"b":null}}')),
    ],
)
def test_one_bad_document_among_many_is_found(key, text) -> None:
    good = [b'{"a":{"b":0}}'] * 300
    predictor = Predictor(TailerSettings())
    assert list(predictor.rejected(Collection("t", 1, key), [*good, text, *good])) == [300]


def test_a_span_from_json() -> None:
    assert json.loads(*spans_of(SPANS)) == {
        "kind": "server",
        "status": "error",
        "parent_span_id": "0a",
        "links": [{"trace_id": "0b"}],
        "attributes": {"v": [None, False, "", "/w==", None]},
        "resource": {"a": {"b": 0}},
        "scope": {"name": "s"},
    }


@pytest.mark.slow
@pytest.mark.parametrize(
    ("read", "valid"),
    [
        (records_of, BULK),
        (spans_of, SPANS),
        (lambda data: converted(TRACES, PROTOBUF, data).documents, SPANS_AS_PROTOBUF),
    ],
    ids=["bulk", "json", "protobuf"],
)
def test_a_damaged_request_gives_objects_or_is_refused(read, valid) -> None:
    chance = random.Random(1)
    for _ in range(volume.size(1_500, 100_000)):
        at = chance.randrange(len(valid))
        new = chance.choice([b"", b"null", b"[]", b"{}", b"1", b'""', b"\n", chance.randbytes(1)])
        with suppress(AlderError):
            for text in filter(None, read(valid[:at] + new + valid[at + chance.randrange(12) :])):
                assert isinstance(json.loads(text), dict)


def test_no_attribute_is_lost_by_nesting(monkeypatch) -> None:
    monkeypatch.setattr(requests, "_CHUNK_BYTES", 20_000)
    monkeypatch.setattr(attributes, "_PENDING_MAX", 100)

    def flat(value, *keys):
        if not isinstance(value, dict):
            return [(".".join(keys), value)]
        return [pair for key, one in value.items() for pair in flat(one, *keys, key)]

    chance = random.Random(2)
    layouts = [
        [
            "".join(chance.choices('a..%"\0,', k=chance.choice([0, 1, 2, 3, 300])))
            for _ in range(n % 9)
        ]
        for n in range(volume.cases(1_000))
    ]
    rows = [[(key, chance.randrange(9)) for key in keys] for keys in layouts for _ in range(2)]
    sent = ([{"key": key, "value": {"int_value": n}} for key, n in pairs] for pairs in rows)
    texts = converted(LOGS, PROTOBUF, logs(*({"attributes": one} for one in sent))).documents
    for text, pairs in zip(texts, rows, strict=True):
        assert sorted(flat(json.loads(text).get("attributes", {}))) == sorted(dict(pairs).items())


def test_a_malformed_attribute_costs_only_its_record() -> None:
    good, bad = ({"key": "", "value": {"string_value": one}} for one in (",\0,", "???"))
    data = logs(*({"attributes": one} for one in ([good], [bad, good], [good])))
    found = converted(LOGS, PROTOBUF, data.replace(b"\x03???", b"\x7f???"))
    assert (found.documents, found.rejected) == ([b'{"attributes":{"":",\\u0000,"}}'] * 2, 1)
    assert "malformed" in found.problem


def test_a_bad_record_costs_no_other() -> None:
    deep = {}
    for _ in range(60):
        deep = {"array_value": {"values": [deep]}}
    bodies = deep, {"string_value": "?" * 3}, {"string_value": "x" * (4 << 20)}, {"int_value": 0}
    data = logs(*({"body": one} for one in bodies), {}).replace(b"\x03???", b"\x7f???")
    found = converted(LOGS, PROTOBUF, data)
    assert (found.documents, found.rejected) == ([b'{"body":0}', b"{}"], 3)
    assert spans_of(SPANS.replace(b'"links":[', b'"links":[' + b"{}," * 10_000)) == []


def random_message(chance, descriptor, depth=0) -> dict:
    """Arguments for a message, with any of its fields."""

    def value(field):
        if field.message_type:
            return random_message(chance, field.message_type, depth + 1)
        if field.enum_type:
            return chance.choice(field.enum_type.values).number
        return chance.choice(
            {
                field.TYPE_STRING: ["", "a", "a.b", "a_b", "null", "1", "SPAN_KIND_SERVER", 'é"\0'],
                field.TYPE_BYTES: [b"", b"\xfb\xff", chance.randbytes(8)],
                field.TYPE_BOOL: [False, True],
                field.TYPE_DOUBLE: [0.0, 1.0, 0.1, 1e300, float("nan"), float("-inf")],
                field.TYPE_INT64: [0, -(1 << 63), (1 << 63) - 1],
                field.TYPE_FIXED64: [0, 1_700_000_000_000_000_001, (1 << 63) - 1],
            }.get(field.type, [0, 7])
        )

    fields = [one for one in descriptor.fields if not one.name.endswith("_strindex")]
    chosen = [one for one in fields if chance.random() < (0.8 if depth < 9 else 0)]
    if descriptor.oneofs:
        chosen = chance.sample(chosen, min(1, len(chosen)))
    return {
        one.name: [value(one) for _ in range(chance.randrange(3))]
        if one.is_repeated
        else value(one)
        for one in chosen
    }


def as_otlp(value, has_nulls: bool, name=""):
    """Gives protobuf's JSON the hexadecimal ids of OTLP, and perhaps nulls for what is empty."""
    if has_nulls and value in ([], {}, "") and name and not name.lower().endswith("value"):
        return None
    if isinstance(value, dict):
        return {key: as_otlp(one, has_nulls, key) for key, one in value.items()}
    if isinstance(value, list):
        return [as_otlp(one, has_nulls) for one in value]
    return base64.b64decode(value).hex() if name.endswith(("Id", "_id")) else value


@pytest.mark.parametrize("signal", [LOGS, TRACES], ids=["logs", "traces"])
def test_both_encodings_give_the_same_documents(signal) -> None:
    chance, compared = random.Random(3), 0
    options = "always_print_fields_with_no_presence", "preserving_proto_field_name"
    for _ in range(volume.size(150, 5_000)):
        request = signal.request(**random_message(chance, signal.request.DESCRIPTOR))
        style = {one: chance.random() < 0.3 for one in (*options, "use_integers_for_enums")}
        sent = as_otlp(MessageToDict(request, **style), chance.random() < 0.3)
        text = json.dumps(sent, indent=chance.choice([None, 1])).encode()
        expected = converted(signal, PROTOBUF, request.SerializeToString())
        assert converted(signal, JSON, text) == expected
        compared += len(expected.documents)
    assert compared > 40


@pytest.mark.parametrize(
    "bad",
    [
        *(b"1", b"null", b'{"spanId":"xy"}', b'{"spanId":1}', b'{"timeUnixNano":"-1"}'),
        *(b'{"timeUnixNano":%d}' % (1 << 64), b'{"severityText":[]}', b'{"attributes":[1]}'),
        *(
            template % value
            for template in (b'{"body":%b}', b'{"attributes":[{"key":"k","value":%b}]}')
            for value in (
                *(b'{"intValue":"%d"}' % (1 << 63), b'{"intValue":1.5}', b'{"bytesValue":"?"}'),
                *(b'{"arrayValue":{"values":[' * n + b"{}" + b"]}}" * n for n in (65, 250)),
            )
        ),
    ],
    ids=lambda bad: bad[:60],
)
def test_a_bad_record_in_json_costs_no_other(bad) -> None:
    good = b'{"attributes":[{"key":"k","value":{"intValue":1}}]}'
    text = b'{"resourceLogs":[{"scopeLogs":[{"logRecords":[%b,%b,%b]}]}]}' % (good, bad, good)
    found = converted(LOGS, JSON, text)
    assert (found.documents, found.rejected) == ([b'{"attributes":{"k":1}}'] * 2, 1)


@pytest.mark.parametrize("number", [10**20, -(10**19), 1e300])
def test_javascript_may_send_a_large_number_as_an_integer(number) -> None:
    records = [{"body": {"intValue": number}}]
    text = json.dumps({"resourceLogs": [{"scopeLogs": [{"logRecords": records}]}]})
    assert json.loads(*converted(LOGS, JSON, text.encode()).documents) == {"body": number}


@pytest.mark.parametrize("text", [b"", b"[]", b"null", b'{"a":1}', b'{"a":' * 100_000], ids=len)
def test_other_json_is_refused(text) -> None:
    with pytest.raises(AlderError, match=r"not a valid OTLP|lacks resourceLogs"):
        converted(LOGS, JSON, text)


def test_requests_that_would_expand_are_refused(monkeypatch) -> None:
    monkeypatch.setattr(requests, "DOCUMENTS_BYTES_MAX", 10_000)
    with pytest.raises(AlderError, match="bytes as documents"):
        converted(LOGS, PROTOBUF, logs(*[{}] * 20, attributes=[{"key": "x" * 1_000}]))
    with pytest.raises(AlderError, match="objects and arrays"):
        converted(LOGS, JSON, b"[" * 1_000_001)
    with pytest.raises(AlderError, match="commas"):
        converted(LOGS, JSON, b'{"resourceLogs":[%b0]}' % (b"0," * 2_000_001))
    with pytest.raises(AlderError, match="400,000 lines"):
        split(b"\n" * 400_001, "t")


@pytest.mark.parametrize(
    ("scheme", "login", "token"),
    [
        ("Basic", b"ann:alder_1", "alder_1"),
        ("basic", b"eyJ.a.b:", "eyJ.a.b"),
        ("ApiKey", b"id:alder_1", "alder_1"),
        ("Basic", b"ann:for a proxy", ""),
        ("Basic", b"\xff:alder_1", ""),
        ("Digest", b"ann:alder_1", ""),
    ],
)
def test_a_token_as_a_password(scheme, login, token) -> None:
    assert in_header(f"{scheme} {base64.b64encode(login).decode()}") == token
