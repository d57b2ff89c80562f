"""Values that are text, CSV, or JSON in some wrapping."""

import csv
import io
import json
from dataclasses import replace
from functools import cache

import pyarrow as pa
import pytest
import volume
from hypothesis import given, seed, settings
from hypothesis import strategies as st

from alder.catalog.kafka_url import TopicUrl
from alder.catalog.model import DEBEZIUM, Collection, CollectionSettings
from tailer.sources.kafka.plain_values import plain_values
from tailer.sources.kafka.values import ValueFormat

BOM = b"\xef\xbb\xbf"
DAY = b'{"type":"struct","fields":[{"field":"d","name":"io.debezium.time.Date"}]}'
CASES: dict[str, dict[bytes, bytes | str]] = {
    "json": {
        BOM + b"{}": b"{}",
        BOM: BOM,
        b"\0\0\0\0\7{}": "format=json-schema",
        b"[{}]": "format=json-array",
        b'"{}"': "format=json-string",
    },
    "json-schema": {b"\0\0\0\0\xff{}": b"{}", b"\0\0\0\0\7": "schema", b'{"a": 1}': "schema"},
    "json-array": {b"[1.10, {}]": b'{"items":[1.10, {}]}', b'[1],"x":[2]': "array", b"{}": "array"},
    "json-string": {rb'"{\"a\": 1.10}"': b'{"a": 1.10}', b'""': "string", b"{}": "string"},
    "text": {b' 007 "x"\n': rb'{"text":" 007 \"x\"\n"}', b"1": b'{"text":"1"}', b"\xff": "UTF-8"},
    "connect": {
        b'{"schema":%s,"payload":{"d":19863,"n":1}}' % DAY: b'{"d":"2024-05-20","n":1}',
        b'{"schema":%s,"payload":null}' % DAY: b"",
        b'{"schema":null,"payload":{"n":123456789012345678901}}': b'{"n":123456789012345678901}',
        b'{"schema":{"name":[]},"payload":{}}': b"{}",
        b'{"schema":NaN,"payload":{}}': b"{}",
        b'{"payload":{}}': "schema and payload",
        b"\xff": "schema and payload",
    },
    "csv&columns=zip,it's:number&delimiter=|": {
        b"08001|1.50\r\n": b'{"zip":"08001","it\'s":1.50}',
        b'""|': b'{"zip":"","it\'s":null}',
        b'|" -1e3"': b'{"zip":null,"it\'s":-1e3}',
        b"a|b": "it's (number)",
        b"a|1|2": "one row",
        b"a|1\nb|2": "one row",
        b"\xff|1": "UTF-8",
    },
}
"""By format: values, each with its document or with part of its quarantine reason."""


@cache
def reader(form: str) -> ValueFormat:
    return plain_values(TopicUrl.parse(f"kafka://a:1/t?format={form}"))


def read(form: str, *values: bytes) -> list[bytes | str]:
    found = reader(form).texts(values)
    return [found.reasons.get(at, text) for at, text in enumerate(found.texts)]


@pytest.mark.parametrize("form", CASES)
def test_values_become_documents_or_are_refused_alone(form: str) -> None:
    cases = {**CASES[form], b"": b""}
    for (value, expected), found in zip(cases.items(), read(form, *cases), strict=True):
        assert found == expected if isinstance(expected, bytes) else expected in found
        assert read(form, value) == [found]


def test_connect_values_are_converted_unless_they_are_envelopes() -> None:
    decimal = {"name": "org.apache.kafka.connect.data.Decimal", "parameters": {"scale": "2"}}
    fields = [{"field": "d", **decimal}, {"field": "t", "name": "io.debezium.time.Date"}]
    payload = {"d": "BOI=", "t": -2_147_472_692}
    value = json.dumps({"schema": {"type": "struct", "fields": fields}, "payload": payload})
    url, collection = TopicUrl.parse("kafka://a:1/t?format=connect"), Collection("c", 1)
    found = plain_values(url, collection).texts([value.encode()])
    assert b'"9999-12-31"' in found.texts[0]
    assert found.types == pa.array(['{"d":"decimal(38,2)","t":"date"}'])
    unwrapping = replace(collection, settings=CollectionSettings(envelope=DEBEZIUM))
    found = plain_values(url, unwrapping).texts([value.encode()])
    assert b"BOI=" in found.texts[0]
    assert found.schemas is not None


@seed(1)
@settings(max_examples=volume.cases(40))
@given(st.lists(st.tuples(*[st.text('a,"\n\r\\ é\0\u0301', min_size=1)] * 2), min_size=1))
def test_csv_is_read_as_python_writes_it(rows: list[tuple[str, str]]) -> None:
    lines = [io.StringIO() for _ in rows]
    for line, row in zip(lines, rows, strict=True):
        csv.writer(line).writerow(row)
    found = read("csv&columns=a,b", *(line.getvalue().encode() for line in lines))
    assert [*map(json.loads, found)] == [{"a": a, "b": b} for a, b in rows]


@seed(1)
@settings(max_examples=volume.cases(60))
@given(st.sampled_from(list(CASES)), st.integers(0, 90), st.binary(min_size=1, max_size=3))
def test_damaged_values_do_not_change_their_neighbours(form: str, at: int, noise: bytes) -> None:
    whole = list(CASES[form])
    damaged = [one[: at % len(one)] + noise + one[at % len(one) + 1 :] for one in whole]
    assert read(form, *damaged, *whole)[len(whole) :] == read(form, *whole)
