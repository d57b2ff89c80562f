"""Key changes, typed keys and omitted values, in records of the form that Debezium writes."""

import io
import json
from base64 import b64encode
from decimal import Decimal
from random import Random

import fastavro
import pytest
from deployment import standalone
from kafka_cluster import Record
from schema_registry import registry_server
from topics import read_up_to
from waiting import eventually

from alder.catalog.model import DEBEZIUM, CollectionSettings

UNSENT = "__debezium_unavailable_value"
DECIMAL = {"name": "org.apache.kafka.connect.data.Decimal", "parameters": {"scale": "2"}}
DATE = {"name": "io.debezium.time.Date"}
ENVELOPE = CollectionSettings(envelope=DEBEZIUM)
PLAIN = CollectionSettings()


@pytest.fixture(scope="module")
def connection(tmp_path_factory):
    deployment = standalone(tmp_path_factory.mktemp("debezium"), {})
    deployment.start()
    try:
        with deployment.connect() as opened:
            yield opened
    finally:
        deployment.stop()


@pytest.fixture
def load(kafka, connection):
    def run(name, records, settings=PLAIN, options="format=connect"):
        topic = kafka.new_topic()
        kafka.produce(topic, records)
        urls = [kafka.url(topic, options)]
        connection.create_collection(
            name, key_path="id", shards=2, settings=settings, source_urls=urls
        )
        eventually(read_up_to(connection, name, len(records)), f"reading {name}")
        rows = connection.execute(f"SELECT _doc FROM {name}").fetchall()
        documents = sorted((json.loads(text) for (text,) in rows), key=lambda row: row["id"])
        return documents, [entry.reason for entry in connection.quarantine(name)]

    return run


def text(value):
    return json.dumps(value).encode()


def with_schema(payload, kind, has_envelope=False):
    row = {"type": "struct", "fields": [{"field": "id", **kind}]}
    schema = {"type": "struct", "fields": [{"field": "after", **row}]} if has_envelope else row
    return text({"schema": schema, "payload": payload})


