"""A record on which a decoder fails goes to quarantine, however the records are batched."""

import json
from decimal import Decimal

import duckdb
import numpy as np
import pyarrow as pa
import pytest

from alder.catalog.model import Collection, CollectionSettings
from alder.common_errors import unavailable
from tailer.decode import DecodeLimits, JsonDecoder, TableDecoder
from tailer.decode.failures import UNDECODABLE
from tailer.decode.json import sent_types
from tailer.rows import row_builder
from tailer.rows.factory import builder_of
from tailer.rows.patched_documents import MergedDocuments
from tailer.settings import TailerSettings
from tailer.sources.kafka.values import Texts, decode_values
from tailer.sources.model import RawBatch

PLAIN = Collection("t", 1)
COLLECTIONS = {
    "plain": PLAIN,
    "keyed": Collection("t", 1, key_path="n"),
    "transformed": Collection(
        "t", 1, settings=CollectionSettings(transform_sql="SELECT _doc FROM _input")
    ),
}
POISON = b'{"n": 0, "poison": 1}'


def batch(records, types=None):
    offsets = np.arange(len(records), dtype=np.int64)
    records = records if isinstance(records, pa.Table) else pa.array(records, pa.binary())
    return RawBatch(0, len(records), records, offsets, offsets + 5, types=types, leader_epoch=3)


def outcome(collection, raw, size, settings=None):
    """The rows, quarantined records and first offsets of fields, for batches of ``size``."""
    builder, offset = builder_of(collection, "log", 0, settings or TailerSettings(), ()), 0
    stored, refused, fields = [], [], {}
    while offset < raw.end:
        for rows in builder.build(raw.since(offset).before(min(offset + size, raw.end))):
            assert rows.range.begin == offset
            offset = rows.range.end
            for row in rows.table.to_pylist():
                stored.append({name: value for name, value in row.items() if value is not None})
            refused += rows.quarantine.to_pylist()
            fields = {path: seen.offset for path, seen in rows.first_seen.items()} | fields
    return stored, [(one["offset"], one["reason"], one["value"]) for one in refused], fields


def fail_on_poison(monkeypatch, error):
    decode = JsonDecoder.decode

    def failing(self, values, **options):
        decoded = decode(self, values, **options)
        if b"poison" in b"".join(values.cast(pa.binary()).to_pylist()):
            raise error
        return decoded

    monkeypatch.setattr(JsonDecoder, "decode", failing)


