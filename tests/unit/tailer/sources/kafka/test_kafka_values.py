"""Avro and Protobuf values become JSON, with schemas fetched from a registry over HTTP."""

import base64
import datetime
import io
import json
import uuid
from collections.abc import Iterator
from decimal import Decimal

import fastavro
import numpy as np
import pyarrow as pa
import pytest
import volume
from confluent_kafka.schema_registry.confluent.type import decimal_pb2
from google.protobuf import descriptor_pb2, descriptor_pool, message_factory, timestamp_pb2
from google.type import date_pb2
from hypothesis import given, settings
from hypothesis import strategies as st
from schema_registry import RegisteredSchemas, registry_server
from waiting import WAIT_S_MAX

from alder.catalog.kafka_url import TopicUrl
from alder.catalog.model import DEBEZIUM, Collection, CollectionSettings
from alder.errors import AlderError, Reason
from tailer.rows.factory import builder_of
from tailer.settings import KafkaSettings, TailerSettings
from tailer.sources.kafka.clients import KafkaClients
from tailer.sources.kafka.values import Texts, ValueFormat
from tailer.sources.model import RawBatch

UTC = datetime.UTC


@pytest.fixture(scope="module")
def registry() -> Iterator[RegisteredSchemas]:
    with registry_server() as schemas:
        yield schemas


def reader(registry: RegisteredSchemas, value_format: str) -> ValueFormat:
    url = TopicUrl("a:9092", "t", value_format, registry.url)
    return KafkaClients(KafkaSettings(timeout_s=WAIT_S_MAX)).formats(url)[0]


def framed(number: int, payload: bytes) -> bytes:
    return b"\0" + number.to_bytes(4) + payload


def avro(schema: object, value: object, named: dict[str, object] | None = None) -> bytes:
    stream = io.BytesIO()
    parsed = fastavro.parse_schema(schema, named_schemas=named if named is not None else {})
    fastavro.schemaless_writer(stream, parsed, value)
    return stream.getvalue()


def documents(texts: Texts) -> list[object]:
    return [json.loads(text) if text else None for text in texts.texts]


EVENT = {
    "type": "record",
    "name": "Event",
    "fields": [
        {"name": "id", "type": "long"},
        {"name": "name", "type": ["null", "string"]},
        {"name": "mixed", "type": ["long", "string", "double"]},
        {"name": "raw", "type": "bytes"},
        {"name": "level", "type": {"type": "enum", "name": "Level", "symbols": ["LOW", "HIGH"]}},
        {"name": "tags", "type": {"type": "array", "items": "string"}},
        {"name": "counts", "type": {"type": "map", "values": "int"}},
        {"name": "at", "type": {"type": "long", "logicalType": "timestamp-micros"}},
        {"name": "day", "type": {"type": "int", "logicalType": "date"}},
        {
            "name": "price",
            "type": {"type": "bytes", "logicalType": "decimal", "precision": 30, "scale": 2},
        },
        {
            "name": "free",
            "type": {"type": "bytes", "logicalType": "decimal", "precision": 30, "scale": 10},
        },
        {"name": "key", "type": {"type": "string", "logicalType": "uuid"}},
        {"name": "ratio", "type": "double"},
    ],
}
VALUE: dict[str, object] = {
    "id": 2**62 + 1,
    "name": None,
    "mixed": "text",
    "raw": b"\x00\xff",
    "level": "HIGH",
    "tags": ["a", "é"],
    "counts": {"x": 1},
    "at": datetime.datetime(2024, 1, 2, 3, 4, 5, 678901, UTC),
    "day": datetime.date(2024, 1, 2),
    "price": Decimal("12345678901234567890.10"),
    "free": Decimal(0),
    "key": uuid.UUID(int=7),
    "ratio": float("-inf"),
}


def test_avro_values_are_converted_losslessly(registry: RegisteredSchemas) -> None:
    number = registry.add(json.dumps(EVENT), "AVRO")
    subject = reader(registry, "avro")
    value = framed(number, avro(EVENT, VALUE))
    asked = len(registry.asked)
    found = subject.texts([value, b"", value])
    assert len(registry.asked) == asked + 1, "a schema is asked for once"
    assert found.reasons == {}
    document = {
        "id": 2**62 + 1,
        "name": None,
        "mixed": "text",
        "raw": base64.b64encode(b"\x00\xff").decode(),
        "level": "HIGH",
        "tags": ["a", "é"],
        "counts": {"x": 1},
        "at": "2024-01-02T03:04:05.678901+00:00",
        "day": "2024-01-02",
        "price": "12345678901234567890.10",
        "free": "0.0000000000",
        "key": str(uuid.UUID(int=7)),
        "ratio": float("-inf"),
    }
    assert documents(found) == [document, None, document]


