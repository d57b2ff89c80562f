"""The compiled hash of strings equals the one that hash indexes have always stored."""

import numpy as np
import pyarrow as pa
import pytest
from checked_loops import in_python

from leaf.compiled import page_loops
from leaf.format.hashing import hash_strings_wide


def stored_hash(text):
    data, factor, mask = text.encode(), 0x9E3779B97F4A7C15, (1 << 64) - 1
    state = len(data) * factor & mask
    words = [int.from_bytes(data[at : at + 8], "little") for at in range(0, len(data), 8)]
    for word in [*words[:64], 0]:
        state = (state ^ word) * factor & mask
        state ^= state >> 29
    return state


@pytest.mark.parametrize("as_python", [False, True])
def test_the_stored_hash_of_strings_is_the_same_in_every_way(monkeypatch, as_python):
    draw = np.random.default_rng(3)
    texts = ["".join(draw.choice(list("ab\0é"), n)) for n in (*range(20), *range(400, 420), 600)]
    columns = [pa.array(texts), pa.array(texts[::-1])[3:], pa.array([""]), pa.array(texts)[:0]]
    expected = [list(map(stored_hash, one.to_pylist())) for one in columns]
    if as_python:
        monkeypatch.setattr(page_loops, "run", in_python)
    assert [hash_strings_wide(one).tolist() for one in columns] == expected
