"""Python writes the values of few rows exactly as Arrow writes those of many."""

import random

import pyarrow as pa
import pytest
import volume

from leaf.format.document_templates import Slot, Style
from leaf.format.value_texts import common_texts

EDGES = [0.0, -0.0, 1e-4, 9.999e-5, 1e-7, 999_999_999.9999999, 1e9, 1e10, 1e16, 5e-324, 17.0]


def some_float(rng):
    number = rng.uniform(-1, 1) * 10.0 ** rng.randrange(-3, 9)
    return rng.choice([number, round(number, rng.randrange(4))] * 20 + [rng.choice(EDGES)])


def some_string(rng):
    return rng.choice(["", "é%b", f"w{rng.random()}"] * 9 + ['"', "\\", "\n\x01"])


def some_integer(rng):
    return rng.choice([0, -1 << 63, rng.getrandbits(63)])


@pytest.mark.parametrize(
    ("style", "kind", "make"),
    [
        (Style.ESCAPED, pa.string(), some_string),
        (Style.NUMBER, pa.int64(), some_integer),
        (Style.FLOAT, pa.float64(), some_float),
    ],
)
def test_texts_equal_those_of_arrow_also_in_slices(style, kind, make):
    rng, slot, in_python = random.Random(1), Slot("", style), 0
    for _ in range(count := volume.cases(300)):
        size = rng.randrange(1, 20)
        values = pa.array([make(rng) for _ in range(size)], kind)
        begin = rng.choice([0, 0, rng.randrange(size)])
        values = values[begin : rng.choice([size, size, begin + 1])]
        expected, texts = slot.texts(values), common_texts(values)
        for text, wanted in zip(texts or (), expected.to_pylist(), strict=False):
            assert wanted == text.decode(), values
        in_python += texts is not None
    assert in_python > count // 4
