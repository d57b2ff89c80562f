"""Merging the chunks of a live tail keeps their rows in order, and does little work."""

from random import Random

import pyarrow as pa
import pytest

from leaf.snapshot.memtable import MemtableChunk, appended


@pytest.mark.parametrize("sizes", [[50], [1, 2, 30, 500]])
def test_a_thousand_pushes_leave_few_chunks_and_need_few_merges(sizes):
    chance, tail, rows, merged = Random(1), (), 0, []
    for block in range(1000):
        chunk = MemtableChunk(block, pa.table({"_birth": range(rows, rows + chance.choice(sizes))}))
        rows += chunk.rows
        tail = appended(tail, chunk, 0)
        assert len(tail) <= 16
        if tail[-1] is not chunk:
            merged.append(tail[-1].rows)
    assert [one for chunk in tail for one in chunk.row_ids()] == list(range(rows))
    assert len(merged) <= 333
    assert sum(merged) <= 10 * rows
