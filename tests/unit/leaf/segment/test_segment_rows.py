"""The compiled loops read lists of objects of many segments, and only the pages of their rows."""

import random
from contextlib import suppress

import numpy as np
import pyarrow as pa
import pytest
import volume
from asked_shard import asked_shard, calls_of
from checked_loops import in_python

from leaf.compiled import page_loops
from leaf.segment import page_reader
from leaf.segment.raw_blocks import fetch
from leaf.segment.segment_rows import SegmentRows

SIZES = [30_000, 50, 9_000]
NAME = "json:items"


def document(rng, n):
    """Some zones have no lists, and some have lists of only one length."""
    if 8_000 < n < 17_000 or rng.random() < 0.05:
        return {"n": n}
    parts = [{"w": n / 8} for _ in range(rng.randrange(3))]
    count = 2 if n > 24_000 else rng.randrange(1, 4)
    own = {"parts": parts} if n < SIZES[0] else {"note": f'"{n}"\n'}
    return {"n": n, "items": [{"sku": f"s{n % 900}", "qty": n + at, **own} for at in range(count)]}


@pytest.fixture(scope="module")
def segments(tmp_path_factory):
    rng = random.Random(1)
    with asked_shard(tmp_path_factory.mktemp("lists")) as asked:
        for size in SIZES:
            first = len(asked.rows)
            asked.push([document(rng, first + n) for n in range(size)], seal=True)
        found = [*asked.shard.view.segments]
        assert [bool(one.stored_meta.lists) for one in found] == [True, False, True]
        yield found


def some_rows(rng, segments, count):
    return [(one, np.sort(rng.sample(range(one.rows), min(count, one.rows)))) for one in segments]


@pytest.mark.parametrize("count", [1, 8, 70])
def test_json_equals_that_of_each_segment_in_any_order(segments, count, monkeypatch):
    monkeypatch.setattr("leaf.format.skeletons._FEW_VALUES_MAX", 200)
    rng = random.Random(count)
    for _ in range(volume.cases(10)):
        rows = some_rows(rng, segments, count)
        expected = [text for one, own in rows for text in one.column(NAME, own).to_pylist()]
        order = rng.sample(range(len(expected)), len(expected))
        found = SegmentRows.of(rows).taken(np.array(order)).values([NAME])[NAME]
        found.validate(full=True)
        assert found.to_pylist() == [expected[at] for at in order]


def test_one_row_reads_one_page_of_each_column(segments, monkeypatch):
    fetches = calls_of(monkeypatch, page_reader, "fetch")
    rows = SegmentRows.of([(segments[2], np.array([7]))])
    assert rows.values([NAME])[NAME].null_count == 0
    # The text, the lengths, three members, and the dictionaries of two of them.
    assert sum(len(addresses) for _, addresses in fetches) <= 7


def test_the_caller_learns_how_many_members_will_be_read(segments):
    counts, rows = [], SegmentRows.of([(segments[2], np.arange(60))])
    lists = 60 - rows.values([NAME], counts.append)[NAME].null_count
    assert counts == [lists * 2 * 3]


def test_skeletons_that_do_not_match_their_members_are_left_to_the_segment(segments, monkeypatch):
    monkeypatch.setattr(
        SegmentRows, "member_values", lambda _, names, __: dict.fromkeys(names, pa.array([1]))
    )
    found = SegmentRows.of([(segments[0], np.arange(9))]).values([NAME, "int:n"])
    assert [*found] == ["int:n"]


def test_loops_stay_inside_malformed_blocks(segments, monkeypatch):
    rng, refused = random.Random(4), calls_of(monkeypatch, page_loops.Malformed, "__init__")

    def damaged(columns, addresses):
        blocks = fetch(columns, addresses)
        at = rng.randrange(len(blocks))
        if len(data := bytearray(blocks[at])) > 1 and rng.random() < 0.4:
            header = 5 + (data[0] == 1) * 1024
            data[rng.choice([0, header]) % len(data) + rng.randrange(2) - 1] = rng.randrange(256)
            data[min(header + rng.randrange(18), len(data) - 1)] = rng.choice([0, 1, 2, 9, 255])
            blocks[at] = bytes(data[: rng.choice([None, None, 1, len(data) // 2])])
        return blocks

    monkeypatch.setattr(page_reader, "run", in_python)
    monkeypatch.setattr(page_reader, "fetch", damaged)
    for _ in range(volume.cases(60)):
        rows = SegmentRows.of(some_rows(rng, segments, 1))
        rows.values([NAME])
        with suppress(page_loops.Malformed):
            rows.lists("items.\\[].parts")
    assert len(refused) > volume.cases(10)
