"""The shortcuts that build indexes and pages agree with numpy's and Arrow's own functions."""

import numpy as np
import pyarrow as pa
import pytest
from checked_loops import decode_page

from alder_common.arrays.buffers import validity, without_nulls
from leaf.format.hashing import hash_strings_wide
from leaf.format.pages import encode_page
from leaf.format.sorting import nth_value, sorted_pairs


@pytest.mark.parametrize("kind", [np.int32, np.int64])
def test_keys_of_every_range_are_sorted_stably_and_fit_into_pages(kind):
    chance, limits = np.random.default_rng(1), np.iinfo(kind)
    for bits in range(limits.bits + 1):
        for count in (0, 1, 2, 256, 257):
            low = int(chance.integers(limits.min, limits.max + 1 - 2**bits, endpoint=True))
            high = low + 2**bits - 1
            pool = [low, high, min(low + 1, high), *chance.integers(low, high, 9, endpoint=True)]
            keys = chance.choice(np.asarray(pool, kind), count)
            found, positions = sorted_pairs(keys)
            assert found.tolist() == sorted(keys.tolist())
            assert positions.tolist() == np.argsort(keys, kind="stable").tolist()
            for values in map(pa.array, (keys, found)):
                assert decode_page(encode_page(values), values.type, "a page") == values


@pytest.mark.parametrize("distinct", [1, 3, 5000])
def test_the_nth_value_is_that_of_a_sorted_array(distinct):
    chance = np.random.default_rng(distinct)
    for size, count in [(7, 7), (300, 1), (3000, 10), (3001, 11), (9000, 3)] * 4:
        values = (chance.random(size) ** 40 * distinct).astype(int) * chance.choice([-1, 1])
        ordered = np.sort(values)
        for own in values, ordered:
            assert nth_value(own, count, False) == ordered[count - 1]
            assert nth_value(own, count, True) == ordered[-count]


def test_nulls_are_dropped_from_slices_also_if_they_have_bytes():
    plain = pa.array([None if n % 3 else "x" * n for n in range(30)])
    full = pa.array(["x" * n for n in range(30)])
    masked = pa.Array.from_buffers(pa.string(), 30, [plain.buffers()[0], *full.buffers()[1:]])
    for values in (whole[at : at + 11] for whole in (plain, masked, full) for at in range(30)):
        assert without_nulls(values) == values.drop_null()
        assert validity(values).tolist() == values.is_valid().to_pylist()


def test_a_byte_that_varies_only_in_a_late_row_is_stored():
    values = pa.array([f"id-{n % 7}-x" for n in range(50)] + ["ix-1-x"])
    assert decode_page(encode_page(values), values.type, "a page") == values


def test_the_hash_of_a_string_does_not_depend_on_its_position():
    texts = ["", "a", "nine byte", "x" * 600, "é" * 11]
    hashes = hash_strings_wide(pa.array(texts)).tolist()
    assert hash_strings_wide(pa.array(texts * 4_000)[5:]).tolist() == hashes * 3_999
