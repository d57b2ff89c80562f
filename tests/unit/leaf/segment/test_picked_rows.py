"""The compiled loops read lists of objects of many segments, and only the pages of their rows."""

import json
import random
from contextlib import suppress

import numpy as np
import pyarrow as pa
import pytest
import volume
from asked_shard import asked_shard, calls_of
from checked_loops import damage_blocks, with_checked_indexes

from leaf.compiled import fetch_source
from leaf.compiled.library import LIBRARY
from leaf.engine.duckdb_pool import Cancellation, NeedsThread
from leaf.scan.found_rows import FoundRows
from leaf.scan.row_values import ValueReader
from leaf.segment import page_reader, raw_blocks
from leaf.segment.picked_rows import WHOLE_DOCUMENTS, PickedRows
from leaf.snapshot.selection import SelectedRows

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


def joined(rows, brief=False):
    reader = ValueReader(None, {}, False, Cancellation(brief))
    return FoundRows.joined([(SelectedRows(*one), None) for one in rows], reader)


def some_rows(rng, segments, count):
    return [(one, np.sort(rng.sample(range(one.rows), min(count, one.rows)))) for one in segments]


@pytest.mark.parametrize("count", [1, 8, 70])
def test_json_equals_that_of_each_segment_in_any_order(segments, count, monkeypatch):
    monkeypatch.setattr("leaf.format.skeletons._FEW_VALUES_MAX", 200)
    rng, wholes = random.Random(count), {one: one.column(NAME, None) for one in segments}
    for _ in range(volume.cases(10)):
        rows = some_rows(rng, segments, count)
        expected = [text for one, own in rows for text in wholes[one].take(own).to_pylist()]
        order = rng.sample(range(len(expected)), len(expected))
        found = joined(rows).taken(np.array(order)).picked((NAME,))[NAME]
        found.validate(full=True)
        assert found.to_pylist() == [expected[at] for at in order]


def test_one_row_reads_one_page_of_each_column(segments, monkeypatch):
    segments[2].blocks.cache.clear()
    fetches = calls_of(monkeypatch, raw_blocks, "load")
    rows = joined([(segments[2], np.array([7]))])
    assert rows.picked((NAME,))[NAME].null_count == 0
    # The text, the lengths, three members, and two dictionaries, of which one has a head.
    assert 0 < sum(len(addresses) for _, addresses in fetches) <= 8


def test_a_miss_does_not_fill_in_the_other_documents_again(tmp_path, monkeypatch):
    rng, fill, filled = random.Random(2), fetch_source._fill, []

    def counted(run, template, position, *target):
        if (size := fill(run, template, position, *target)) > 0:
            filled.append(position)
        return size

    sent = [
        {"n": n, "text": rng.choice(["x" * 200, f'"{n}"']), f"rare{n % 40 // 36 * n % 7}": n / 8}
        for n in range(20_000)
    ]
    with asked_shard(tmp_path) as asked:
        asked.push(sent, seal=True)
        (segment,) = asked.shard.view.segments
        monkeypatch.setattr(fetch_source, "_fill", counted)
        in_python = with_checked_indexes(fetch_source.fetch)
        monkeypatch.setitem(LIBRARY.functions, (fetch_source.fetch,), in_python)
        # Each round finds some of its pages and templates in the cache, and misses others.
        for end in 20, 8_000, 20_000:
            filled.clear()
            rows = np.sort(rng.sample(range(end), 20))
            texts = joined([(segment, rows)]).values((WHOLE_DOCUMENTS,))[WHOLE_DOCUMENTS]
            assert [*map(json.loads, texts.to_pylist())] == [sent[n] for n in rows]
            assert 0 < len(filled) == len({*filled})


def test_a_page_evicts_others_only_when_it_is_missed_again(segments, monkeypatch):
    cache, loads = segments[0].blocks.cache, calls_of(monkeypatch, raw_blocks, "load")
    cache.clear()
    joined([(segments[0], np.array([0]))]).values(("int:n",))
    cache.put("filler", None, cache.size_max - cache.size)
    evictions = cache.usage().evictions
    for expected in ((2, False), (3, True), (3, True)):
        rows = joined([(segments[0], np.array([29_000]))])
        assert rows.values(("int:n",))["int:n"].to_pylist() == [29_000]
        assert (len(loads), cache.usage().evictions > evictions) == expected


def test_many_members_are_not_read_on_the_event_loop(segments, monkeypatch):
    rows = [(segments[2], np.arange(60))]
    lists = 60 - joined(rows, brief=True).picked((NAME,))[NAME].null_count
    monkeypatch.setattr(page_reader, "BRIEF_VALUES", lists * 2 * 3 - 1)
    with pytest.raises(NeedsThread):
        joined(rows, brief=True).picked((NAME,))


def test_skeletons_that_do_not_match_their_members_are_left_to_the_segment(segments, monkeypatch):
    monkeypatch.setattr(
        PickedRows, "member_values", lambda _, names: dict.fromkeys(names, pa.array([1]))
    )
    found = joined([(segments[0], np.arange(9))]).picked((NAME, "int:n"))
    assert [*found] == ["int:n"]


def test_loops_stay_inside_malformed_blocks(segments, monkeypatch):
    rng, refused = random.Random(4), calls_of(monkeypatch, page_reader.Unreadable, "__init__")

    def damaged(blocks):
        at = rng.choice([*blocks])
        if len(data := bytearray(blocks[at])) > 1 and rng.random() < 0.4:
            header = 5 + (data[0] == 1) * 1024
            data[rng.choice([0, header]) % len(data) + rng.randrange(2) - 1] = rng.randrange(256)
            data[min(header + rng.randrange(18), len(data) - 1)] = rng.choice([0, 1, 2, 9, 255])
            blocks[at] = bytes(data[: rng.choice([None, None, 1, len(data) // 2])])
        return blocks

    damage_blocks(monkeypatch, segments[0].blocks.cache, damaged)
    for _ in range(volume.cases(60)):
        rows = joined(some_rows(rng, segments, 1))
        rows.picked((NAME,))
        with suppress(page_reader.Unreadable):
            rows.lists("items.\\[].parts")
    assert len(refused) > volume.cases(10)
