"""How many strings the search for a phrase in a segment reads."""

from concurrent.futures import ThreadPoolExecutor

import numpy as np
import pytest
from shard_model import add, opened, seal_now

from alder.errors import AlderError
from leaf.engine.duckdb_pool import Cancellation
from leaf.indexes import words
from leaf.segment.reader import Segment
from leaf.snapshot.phrase_rows import PhraseRows

ROWS, SPAN = range(2000), 512


@pytest.fixture
def searched(monkeypatch):
    """The number of strings in each search."""
    counts, holds = [], words.holds
    monkeypatch.setattr(words, "holds", lambda *a: counts.append(len(a[0])) or holds(*a))
    return counts


@pytest.fixture
def search(tmp_path, monkeypatch):
    monkeypatch.setattr(Segment, "span_rows", lambda *_: SPAN)

    def run(rows, check=lambda: None):
        found = PhraseRows(shard.view.segments[0], "string:t", "w0", check).mask(rows)
        assert found.tolist() == [n % 7 == 0 for n in rows]

    with opened(tmp_path) as shard:
        add(shard, {n: {"t": f"line {n} w{n % 7}"} for n in ROWS}, 0)
        assert seal_now(shard)
        yield run


def test_concurrent_and_later_queries_share_one_search(search, searched):
    with ThreadPoolExecutor(4) as threads:
        list(threads.map(search, [ROWS] * 4))
    for rows in range(511, 1025), range(512, 1024), np.array([0, 1995]), np.arange(3, 2000, 2):
        search(rows)
    assert sum(searched) == len(ROWS)


def test_only_the_wanted_rows_or_their_spans_are_searched(search, searched):
    search(np.array([7, 8, 1400]))
    search(range(600, 900))
    assert searched == [2, 1, SPAN]


def test_a_cancelled_search_stops_and_keeps_its_results(search, searched):
    cancellation = Cancellation()
    with pytest.raises(AlderError):
        search(ROWS, lambda: (cancellation.check(), cancellation.cancel()))
    assert searched == [SPAN]
    search(ROWS)
    assert sum(searched) == len(ROWS)
