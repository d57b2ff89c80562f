"""Dates, times and decimals of a database, by the schema that a connector writes around them."""

import base64
import json
from decimal import Decimal

import numpy as np
import pyarrow as pa
import pytest
import volume
from hypothesis import given, settings
from hypothesis import strategies as st

from alder.catalog.baseline import KeyForm
from alder.catalog.model import DEBEZIUM, Collection, CollectionSettings
from tailer.decode.connect_values import convert
from tailer.decode.engine import Engine
from tailer.rows.factory import builder_of
from tailer.settings import TailerSettings
from tailer.sources.model import RawBatch

ENGINE = Engine()
TIME, CONNECT = "io.debezium.time.", "org.apache.kafka.connect.data."
MOMENT_MS = 1_716_199_868_633


def encoded(number: int) -> str:
    size = number.bit_length() // 8 + 1
    return base64.b64encode(number.to_bytes(size, signed=True)).decode()


def one(value: object, name: str, **schema: object) -> str:
    """The JSON text of a value of this semantic type."""
    whole = {"type": "int64", "name": name, **schema}
    return convert(pa.array([json.dumps(value)]), whole, ENGINE)[0].as_py()


@pytest.mark.parametrize(
    ("name", "value", "expected"),
    [
        (f"{TIME}Date", 19_863, '"2024-05-20"'),
        (f"{TIME}Time", 36_668_633, '"10:11:08.633"'),
        (f"{TIME}MicroTime", 36_668_633_001, '"10:11:08.633001"'),
        (f"{TIME}NanoTime", 36_668_633_001_000, '"10:11:08.633001"'),
        (f"{TIME}Timestamp", MOMENT_MS, '"2024-05-20 10:11:08.633"'),
        (f"{TIME}MicroTimestamp", MOMENT_MS * 1_000 + 1, '"2024-05-20 10:11:08.633001"'),
        (f"{TIME}NanoTimestamp", MOMENT_MS * 10**6 + 1, '"2024-05-20 10:11:08.633000001"'),
        (f"{TIME}ZonedTimestamp", "2024-05-20T10:11:08Z", '"2024-05-20T10:11:08Z"'),
        (f"{CONNECT}Date", -1, '"1969-12-31"'),
        (f"{CONNECT}Time", 0, '"00:00:00"'),
        (f"{CONNECT}Timestamp", 0, '"1970-01-01 00:00:00"'),
        (f"{TIME}Date", None, "null"),
        (f"{TIME}MicroTime", -5, "-5"),
        (f"{TIME}Date", 1 << 40, str(1 << 40)),
        (f"{TIME}Timestamp", "soon", '"soon"'),
    ],
)
def test_times_become_strings_and_invalid_values_are_unchanged(
    name: str, value: object, expected: str
) -> None:
    assert one(value, name) == expected


@settings(max_examples=volume.cases(50), deadline=None, derandomize=True)
@given(st.integers(-(10**40), 10**40), st.integers(0, 20))
def test_decimals_keep_all_digits(unscaled: int, scale: int) -> None:
    expected = Decimal(f"{unscaled}e-{scale}")
    found = one(encoded(unscaled), f"{CONNECT}Decimal", parameters={"scale": str(scale)})
    assert json.loads(found, parse_int=Decimal, parse_float=Decimal) == expected
    value = {"scale": scale, "value": encoded(unscaled)}
    assert one(value, "io.debezium.data.VariableScaleDecimal", type="struct") == found


def test_lists_and_objects_are_converted_within_and_keep_their_order() -> None:
    day = {"type": "int32", "name": f"{TIME}Date"}
    inner = {"field": "o", "type": "struct", "fields": [{"field": "d", **day}]}
    schema = {"type": "struct", "fields": [{"field": "l", "type": "array", "items": day}, inner]}
    texts = ['{"x":"é,\\"","l":[1,null,2],"b":1}', '{"o":{"d":0,"e":0},"l":[]}', "{}", "null", None]
    assert convert(pa.array(texts), schema, ENGINE).to_pylist() == [
        '{"x":"é,\\"","l":["1970-01-02",null,"1970-01-03"],"b":1}',
        '{"o":{"d":"1970-01-01","e":0},"l":[]}',
        *texts[2:],
    ]


@pytest.mark.slow
@pytest.mark.parametrize("form", KeyForm)
@pytest.mark.parametrize("wrapped", [True, False])
def test_the_day_of_a_row_is_its_event_time(wrapped: bool, form: KeyForm) -> None:
    fields = [
        {"field": "id", "type": "bytes", "name": f"{CONNECT}Decimal", "parameters": {"scale": "0"}},
        {"field": "day", "type": "int32", "name": f"{TIME}Date"},
    ]
    rows = [{"type": "struct", "fields": fields, "field": name} for name in ("before", "after")]
    row = {"id": encoded(7) if wrapped else 7, "day": 19_863}
    changes = [{"op": "c", "before": None, "after": row}, {"op": "d", "before": row, "after": None}]
    if wrapped:
        schema = {"type": "struct", "fields": rows}
        changes = [{"schema": schema, "payload": change} for change in changes]
    offsets = np.arange(2)
    values = pa.array([json.dumps(change).encode() for change in changes])
    kept = CollectionSettings(envelope=DEBEZIUM)
    collection = Collection("c", 1, "id", "day", settings=kept, key_form=form)
    raw = RawBatch(0, 2, values, offsets, offsets)
    (made,) = builder_of(collection, "log", 0, TailerSettings(), ()).build(raw)
    time_us = made.table.column("_time").cast(pa.int64())[0].as_py()
    assert time_us == 19_863 * 86_400_000_000
    key = encoded(7) if wrapped and form is KeyForm.VERBATIM else "7"
    assert made.table.column("_key").to_pylist() == [key, key]