def test_avro_schemas_carry_the_logical_types_of_database_columns(
    registry: RegisteredSchemas,
) -> None:
    day = {"type": "int", "connect.version": 1, "connect.name": "io.debezium.time.Date"}
    money = {
        "type": "bytes",
        "logicalType": "decimal",
        "precision": 9,
        "scale": 0,
        "connect.name": "org.apache.kafka.connect.data.Decimal",
    }
    fields = [{"name": "d", "type": ["null", day]}, {"name": "m", "type": money}]
    row = {"type": "record", "name": "Value", "namespace": "db.t", "fields": fields}
    envelope = {
        "type": "record",
        "name": "Envelope",
        "namespace": "db.t",
        "fields": [
            {"name": "before", "type": ["null", row]},
            {"name": "after", "type": ["null", "Value"]},
            {"name": "op", "type": "string"},
        ],
    }
    plain = {"type": "record", "name": "Plain", "fields": [{"name": "n", "type": "int"}]}
    change = {"before": None, "after": {"d": 19_863, "m": Decimal(1250)}, "op": "c"}
    values = [
        framed(registry.add(json.dumps(envelope), "AVRO"), avro(envelope, change)),
        framed(registry.add(json.dumps(plain), "AVRO"), avro(plain, {"n": 1})),
    ]
    found = reader(registry, "avro").texts(values)
    assert found.schemas is not None
    assert found.schemas.null_count == 1
    raw = RawBatch(
        0, 1, pa.array(found.texts[:1], pa.binary()), np.zeros(1, np.int64), np.zeros(1, np.int64),
        schemas=found.schemas[:1],
    )  # fmt: skip
    kept = CollectionSettings(envelope=DEBEZIUM)
    (rows,) = builder_of(
        Collection("c", 1, "m", settings=kept), "kafka1", 0, TailerSettings(), ()
    ).build(raw)
    assert rows.table.column("_doc").to_pylist() == ['{"d":"2024-05-20","m":"1250"}']
    assert {"date:d", "decimal(38,0):m"} <= set(rows.table.column_names)