def unscaled(cents):
    return b64encode(cents.to_bytes((cents + (cents < 0)).bit_length() // 8 + 1, signed=True))


def change(cents, values, other_cents=None, lsn=None, run=b"first"):
    """The record of a row whose key is a decimal; without values, that of its deletion.

    With ``lsn`` it has an envelope, and with ``other_cents`` it is one half of a key change.
    """
    key, has_envelope = {"id": unscaled(cents).decode()}, lsn is not None
    row = values and key | values
    if has_envelope:
        row = {"op": "u", "after": row} if row else {"op": "d", "before": key, "after": None}
        row["source"] = {"lsn": lsn}
    headers = [("__debezium.context.runId", run)]
    if other_cents is not None:
        name = "__debezium.oldkey" if values else "__debezium.newkey"
        headers.append((name, b'{"id":%.2f}' % (other_cents / 100)))
    return Record(with_schema(row, DECIMAL, has_envelope), with_schema(key, DECIMAL), headers)


def move(old, new, values, **options):
    return [change(old, None, new, **options), change(new, values, old, **options)]


@pytest.mark.parametrize("has_envelope", [True, False])
def test_generated_changes_reproduce_their_table(load, has_envelope):
    random, table, records = Random(has_envelope), {}, []
    for step in range(3_000):
        key, new = random.randrange(-400, 400), random.randrange(-400, 400)
        values, lsn = {name: f"{name}{step}" for name in "ab"}, step if has_envelope else None
        if key in table and random.random() < 0.2:
            del table[key]
            records.append(change(key, None, lsn=lsn))
            continue
        sent = {n: UNSENT if key in table and random.random() < 0.8 else values[n] for n in "ab"}
        table[key] = {n: table[key][n] if sent[n] == UNSENT else sent[n] for n in "ab"}
        if new not in table and UNSENT in sent.values():
            table[new] = table.pop(key)
            records += move(key, new, sent, lsn=lsn)
        else:
            records.append(change(key, sent, lsn=lsn))
    settings, options = (ENVELOPE, "") if has_envelope else (PLAIN, "format=connect")
    expected = [{"id": key / 100} | table[key] for key in sorted(table)]
    assert load(f"generated_{has_envelope}".lower(), records, settings, options) == (expected, [])


@pytest.mark.parametrize("has_envelope", [True, False])
def test_keys_that_are_swapped_again_after_a_crash_never_get_each_others_values(load, has_envelope):
    records = [change(n * 100, {"a": n}, lsn=n if has_envelope else None) for n in (1, 2)]
    for run in (b"first", b"second"):
        for lsn, (old, new) in enumerate([(100, 300), (200, 100), (300, 200)], 3):
            records += move(old, new, {"a": UNSENT}, lsn=lsn if has_envelope else None, run=run)
    if has_envelope:
        swapped = [{"id": 1, "a": 2}, {"id": 2, "a": 1}]
        assert load("swapped", records, ENVELOPE, "") == (swapped, [])
    else:
        documents, reasons = load("swapped_flat", records)
        assert (documents, len(reasons)) == ([], 3)


def test_a_key_change_goes_to_quarantine_unless_its_partition_has_the_old_row(load):
    lacking = {"a": UNSENT}
    records = [change(100, lacking, 900), change(100, lacking)]
    # The deletion went to a new partition, and so may other changes of the old key.
    records += [change(200, {"a": "outdated"}), change(300, lacking, 200)]
    documents, reasons = load("lost", records)
    assert documents == [{"id": 2, "a": "outdated"}]
    assert ["REPLICA IDENTITY FULL" in reason for reason in reasons] == [True] * 3


def test_a_key_change_in_avro(load):
    key = {
        "name": "id",
        "type": {"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 2},
    }
    with registry_server() as registry:

        def encode(row):
            fields = [key, {"name": "a", "type": "string"}][: len(row)]
            schema, data = {"type": "record", "name": "r", "fields": fields}, io.BytesIO()
            fastavro.schemaless_writer(data, schema, row)
            return b"\0" + registry.add(json.dumps(schema), "AVRO").to_bytes(4) + data.getvalue()

        old, new = {"id": Decimal("1.50")}, {"id": Decimal("2.00")}
        records = [Record(encode(old | {"a": "kept"}), encode(old)), Record(None, encode(old))]
        header = "__debezium.oldkey", b'{"id":1.50}'
        records.append(Record(encode(new | {"a": UNSENT}), encode(new), (header,)))
        options = f"format=avro&registry={registry.url}&keys=schema"
        found = load("in_avro", records, CollectionSettings(deleted_path="__deleted"), options)
    assert found == ([{"id": "2.00", "a": "kept"}], [])


def test_tombstones_delete_dates_and_a_key_without_its_schema_is_refused(load):
    rows = [with_schema({"id": day}, DATE) for day in range(3)]
    records = [Record(rows[0], rows[0]), Record(rows[1], rows[1]), Record(None, rows[0])]
    documents, (reason,) = load("dates", [*records, Record(rows[2], text({"id": 2}))])
    assert documents == [{"id": "1970-01-02"}]
    assert "key.converter.schemas.enable" in reason


def test_a_collection_that_keeps_no_values_refuses_placeholders(load):
    rows = [{"id": 1, "a": UNSENT}, {"id": 2, "a": f"it mentions {UNSENT}"}]
    records = [Record(text(row), text({"id": row["id"]})) for row in rows]
    documents, (reason,) = load("schemaless", records, options="")
    assert documents == rows[1:]
    assert "--deleted __deleted" in reason


@pytest.mark.parametrize("flag", ["", "__deleted"])
def test_a_row_that_is_marked_as_deleted_deletes_its_key(connection, flag):
    name, settings = f"marked{flag}", CollectionSettings(deleted_path=flag)
    connection.create_collection(name, key_path="id", settings=settings)
    token = connection.append(
        name, [{"id": 1, "__deleted": "false"}, {"id": 2, "__deleted": "true"}]
    )
    assert connection.execute(f"SELECT id FROM {name}", min_positions=token).fetchall() == [(1,)]