@pytest.mark.slow
@pytest.mark.parametrize("kind", COLLECTIONS)
def test_only_the_failing_records_go_to_quarantine_in_batches_of_any_size(monkeypatch, kind):
    fail_on_poison(monkeypatch, KeyError("the text of a library"))
    records = [b'{"n": %d, "f%d": true}' % (n, n // 4) for n in range(12)]
    records[0] = records[6] = records[7] = records[11] = POISON
    whole, *others = (outcome(COLLECTIONS[kind], batch(records), size) for size in (12, 5, 1))
    stored, refused, fields = whole
    assert others == [whole, whole]
    assert [row["_offset"] for row in stored] == [1, 2, 3, 4, 5, 8, 9, 10]
    assert refused == [(offset, UNDECODABLE, POISON) for offset in (0, 6, 7, 11)]
    assert fields == {"n": 1, "f0": 1, "f1": 4, "f2": 8}


def test_fields_keep_their_columns_after_a_failure_at_the_field_limit(monkeypatch):
    fail_on_poison(monkeypatch, KeyError())
    records = [b'{"a": 1, "b": 1}', POISON, b'{"c": 1, "b": 2}']
    settings = TailerSettings(decode=DecodeLimits(collection_fields_max=2))
    last = outcome(PLAIN, batch(records), 3, settings)[0][-1]
    assert {name for name in last if ":" in name} == {"int:b"}


@pytest.mark.slow
def test_a_call_with_many_failing_records_ends_early(monkeypatch):
    fail_on_poison(monkeypatch, KeyError())
    built = builder_of(PLAIN, "log", 0, TailerSettings(), ()).build(batch([POISON] * 1_000))
    assert (built[-1].range.end, {rows.leader_epoch for rows in built}) == (32, {3})


@pytest.mark.parametrize(
    "error",
    [
        MemoryError(),
        pa.ArrowMemoryError(),
        OSError(24, "Too many open files"),
        RuntimeError("can't start new thread"),
        duckdb.OutOfMemoryException(),
        unavailable("the registry is down"),
    ],
)
def test_a_temporary_error_quarantines_nothing(monkeypatch, error):
    fail_on_poison(monkeypatch, error)
    with pytest.raises(type(error)):
        outcome(PLAIN, batch([b"{}", POISON]), 2)


def test_an_error_that_no_record_causes_quarantines_nothing(monkeypatch):
    monkeypatch.setattr(row_builder, "event_times", lambda *_: 1 / 0)
    with pytest.raises(ZeroDivisionError):
        outcome(PLAIN, batch([b"{}", b"{}"]), 2)


def test_an_error_that_does_not_repeat_quarantines_nothing(monkeypatch):
    times, errors = row_builder.event_times, [KeyError()]

    def failing_once(*arguments):
        if errors:
            raise errors.pop()
        return times(*arguments)

    monkeypatch.setattr(row_builder, "event_times", failing_once)
    stored, refused, _ = outcome(PLAIN, batch([b"{}"]), 1)
    assert (len(stored), refused) == (1, [])


def test_a_typed_row_is_quarantined_as_json(monkeypatch):
    decode = TableDecoder.decode

    def failing(self, rows):
        if 0 in rows["n"].to_pylist():
            raise ZeroDivisionError
        return decode(self, rows)

    monkeypatch.setattr(TableDecoder, "decode", failing)
    stored, refused, _ = outcome(PLAIN, batch(pa.table({"n": [1, 0, 2]})), 3)
    assert ([row["int:n"] for row in stored], refused) == ([1, 2], [(1, UNDECODABLE, b'{"n":0}')])


def test_a_value_that_a_leaf_would_refuse_goes_to_quarantine(monkeypatch):
    monkeypatch.setitem(sent_types._READ, "time", "try_cast({0} AS TIME)")
    records = [b'{"t": "23:00:00"}', b'{"t": "24:00:00"}']
    stored, refused, _ = outcome(PLAIN, batch(records, declared(2, t="time")), 2)
    assert (len(stored), refused) == (1, [(1, UNDECODABLE, records[1])])


def test_a_patched_document_on_which_the_decoder_fails_has_no_columns(monkeypatch):
    fail_on_poison(monkeypatch, KeyError())
    documents = pa.array(['{"n": 1}', POISON.decode(), '{"m": 2}'])
    table, is_incomplete = MergedDocuments(DecodeLimits(), PLAIN, ()).columns(
        documents, np.arange(3)
    )
    assert table.drop_columns("_time").to_pydict() == {
        "int:m": [None, None, 2],
        "int:n": [1, None, None],
    }
    assert (table["_time"].cast(pa.int64()).to_pylist(), is_incomplete) == ([0, 1, 2], True)


def test_a_kafka_value_on_which_its_format_fails_is_rejected():
    class Format:
        def texts(self, values):
            if POISON in values:
                raise self.error
            reasons = {index: "refused" for index, value in enumerate(values) if value == b"x"}
            return Texts(values, reasons, types=pa.array([value.decode() for value in values]))

    Format.error = KeyError()
    found = decode_values(Format(), [b"1", POISON, b"3", b"x", b"5"])
    assert (found.texts, found.schemas) == ([b"1", b"", b"3", b"x", b"5"], None)
    assert found.reasons == {1: UNDECODABLE, 3: "refused"}
    assert found.types.to_pylist() == ["1", None, "3", "x", "5"]
    Format.error = MemoryError()
    with pytest.raises(MemoryError):
        decode_values(Format(), [POISON])


def declared(count, **types):
    return pa.repeat(json.dumps(types), count)


@pytest.mark.parametrize("digits", [39, 40, 76, 77, 78, 120])
@pytest.mark.parametrize("sign", ["", "-"])
def test_an_integer_too_long_for_its_declared_type_keeps_its_digits_as_text(digits, sign):
    numbers = [f"{sign}{'9' * 38}", f"{sign}1{'0' * (digits - 1)}", f"{sign}{'3' * digits}"]
    records = [b'{"h": %s}' % number.encode() for number in numbers]
    stored, refused, _ = outcome(PLAIN, batch(records, declared(3, h="decimal(38,0)")), 3)
    values = [[value for name, value in row.items() if name.endswith(":h")] for row in stored]
    assert values == [[Decimal(numbers[0])], [numbers[1]], [numbers[2]]]
    assert ([row["_doc"].encode() for row in stored], refused) == (records, [])
