"""Equal JSON values have equal canonical texts, and different values have different texts."""

import json
from decimal import Decimal

import pyarrow as pa
import pytest
import volume
from hypothesis import given, settings
from hypothesis import strategies as st

from tailer.decode.engine import Engine
from tailer.decode.equal_values import canonical_nested, equal_text, text_at, value_at

ENGINE = Engine()
SCALARS = (
    st.none()
    | st.booleans()
    | st.integers()
    | st.text(max_size=5)
    | st.decimals(allow_nan=False, allow_infinity=False)
)
VALUES = st.recursive(
    SCALARS,
    lambda inner: (
        st.lists(inner, max_size=3) | st.dictionaries(st.text(max_size=3), inner, max_size=3)
    ),
    max_leaves=8,
)


def written(value: object, turned: bool) -> str:
    """Writes JSON in one of two styles, which differ in member order, spaces and number format."""
    if isinstance(value, dict):
        members = [f"{json.dumps(k)}:{written(v, turned)}" for k, v in value.items()]
        return "{" + (" , " if turned else ",").join(reversed(members) if turned else members) + "}"
    if isinstance(value, list):
        return "[" + ",".join(written(one, turned) for one in value) + "]"
    if isinstance(value, int | Decimal) and not isinstance(value, bool):
        return f"{Decimal(value):E}" if turned else f"{Decimal(value):f}"
    return json.dumps(value, ensure_ascii=turned)


@settings(max_examples=volume.cases(150), deadline=None, derandomize=True)
@given(VALUES)
def test_formatting_does_not_change_the_canonical_text(value: object) -> None:
    texts = [written(value, turned) for turned in (False, True)]
    first, second = map(equal_text, texts)
    assert first == second
    exact = {"parse_int": Decimal, "parse_float": Decimal}
    assert json.loads(first, **exact) == json.loads(texts[0], **exact)


@pytest.mark.parametrize(
    ("sent", "expected"),
    [
        ("1.0", "1"),
        ("-0.0", "0"),
        ("1e3", "1000"),
        ("1.50", "1.5"),
        ("9007199254740993", "9007199254740993"),
        ("9007199254740993.0", "9007199254740993"),
        ("9007199254740992.0", "9007199254740992"),
        ("0.12345678901234567891", "0.12345678901234567891"),
        ('{"b":1.0,"a":[9007199254740993.0]}', '{"a":[9007199254740993],"b":1}'),
        ('"1.0"', "1.0"),
        ("true", "true"),
        ("null", None),
    ],
)
def test_values_of_documents_keep_every_digit(sent: str, expected: str | None) -> None:
    documents = pa.array([f'{{"o":{{"k":{sent}}}}}', '{"o":{"k":2.0}}', '{"o":1}'])
    assert text_at(["o", "k"], documents, ENGINE).to_pylist() == [expected, "2", None]


def test_strings_differ_from_numbers_where_they_have_to() -> None:
    documents = pa.array(['{"k":"1"}', '{"k":1.0}', '{"k":"a\\"b"}'])
    assert value_at(["k"], documents, ENGINE).to_pylist() == ['"1"', "1", '"a\\"b"']


def test_only_texts_that_are_objects_or_lists_are_rewritten() -> None:
    texts = ['{"b": 1, "a": 2}', "{3F25-04E0}", "[2, 1.0]", "1.0", "{}", None, "[x", " x"]
    expected = ['{"a":2,"b":1}', "{3F25-04E0}", "[2,1]", "1.0", "{}", None, "[x", " x"]
    assert canonical_nested(pa.array(texts)).to_pylist() == expected
