"""Python writes the values of few rows exactly as Arrow writes those of many."""

import random
from datetime import date
from functools import partial

import pyarrow as pa
import pytest
import volume

from leaf.format.document_templates import Slot, Style, Template
from leaf.format.mixed_templates import MixedTemplates
from leaf.format.value_texts import common_texts, slot_texts

EDGES = [0.0, -0.0, 1e-4, 9.999e-5, 1e-7, 999_999_999.9999999, 1e9, 1e10, 1e16, 5e-324, 17.0]


def some_float(rng):
    number = rng.uniform(-1, 1) * 10.0 ** rng.randrange(-3, 9)
    return rng.choice([number, round(number, rng.randrange(4))] * 20 + [rng.choice(EDGES)])


def some_string(rng):
    return rng.choice(["", "é%b", f"w{rng.random()}"] * 9 + ['"', "\\", "\n\x01"])


def some_integer(rng):
    return rng.choice([0, -1 << 63, rng.getrandbits(63)])


def some_bool(rng):
    return rng.random() < 0.5


def lists_of(make):
    return lambda rng: [None if rng.random() < 0.02 else make(rng) for _ in range(rng.randrange(3))]


@pytest.mark.parametrize(
    ("style", "kind", "make"),
    [
        (Style.PLAIN, pa.string(), some_string),
        (Style.ESCAPED, pa.string(), some_string),
        (Style.NUMBER, pa.int64(), some_integer),
        (Style.NUMBER, pa.bool_(), some_bool),
        (Style.FLOAT, pa.float64(), some_float),
        (Style.TIME, pa.date32(), lambda rng: date.fromordinal(rng.randrange(1, 900_000))),
        (Style.STRINGS, pa.list_(pa.string()), lists_of(some_string)),
        (Style.SPACED_STRINGS, pa.list_(pa.string()), lists_of(some_string)),
        (Style.NUMBERS, pa.list_(pa.bool_()), lists_of(some_bool)),
        (Style.SPACED_NUMBERS, pa.list_(pa.int64()), lists_of(some_integer)),
    ],
)
def test_texts_equal_those_of_arrow_also_in_slices(style, kind, make):
    rng, slot, in_python = random.Random(1), Slot("", style), 0
    for _ in range(count := volume.cases(300)):
        nulls, size = rng.choice([0, 0.3]), rng.randrange(1, 20)
        values = pa.array([None if rng.random() < nulls else make(rng) for _ in range(size)], kind)
        begin = rng.choice([0, 0, rng.randrange(size)])
        values = values[begin : rng.choice([size, size, begin + 1])]
        expected, texts = slot.texts(values), common_texts(style, values)
        assert slot_texts(slot, values) == expected, values
        for text, wanted in zip(texts or (), expected.to_pylist(), strict=False):
            assert wanted in (None, text.decode()), values
        in_python += texts is not None
    assert in_python > count // 4 or style is Style.TIME


def test_templates_are_filled_in_or_report_a_missing_value():
    slot = Slot("int:n", Style.NUMBER)
    parts = [('{"%b":', slot, ',"%":', slot, "}"), (), ("{}",), ("[", slot, "]")]
    templates, texts = [*map(Template, parts)], {slot: pa.array(["1", None, None, "4"])}
    fill = partial(MixedTemplates(frozenset(templates)).fill, templates, texts=texts)
    assert fill([0, 1, 2, 3]).to_pylist() == ['{"%b":1,"%":1}', None, "{}", "[4]"]
    with pytest.raises(ValueError, match="no value"):
        fill([0, 3, 2, 3])
