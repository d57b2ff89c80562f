"""The compiled hash of strings equals the one that hash indexes have always stored."""

import numpy as np
import pyarrow as pa
import pytest
from checked_loops import in_python

from leaf.compiled import page_loops
from leaf.compiled.library import Library
from leaf.format.hashing import hash_strings_wide, hash_value


@pytest.mark.parametrize("as_python", [False, True])
def test_the_stored_hash_of_strings_is_the_same_in_every_way(monkeypatch, as_python):
    draw = np.random.default_rng(3)
    texts = ["".join(draw.choice(list("ab\0é"), n)) for n in (*range(20), *range(400, 420), 600)]
    columns = [pa.array(texts), pa.array(texts[::-1])[3:], pa.array([""]), pa.array(texts)[:0]]
    monkeypatch.setattr(page_loops, "LIBRARY", library := Library())
    expected = [hash_strings_wide(one).tolist() for one in columns]
    library.load()
    if as_python:
        monkeypatch.setattr(page_loops, "run", in_python)
    assert [hash_strings_wide(one).tolist() for one in columns] == expected
    assert [one >> 32 for one in expected[0]] == list(map(hash_value, texts))
