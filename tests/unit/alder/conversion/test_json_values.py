"""Values of Python, numpy and pandas as JSON."""

import datetime
import enum
import json
import uuid
from collections import OrderedDict, namedtuple
from dataclasses import dataclass, field
from decimal import Decimal

import numpy as np
import pandas
import pytest
from hypothesis import given
from hypothesis import strategies as st

from alder.client import DataError
from alder.conversion import json_values

BERLIN = datetime.timezone(datetime.timedelta(hours=1))
Pair = namedtuple("Pair", "left right")


class Colour(enum.Enum):
    RED = "red"
    NONE = None


class Level(enum.IntEnum):
    LOW = 1


class Word(str, enum.Enum):  # noqa: UP042
    YES = "yes"


@dataclass
class Event:
    name: str
    price: Decimal
    tags: list[str] = field(default_factory=list)


@dataclass(slots=True)
class Slotted:
    when: datetime.date


CASES = [
    (datetime.datetime(2021, 1, 2, 3, 4, 5, 6), '"2021-01-02T03:04:05.000006"'),
    (datetime.datetime(2021, 1, 2, tzinfo=BERLIN), '"2021-01-02T00:00:00+01:00"'),
    (datetime.date(2021, 1, 2), '"2021-01-02"'),
    (datetime.time(3, 4, 5), '"03:04:05"'),
    (datetime.time(3, 4, 5, tzinfo=BERLIN), '"03:04:05+01:00"'),
    (datetime.timedelta(days=1, hours=2, microseconds=7), '"26:00:00.000007"'),
    (-datetime.timedelta(seconds=90), '"-00:01:30"'),
    (Decimal("1.10"), "1.10"),
    (Decimal("-12345678901234567890.123456789012345678901"),
     "-12345678901234567890.123456789012345678901"),
    (Decimal("1E+3"), "1E+3"),
    (uuid.UUID(int=255), '"00000000-0000-0000-0000-0000000000ff"'),
    (b"\x00\xff", '"AP8="'),
    (bytearray(b"a"), '"YQ=="'),
    (memoryview(b"a"), '"YQ=="'),
    (Colour.RED, '"red"'),
    (Colour.NONE, "null"),
    (Level.LOW, "1"),
    (Word.YES, '"yes"'),
    (Pair(1, "x"), '[1,"x"]'),
    (OrderedDict(a=1), '{"a":1}'),
    (Event("e", Decimal("0.10"), ["t"]), '{"name":"e","price":0.10,"tags":["t"]}'),
    (Slotted(datetime.date(2021, 1, 2)), '{"when":"2021-01-02"}'),
    (np.int64(-5), "-5"),
    (np.uint64(2**64 - 1), "18446744073709551615"),
    (np.float32(0.1), "0.1"),
    (np.float64(0.1), "0.1"),
    (np.bool_(True), "true"),
    (np.str_("x"), '"x"'),
    (np.bytes_(b"a"), '"YQ=="'),
    (np.array([[1, 2], [3, 4]]).T, "[[1,3],[2,4]]"),
    (np.array(["a", "b"]), '["a","b"]'),
    (np.array([1, None, "x"], object), '[1,null,"x"]'),
    (np.datetime64("2021-01-02"), '"2021-01-02"'),
    (np.datetime64("2021-01-02T03:04:05.123456789"), '"2021-01-02T03:04:05.123456789"'),
    (np.datetime64("NaT", "us"), "null"),
    (np.array(["NaT", "2021-01-02"], "M8[D]"), '[null,"2021-01-02"]'),
    (np.timedelta64(90, "s"), '"00:01:30"'),
    (np.array([1_000, "NaT"], "m8[ns]"), '["00:00:00.000001",null]'),
    (pandas.Timestamp("2021-01-02 03:04:05.123456789"), '"2021-01-02T03:04:05.123456789"'),
    (pandas.Timestamp("2021-01-02", tz="UTC"), '"2021-01-02T00:00:00+00:00"'),
    (pandas.Timedelta(minutes=1), '"00:01:00"'),
    (pandas.NaT, "null"),
    (pandas.NA, "null"),
]  # fmt: skip
LONG = 1 << 70


@pytest.mark.parametrize(
    ("value", "text"), CASES, ids=[str(number) for number in range(len(CASES))]
)
def test_values_are_encoded_in_a_form_that_sql_reads(value: object, text: str) -> None:
    assert json_values.encode({"a": value}) == f'{{"a":{text}}}'.encode()
    # A value that orjson refuses forces the fallback encoder.
    assert json_values.encode([value, LONG]) == f"[{text},{LONG}]".encode()


@given(st.lists(st.sampled_from(CASES) | st.decimals(allow_nan=False, allow_infinity=False)))
def test_the_fast_and_the_fallback_encoder_agree(found: list[object]) -> None:
    values = [one[0] if type(one) is tuple else one for one in found]
    text = json_values.encode({"deep": [values], "n": 1})
    assert json_values._encoded_exactly({"deep": [values], "n": 1}) == text
    numbers = json.loads(text, parse_float=Decimal, parse_int=Decimal)["deep"][0]
    for value, number in zip(values, numbers, strict=True):
        assert not isinstance(value, Decimal) or value == number


NAN = float("nan")


@pytest.mark.parametrize(
    "value",
    [NAN, np.float32(NAN), np.array([1.0, NAN]), np.array([NAN, "x"], object),
     Decimal("NaN"), Event("e", Decimal(1), [NAN]), Pair(NAN, 1),
     OrderedDict(a=NAN)],
    ids=repr,
)  # fmt: skip
def test_nan_is_refused(value: object) -> None:
    for document in ({"a": value}, {"a": [value, LONG]}, {"a": [None, {"b": value}]}):
        with pytest.raises(DataError, match="the value contains NaN"):
            json_values.encode(document)


@pytest.mark.parametrize("kind", [float, np.float32, np.float64, Decimal])
def test_infinities_are_bare_words(kind: type) -> None:
    document = {"a": kind("inf"), "b": [None, {"c": kind("-inf")}], "d": np.array([1, np.inf])}
    expected = b'{"a":Infinity,"b":[null,{"c":-Infinity}],"d":[1.0,Infinity]}'
    assert json_values.encode(document) == expected


@pytest.mark.parametrize("value", [object(), {1, 2}, 1j, Event, pandas.Period("2021-01")])
def test_the_error_names_the_type_that_has_no_json_form(value: object) -> None:
    for document in ({"a": value}, {"a": [value, LONG]}):
        with pytest.raises(DataError, match=f"a {type(value).__name__} has no JSON form"):
            json_values.encode(document)