def test_avro_values_get_their_logical_types(registry) -> None:
    money = {"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 2}
    fields = [
        {"name": "day", "type": ["null", {"type": "int", "logicalType": "date"}]},
        {"name": "fees", "type": {"type": "map", "values": money}},
    ]
    schema = {"type": "record", "name": "Order", "fields": fields}
    value = avro(schema, {"day": 19_863, "fees": {"tax": Decimal("0.10")}})
    found = reader(registry, "avro").texts(
        [framed(registry.add(json.dumps(schema), "AVRO"), value)]
    )
    zero = np.zeros(1, np.int64)
    raw = RawBatch(0, 1, pa.array(found.texts, pa.binary()), zero, zero, schemas=found.schemas)
    builder = builder_of(Collection("c", 1), "kafka1", 0, TailerSettings(), ())
    assert builder.build(raw)[0].table.column_names[-2:] == ["date:day", "decimal(38,2):fees.tax"]


def test_avro_schemas_refer_to_others_and_change(registry: RegisteredSchemas) -> None:
    inner = {"type": "record", "name": "Inner", "fields": [{"name": "n", "type": "int"}]}
    outer = {"type": "record", "name": "Outer", "fields": [{"name": "inner", "type": "Inner"}]}
    later = {"type": "record", "name": "Outer", "fields": [{"name": "other", "type": "string"}]}
    registry.add(json.dumps(inner), "AVRO", subject="Inner")
    first = registry.add(json.dumps(outer), "AVRO", "Inner")
    second = registry.add(json.dumps(later), "AVRO")
    named: dict[str, object] = {}
    fastavro.parse_schema(inner, named_schemas=named)
    values = [
        framed(first, avro(outer, {"inner": {"n": 3}}, named)),
        framed(second, avro(later, {"other": "x"})),
    ]
    found = reader(registry, "avro").texts(values * 2)
    assert documents(found) == [{"inner": {"n": 3}}, {"other": "x"}] * 2


def test_a_value_that_does_not_match_its_schema_is_rejected_alone(
    registry: RegisteredSchemas,
) -> None:
    number = registry.add(json.dumps(EVENT), "AVRO")
    good = framed(number, avro(EVENT, VALUE))
    bad = [
        good[:-1],
        good + b"\0",
        b"{}",
        b"\0\0",
        b"\1" + good[1:],
        framed(number, b"\xff" * 30),
        framed(99, good[5:]),
        framed(registry.add("not a schema", "AVRO"), b"\0"),
    ]
    found = reader(registry, "avro").texts([good, *bad, good])
    assert sorted(found.reasons) == list(range(1, len(bad) + 1))
    assert "bytes are left over" in found.reasons[2]
    assert "does not begin with the number of a schema" in found.reasons[3]
    assert "the schema registry has no schema 99" in found.reasons[7]
    assert "is no Avro schema" in found.reasons[8]
    assert documents(found)[0] is not None
    assert documents(found)[0] == documents(found)[-1]


@settings(max_examples=volume.cases(200))
@given(st.binary(max_size=60))
def test_arbitrary_bytes_do_not_crash_a_decoder(
    registry: RegisteredSchemas, decoders: list[tuple[ValueFormat, int]], payload: bytes
) -> None:
    for subject, number in decoders:
        found = subject.texts([framed(number, payload), payload])
        assert len(found.texts) == 2
        assert all(isinstance(one, dict) for one in documents(found) if one is not None)


def test_keys_with_a_schema_decode_like_plain_keys(registry: RegisteredSchemas) -> None:
    record = {"type": "record", "name": "K", "fields": [{"name": "a", "type": "long"}]}
    numbers = [registry.add(json.dumps(schema), "AVRO") for schema in (record, "string", "long")]
    url = TopicUrl("a:9092", "t", "avro", registry.url, keys="schema")
    _, subject = KafkaClients(KafkaSettings(timeout_s=WAIT_S_MAX)).formats(url)
    assert subject is not None
    keys: list[bytes | None] = [
        framed(number, avro(schema, value))
        for number, schema, value in zip(
            numbers, (record, "string", "long"), ({"a": 7}, 'é"', 7), strict=True
        )
    ]
    texts, reasons = subject.texts(pa.array([*keys, None, b"plain"], pa.binary()))
    assert texts.to_pylist() == [b'{"a":7}', 'é"'.encode(), b"7", None, None]
    assert reasons == {4: "the record's key: the record does not begin with the number of a schema"}


def test_an_unavailable_registry_stalls_reading_and_loses_nothing() -> None:
    with registry_server() as gone:
        url = gone.url.replace("//", "//user:secret@")
    subject = KafkaClients(KafkaSettings(timeout_s=1.0)).formats(
        TopicUrl("a:9092", "t", "avro", url)
    )[0]
    with pytest.raises(AlderError, match="can't fetch schema 1 from") as caught:
        subject.texts([framed(1, b"x")])
    assert caught.value.reason is Reason.UNAVAILABLE
    assert "secret" not in caught.value.message


def proto_file() -> descriptor_pb2.FileDescriptorProto:
    """What protoc makes of a file with three messages, the third of which is used."""
    file = descriptor_pb2.FileDescriptorProto(name="event.proto", package="p", syntax="proto3")
    file.dependency.append("google/protobuf/timestamp.proto")
    file.message_type.add(name="First")
    file.message_type.add(name="Second")
    event = file.message_type.add(name="Event")
    level = file.enum_type.add(name="Level")
    level.value.add(name="LOW", number=0)
    level.value.add(name="HIGH", number=1)
    kinds = descriptor_pb2.FieldDescriptorProto
    one, many = kinds.LABEL_OPTIONAL, kinds.LABEL_REPEATED
    inner = event.nested_type.add(name="Inner")
    inner.field.add(name="n", number=1, type=kinds.TYPE_INT32, label=one)
    entry = event.nested_type.add(name="LevelsEntry")
    entry.options.map_entry = True
    entry.field.add(name="key", number=1, type=kinds.TYPE_BOOL, label=one)
    entry.field.add(name="value", number=2, type=kinds.TYPE_ENUM, type_name=".p.Level", label=one)
    for number, (name, kind, label, type_name) in enumerate(
        (
            ("id", kinds.TYPE_INT64, one, ""),
            ("text", kinds.TYPE_STRING, one, ""),
            ("raw", kinds.TYPE_BYTES, one, ""),
            ("ratios", kinds.TYPE_DOUBLE, many, ""),
            ("inner", kinds.TYPE_MESSAGE, many, ".p.Event.Inner"),
            ("level", kinds.TYPE_ENUM, one, ".p.Level"),
            ("levels", kinds.TYPE_MESSAGE, many, ".p.Event.LevelsEntry"),
            ("at", kinds.TYPE_MESSAGE, one, ".google.protobuf.Timestamp"),
            ("absent", kinds.TYPE_MESSAGE, one, ".p.Event.Inner"),
        ),
        start=1,
    ):
        made = event.field.add(name=name, number=number, type=kind, label=label)
        if type_name:
            made.type_name = type_name
    return file


def test_protobuf_values_are_converted_losslessly(registry: RegisteredSchemas) -> None:
    file = proto_file()
    text = base64.b64encode(file.SerializeToString()).decode()
    number = registry.add(text, "PROTOBUF")
    pool = descriptor_pool.DescriptorPool()
    stamp = descriptor_pb2.FileDescriptorProto()
    timestamp_pb2.DESCRIPTOR.CopyToProto(stamp)
    pool.Add(stamp)
    pool.Add(file)
    event = message_factory.GetMessageClass(pool.FindMessageTypeByName("p.Event"))
    message = event(
        id=2**62 + 1, raw=b"\xff", ratios=[1.5, float("nan")], level=1, levels={True: 1, False: 7}
    )
    message.inner.add(n=3)
    message.at.FromJsonString("2024-01-02T03:04:05.678901Z")
    payload = message.SerializeToString()
    third, nested = b"\x02\x04", b"\x04\x04\x00"
    subject = reader(registry, "protobuf")
    found = subject.texts([framed(number, third + payload), framed(number, nested + b"\x08\x05")])
    assert found.reasons == {}
    assert documents(found) == [
        {
            "id": 2**62 + 1,
            "text": "",
            "raw": base64.b64encode(b"\xff").decode(),
            "ratios": [1.5, "NaN"],
            "inner": [{"n": 3}],
            "level": "HIGH",
            "levels": {"true": "HIGH", "false": 7},
            "at": "2024-01-02T03:04:05.678901Z",
        },
        {"n": 5},
    ]
    bad = [third + payload[:-1], b"\x02\x0a", b"\x7f" * 12, b"\x02", b"\x02\x04\xff\xff"]
    refused = subject.texts([framed(number, value) for value in bad])
    assert sorted(refused.reasons) == [0, 1, 2, 3, 4]
    assert all(
        "Protobuf schema" in why or "header" in why or "name a message" in why
        for why in refused.reasons.values()
    )


@pytest.fixture(scope="module")
def decoders(registry: RegisteredSchemas) -> list[tuple[ValueFormat, int]]:
    text = base64.b64encode(proto_file().SerializeToString()).decode()
    return [
        (reader(registry, "avro"), registry.add(json.dumps(EVENT), "AVRO")),
        (reader(registry, "protobuf"), registry.add(text, "PROTOBUF")),
    ]


def test_a_union_of_references_has_several_event_types(registry: RegisteredSchemas) -> None:
    kinds = [
        {"type": "record", "name": f"shop.{name}", "fields": [{"name": name, "type": "int"}]}
        for name in ("Paid", "Sent")
    ]
    names = [kind["name"] for kind in kinds]
    for kind in kinds:
        registry.add(json.dumps(kind), "AVRO", subject=kind["name"])
    number = registry.add(json.dumps(names), "AVRO", *names)
    events = [{"Sent": 1}, {"Paid": 2}]
    found = reader(registry, "avro").texts([framed(number, avro(kinds, one)) for one in events])
    assert documents(found) == events


def test_files_that_clients_have_built_in_are_known(registry: RegisteredSchemas) -> None:
    imports = [
        "confluent/meta",
        "confluent/type/decimal",
        "google/type/date",
        "google/protobuf/descriptor",
    ]
    file = descriptor_pb2.FileDescriptorProto(dependency=[f"{name}.proto" for name in imports])
    order = file.message_type.add(name="Order")
    fields = {
        "price": decimal_pb2.Decimal(value=(-1250).to_bytes(2, signed=True), scale=2),
        "day": date_pb2.Date(year=2024, month=5, day=20),
    }
    payload = b"\0"
    for number, (name, value) in enumerate(fields.items(), 1):
        order.field.add(name=name, number=number, type_name=f".{value.DESCRIPTOR.full_name}")
        payload += bytes([number << 3 | 2, value.ByteSize()]) + value.SerializeToString()
    schema = registry.add(base64.b64encode(file.SerializeToString()).decode(), "PROTOBUF")
    found = reader(registry, "protobuf").texts([framed(schema, payload)])
    assert documents(found) == [{"price": "-12.50", "day": {"year": 2024, "month": 5, "day": 20}}]
