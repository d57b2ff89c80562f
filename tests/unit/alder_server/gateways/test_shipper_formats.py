"""The parsers of bulk requests, OTLP requests and Authorization headers."""

import base64
import json
import random
from contextlib import suppress
from types import SimpleNamespace

import pytest
import volume

from alder.auth.tokens import in_header
from alder.catalog import CollectionSettings
from alder.catalog.model import RULES_NEWEST, Collection
from alder.errors import AlderError
from alder_server.gateways.http.elasticsearch.actions import Action, split
from alder_server.gateways.http.elasticsearch.records import ID_PATH, Records
from alder_server.gateways.intake.checks import Checks
from alder_server.gateways.otlp import attributes, requests
from alder_server.gateways.otlp.json_encoding import from_json
from alder_server.gateways.otlp.requests import converted
from alder_server.gateways.otlp.signals import LOGS, TRACES
from leaf.rows.merge_patches import KeyDocument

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


def records_of(body: bytes, rules: int = RULES_NEWEST) -> list[bytes]:
    actions, sources = split(body, "t")
    records = Records(
        Collection("t", 1, ID_PATH, settings=CollectionSettings(merge=True), rules=rules)
    )
    records.add([at for at, one in enumerate(actions) if not one.problem], actions, sources)
    return records.values


def logs(*records: dict, **resource) -> bytes:
    outer = {"resource": resource, "scope_logs": [{"log_records": records}]}
    return LOGS.request(resource_logs=[outer]).SerializeToString()


def spans_of(text: bytes) -> list[bytes]:
    return converted(TRACES, from_json(TRACES, text)).documents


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
    assert list(Checks(Collection("t", 1, key)).problems([*good, text, *good])) == [300]


def test_earlier_rules_have_no_patch_modes() -> None:
    assert records_of(BULK, rules=5) == [b""]
    limits = SimpleNamespace(has_patch_modes=False, size_bytes_max=99, fields_max=9)
    patched = KeyDocument(0, b'{"a":1}').applied('{"$patch":"replace","b":2}', 0, limits)
    assert patched == b'{"a":1,"$patch":"replace","b":2}'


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


@pytest.mark.parametrize(
    ("read", "valid"),
    [
        (records_of, BULK),
        (spans_of, SPANS),
        (lambda data: converted(TRACES, data).documents, from_json(TRACES, SPANS)),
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
    texts = converted(LOGS, logs(*({"attributes": one} for one in sent))).documents
    for text, pairs in zip(texts, rows, strict=True):
        assert sorted(flat(json.loads(text).get("attributes", {}))) == sorted(dict(pairs).items())


def test_a_malformed_attribute_costs_only_its_record() -> None:
    good, bad = ({"key": "", "value": {"string_value": one}} for one in (",\0,", "???"))
    data = logs(*({"attributes": one} for one in ([good], [bad, good], [good])))
    found = converted(LOGS, data.replace(b"???", b"\xff" * 3))
    assert (found.documents, found.rejected) == ([b'{"attributes":{"":",\\u0000,"}}'] * 2, 1)
    assert "malformed" in found.problem


def test_a_bad_record_costs_no_other() -> None:
    deep = {}
    for _ in range(60):
        deep = {"array_value": {"values": [deep]}}
    bodies = deep, {"string_value": "?" * 3}, {"string_value": "x" * (4 << 20)}, {"int_value": 0}
    data = logs(*({"body": one} for one in bodies), {}).replace(b"???", b"\xff" * 3)
    found = converted(LOGS, data)
    assert (found.documents, found.rejected) == ([b'{"body":0}', b"{}"], 3)
    assert spans_of(SPANS.replace(b'"links":[', b'"links":[' + b"{}," * 10_000)) == []


def test_requests_that_would_expand_are_refused(monkeypatch) -> None:
    monkeypatch.setattr(requests, "DOCUMENTS_BYTES_MAX", 10_000)
    with pytest.raises(AlderError, match="bytes as documents"):
        converted(LOGS, logs(*[{}] * 20, attributes=[{"key": "x" * 1_000}]))
    with pytest.raises(AlderError, match="objects and arrays"):
        from_json(LOGS, b"[" * 1_000_001)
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
