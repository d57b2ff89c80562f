"""Declared types: a value that fits gets its declared type, and others keep their JSON type."""

import datetime as dt
import json
import math
from decimal import Decimal

import pyarrow as pa
import pytest
import volume
from hypothesis import given, settings
from hypothesis import strategies as st

from tailer.decode import JsonDecoder
from tailer.decode.engine import Engine
from tailer.decode.json.sent_types import with_sent_types

ENGINE = Engine()
NOON = dt.datetime(2026, 1, 31, 12)
CASES = [
    ("date", '"2026-01-31"', dt.date(2026, 1, 31)),
    ("date", '"2026-01-31 12:00"', None),
    ("date", "5", None),
    ("time", '"12:00:00.000001"', dt.time(12, 0, 0, 1)),
    ("time", '"12:00:00.0000001"', None),
    ("timestamp", '"2026-01-31T12:00:00"', NOON),
    ("timestamp", '"2026-01-31 13:00:00+01"', NOON),
    ("timestamp", '"2026-01-31T12:00:00.1234567Z"', None),
    ("timestamp", '"soon"', None),
    ("interval", '"1 year 1 month -2 days 25:00:00.5"', (13, -2, 90_000_500_000_000)),
    ("interval", '"-2562047:47:16.854775"', (0, 0, 808 - 2**63)),
    ("interval", '"2562047:47:16.854776"', None),
    ("interval", '"00:00:00.0000001"', None),
    ("interval", '"9999999999 days"', None),
    ("interval", '"5"', None),
    ("interval", '""', None),
    ("list<interval>", '["1 day",null]', [(0, 1, 0), None]),
    ("binary", '"a\\\\xFF"', b"a\xff"),
    ("binary", '"\\\\xF"', None),
    ("base64", '"/w=="', b"\xff"),
    ("base64", '"/w"', None),
    ("float", '"-Infinity"', -math.inf),
    ("float", '"1.5"', None),
    ("decimal(3,2)", "1.10", Decimal("1.10")),
    ("decimal(3,2)", "-9", Decimal("-9.00")),
    ("decimal(3,2)", '"1.10"', Decimal("1.10")),
    ("decimal(3,2)", "10.0", None),
    ("decimal(3,2)", "1.005", None),
    ("decimal(3,2)", '"x"', None),
    ("decimal(3,2)", "true", None),
    ("decimal(38,2)", "123456789012345678.25", Decimal("123456789012345678.25")),
    ("decimal(38,2)", "123456789012345678.255", None),
    ("decimal(38,2)", "1e300", None),
    ("decimal(38,0)", '"18446744073709551615"', Decimal(2**64 - 1)),
    ("decimal(38,2)", "-184467440737095516.14", Decimal("-184467440737095516.14")),
    ("decimal(19,0)", "18446744073709551615", None),
    ("decimal(20,0)", "12345678901234567890", Decimal(12345678901234567890)),
    ("list<date>", '["2026-01-31",null]', [dt.date(2026, 1, 31), None]),
    ("list<date>", '["2026-01-31","soon"]', None),
    ("list<int>", "[]", []),
    ("list<int>", "[null]", [None]),
    ("list<float>", '[1.5,"Infinity"]', [1.5, math.inf]),
    ("list<decimal(3,2)>", "[1.1,null]", [Decimal("1.10"), None]),
    ("list<decimal(3,2)>", "[1.1,1.005]", None),
    ("json", "[]", "[]"),
    ("json", '{"a":1,"b":{"c":null}}', None),
    ("json", '{"a":null}', None),
    ("json", "5", None),
]


def typed(documents: list[str], types: list[str | None]) -> pa.Table:
    decoded = JsonDecoder().decode(pa.array(documents, pa.string()))
    assert len(decoded.kept) == len(documents)
    told = pa.array(types, pa.string())
    return with_sent_types(decoded, pa.array(documents, pa.string()), told, ENGINE).batch


@pytest.mark.slow
@pytest.mark.parametrize(("tag", "value", "expected"), CASES, ids=str)
def test_a_value_that_fits_gets_its_declared_type(tag: str, value: str, expected: object) -> None:
    document = f'{{"o":{{"v":{value}}}}}'
    plain = typed([document], [None])
    columns = typed([document], [json.dumps({"o.v": tag, "o": "date", "none": tag})])
    if expected is None:
        assert columns == plain
    else:
        stored = tag.replace("base64", "binary")
        assert columns.to_pydict() == {f"{stored}:o.v": [expected]}


def test_a_map_that_is_declared_as_json_has_member_columns() -> None:
    documents = pa.array(['{"n":1,"m":{"a":1,"b":null}}', '{"m":{"c":{"d":2}}}', '{"m":{"a":3}}'])
    types = pa.array(['{"m":"json"}', '{"m":"json"}', None])
    decoded = with_sent_types(JsonDecoder().decode(documents), documents, types, ENGINE)
    assert decoded.batch.to_pydict() == {
        "int:m.a": [1, None, 3],
        "int:m.c.d": [None, 2, None],
        "int:n": [1, None, None],
    }
    assert [(one.path, one.row) for one in decoded.first_seen] == [
        ("n", 0),
        ("m.a", 0),
        ("m.b", 0),
        ("m.c.d", 1),
    ]


@pytest.mark.slow
@settings(max_examples=volume.cases(30), deadline=None)
@given(st.lists(st.tuples(st.sampled_from(CASES), st.booleans()), min_size=1, max_size=12))
def test_a_value_does_not_depend_on_the_records_beside_it(
    chosen: list[tuple[tuple[str, str, object], bool]],
) -> None:
    documents = [f'{{"v":{value}}}' for (_, value, _), _ in chosen]
    types = [f'{{"v":"{tag}"}}' if is_told else None for (tag, _, _), is_told in chosen]
    whole = typed(documents, types).to_pylist()
    for row, document, told in zip(whole, documents, types, strict=True):
        alone = typed([document], [told]).to_pylist()
        assert [{name: value for name, value in row.items() if value is not None}] == alone
