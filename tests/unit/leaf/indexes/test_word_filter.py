"""The word filter keeps every row with a phrase, and spares the pages of nearly all others."""

import random
import sys
from dataclasses import replace

import numpy as np
import pyarrow as pa
import pytest
import volume
from index_model import opened
from shard_model import add, merge_now, seal_now, shard_at
from text_model import SEPARATORS, VOCABULARY

from alder.catalog.index_settings import IndexSetting
from alder.catalog.model import CollectionSettings
from alder.errors import AlderError, Reason
from alder_common.sql import text_search
from leaf.format import dictionary, word_hashes
from leaf.format.frame import framed, unframed
from leaf.format.segment_meta import Index
from leaf.indexes import word_filter
from leaf.indexes.base import Column
from leaf.indexes.word_filter import PATH, WordFilter
from leaf.indexes.words import holds
from leaf.segment import merge_job
from leaf.segment.read_counts import ReadCounts
from leaf.snapshot.phrase_rows import PhraseRows

AWKWARD = [
    "\u212a",
    "İ",
    "и\u0306",
    "ﬃ",
    "Ａ",
    "\u037e",
    "=\u0338",
    "한",
    "\u1112\u1161",
    "²",
    "😀",
    "Ж",
]
LONG = ["abcdefgh", "abcdefghi", "abcdefghéabcdefgh", "0123456789abcdef0"]


@pytest.fixture
def small_blocks(monkeypatch):
    monkeypatch.setattr(word_filter, "TEXT_BYTES_MIN", 0)
    monkeypatch.setattr(word_filter, "BLOCK_WORDS", 4)
    monkeypatch.setattr(word_filter, "_PAGE_BYTES_MIN", 1 << 14)
    monkeypatch.setattr(word_hashes, "RUN_BYTES", 300)


def candidates(index, phrase, rows):
    found = index.find(text_search.OPERATOR, [phrase])
    return np.ones(rows, bool) if found is None else found.rows().mask(range(rows))


@pytest.mark.parametrize("seed", range(volume.size(3, 100)))
def test_the_candidates_include_all_matches(seed, small_blocks):
    chance, pieces = random.Random(seed), [*VOCABULARY, *AWKWARD, *LONG, *SEPARATORS * 2]
    texts = ["".join(chance.choices(pieces, k=chance.randrange(7))) for _ in range(150)]
    values = pa.array(["cut", *(text if chance.random() < 0.9 else None for text in texts)])[1:]
    lists = pa.array([[text, None, "zz"][: n % 4] for n, text in enumerate(texts)])
    parts = [WordFilter().part(values[begin : begin + 64], begin) for begin in range(0, 150, 64)]
    coded = WordFilter().build(Column(0, "string", dictionary.encode(values)), {})
    indexes = [
        (values, opened(WordFilter().joined(0, parts), "string", 150)),
        (values, opened(coded, "string", 150, coded=True)),
        (lists, opened(WordFilter().build(Column(0, "list<string>", lists), {}), "string", 150)),
    ]
    for column, index in indexes:
        assert not index.check(column).fault
        assert not candidates(index, "nowhere", 150).any()
        for words in filter(None, map(text_search.query_words, chance.sample(texts, 25))):
            at, is_prefix = chance.randrange(len(words)), chance.random() < 0.2
            phrase = text_search.written(words[at : at + chance.randint(1, 2)], is_prefix)
            assert not (holds(column, phrase) & ~candidates(index, phrase, 150)).any(), phrase


@pytest.mark.slow
def test_every_character_is_split_and_folded_as_in_a_query():
    codes = (code for code in range(sys.maxunicode + 1) if not 0xD800 <= code < 0xE000)
    texts = [f"x{chr(code)}y" for code in codes if code < 0x20000 or code % 97 == 0]
    found = word_hashes.word_hashes(pa.array(texts))
    own = np.arange(len(texts)).repeat(np.diff(found.firsts))
    stored = {*zip(own.tolist(), found.hashes.tolist(), strict=True)}
    stored |= {*zip(found.folded_rows.tolist(), found.folded.tolist(), strict=True)}
    pairs = [
        (row, word)
        for row, text in enumerate(texts)
        for word in text_search.query_words(text)
        if not text_search.is_unspaced(word)
    ]
    hashes = word_hashes.hashes_of([word for _, word in pairs]).tolist()
    assert {(row, one) for (row, _), one in zip(pairs, hashes, strict=True)} <= stored


def test_the_hashes_never_change():
    assert word_hashes.hashes_of(["timeout", "connectionrefused", "ж"]).tolist() == [
        371654283722473565,
        3580693963943868772,
        9683467246312311235,
    ]


def test_few_absent_words_pass_and_the_filter_is_small():
    texts = pa.array([f"GET /api/{n * 7919} took {n % 900} ms" for n in range(60_000)])
    built = WordFilter().build(Column(0, "string", texts), {})
    index = opened(built, "string", len(texts))
    shares = [candidates(index, f"w{n}", len(texts)).mean() for n in range(300)]
    assert np.mean(shares) < 0.01
    assert sum(len(block.value) for block in built.blocks) < 3 * len(texts)


def test_damage_is_found(small_blocks):
    texts = pa.array([f"word{n}" for n in range(100)])
    built = WordFilter().build(Column(0, "string", texts), {})
    ends, *pages = built.blocks
    empty = [replace(one, value=framed(bytes(len(unframed(one.value, ""))))) for one in pages]
    assert opened(replace(built, blocks=(ends, *empty)), "string", 100).check(texts).row == 0
    short = [replace(one, value=framed(b"1234")) for one in built.blocks]
    for blocks in (short[0], *pages), (ends, *short[1:]):
        with pytest.raises(AlderError) as caught:
            candidates(opened(replace(built, blocks=blocks), "string", 100), "word7", 100)
        assert caught.value.reason is Reason.CORRUPT


@pytest.mark.parametrize(("kind", "has_filter"), [("auto", True), ("none", False), ("text", False)])
def test_seals_and_merges_of_large_columns_build_it(tmp_path, monkeypatch, kind, has_filter):
    monkeypatch.setattr(merge_job, "WHOLE_BYTES_MAX", 0)
    monkeypatch.setattr(merge_job, "RUN_BYTES_MAX", 1)
    collection = CollectionSettings(indexes=(IndexSetting("m", kind),))
    shard = shard_at(tmp_path, kept=collection, merge_factor=2)
    for first in (0, 20_000):
        add(shard, {n: {"m": f"a{n} b{n} c{n} done"} for n in range(first, first + 20_000)}, first)
        seal_now(shard)
    assert shard.view.segments[0].has_index("string:m", Index.WORDS) == has_filter
    assert merge_now(shard)
    (segment,) = shard.view.segments
    with ReadCounts() as counts:
        search = PhraseRows(segment, "string:m", "b33333 c33333")
        assert np.flatnonzero(search.mask(range(40_000))).tolist() == [33_333]
    assert (search.lookup.path == PATH) == has_filter
    assert not has_filter or counts.read[segment.scope] < 10
    shard.close()
