"""The compiled loops give the results of plain Python, and stay within their arrays."""

import re

import numpy as np
import pyarrow as pa
import pytest

from alder_common.arrays.json_tokens import padded
from leaf.compiled import loops
from leaf.compiled.library import LIBRARY


@pytest.fixture(params=["machine code", "Python"])
def way(request, monkeypatch):
    """As Python, a loop gets the arrays themselves, so numpy checks every index."""
    if request.param == "Python":
        monkeypatch.setattr(LIBRARY, "functions", {key: key[0] for key in LIBRARY.functions})
        monkeypatch.setattr(loops, "_address", np.ravel)
    monkeypatch.setattr(loops, "_ENCODED_ROWS_MIN", 1)
    with np.errstate(over="ignore"):
        yield


@pytest.mark.parametrize("index", ["uint8", "uint16", "int32", "int64"])
@pytest.mark.parametrize("kind", ["int8", "int16", "int32", "int64", "float64"])
def test_groups_are_reduced(way, index, kind):
    draw = np.random.default_rng(1)
    groups = draw.integers(150, 250, 500).astype(index)
    values = draw.integers(-(1 << 55), 1 << 55, 500).astype(kind)
    members = [values[groups == group].tolist() for group in range(250)]
    assert loops.count_by_group(groups, 250).tolist() == list(map(len, members))
    for operation, plain in [(np.add, sum), (np.minimum, min), (np.maximum, max)]:
        totals = np.zeros(250, "float64" if kind == "float64" else "int64")
        loops.reduce_by_group(operation, totals, groups, values)
        expected = [plain([0, *own]) for own in members]
        assert totals.tolist() == (pytest.approx(expected) if kind == "float64" else expected)
    flags = np.zeros(250, bool)
    loops.mark(flags, groups)
    assert flags.tolist() == list(map(bool, members))
    assert loops.count_in_rows(flags.reshape(2, -1)).tolist() == [0, len(set(groups))]
    assert loops.take(groups, groups).tolist() == groups[groups].tolist()
    assert loops.take(groups, groups[::2]).tolist() == groups[groups[::2]].tolist()


@pytest.mark.parametrize("kind", ["int8", "int16", "int32", "int64"])
def test_flags_are_looked_up_by_difference_or_by_hash(way, kind):
    draw, limits = np.random.default_rng(2), np.iinfo(kind)
    flags = draw.random(65) < 0.5
    keys = np.asarray([limits.min, limits.max, *range(-90, 90)], kind)
    for low, factor, shift in [(-30, 1, 0), (int(limits.min), 1, 0), (0, (1 << 61) + 12345, 58)]:
        slots = [(key - low) * factor % (1 << 64) >> shift for key in keys.tolist()]
        expected = [flags[min(slot, 64)] for slot in slots]
        assert loops.look_up_flags(flags, keys, low, factor, shift).tolist() == expected


def test_an_index_out_of_range_is_refused(way):
    groups, totals = np.asarray([0, 3], np.int32), np.zeros(3, np.int64)
    for operation in (np.add, np.minimum, np.maximum):
        with pytest.raises(IndexError):
            loops.reduce_by_group(operation, totals, groups, groups)
    with pytest.raises(IndexError):
        loops.count_by_group(groups, 3)
    with pytest.raises(IndexError):
        loops.mark(np.zeros(3, bool), groups)
    with pytest.raises(IndexError):
        loops.take(np.zeros(3, np.int32), groups)


@pytest.mark.parametrize("seed", range(8))
def test_values_are_encoded_as_arrow_does(way, seed):
    draw = np.random.default_rng(seed)
    strings = ["".join("a\0ü"[at] for at in draw.integers(0, 3, n % 21)) for n in range(80)]
    numbers = [0, -1, -(1 << 63), *(n << 56 for n in range(77))]
    for terms in (strings, numbers):
        picks = draw.integers(0, 80 + seed % 2 * 20, 300)
        values = pa.array([terms[at] if at < 80 else None for at in picks])[seed:]
        assert loops.dictionary_encode(values).equals(values.dictionary_encode())


def stored_hash(word):
    """The hash that word filters have always stored."""
    factor, mask, size = 0x9E3779B97F4A7C15, (1 << 64) - 1, min(len(word), 8)
    first, last = (
        int.from_bytes(bytes(byte | 0x20 for byte in part), "little") << 64 - 8 * size
        for part in (word[:size], word[-size:])
    )
    mixed = (first ^ first >> 32 ^ len(word)) * factor + last & mask
    mixed = (mixed ^ mixed >> 32) * factor & mask
    return mixed ^ mixed >> 32


def test_words_are_hashed_and_filtered_as_in_stored_segments(way):
    draw, pieces = np.random.default_rng(1), ["a", "Z9", "é", " ", "-_", "abcdefg"]
    texts = ["".join(draw.choice(pieces, n % 9)) for n in range(200)]
    offsets, data = padded(pa.array(texts))
    edges, firsts, hashes, flags = loops.hash_words(offsets, data)
    words = [re.findall("[^ _-]+", text) for text in texts]
    assert np.diff(firsts).tolist() == list(map(len, words))
    every = [word for own in words for word in own]
    assert [bytes(data[slice(*pair)]).decode() for pair in np.reshape(edges, (-1, 2))] == every
    assert flags.tolist() == [not word.isascii() for word in every]
    assert hashes.tolist() == [stored_hash(word.encode()) for word in every]

    filters, expected = np.zeros((2, 3, 64, 64), np.uint8)
    loops.set_word_bits(filters, hashes, (hashes % 3).astype(np.int32))
    for word_hash in hashes.tolist():
        for bit in (word_hash >> 9 * number & 511 for number in range(6)):
            expected[word_hash % 3, word_hash >> 58, bit // 8] |= 1 << bit % 8
    assert filters.tolist() == expected.tolist()
    with pytest.raises(IndexError):
        loops.set_word_bits(filters, hashes[:1], np.asarray([3], np.int32))


@pytest.mark.parametrize("strings", [["ab", "ac", "ab"], ["ab", "a"]])
def test_strings_with_equal_hashes_stay_distinct(way, monkeypatch, strings):
    numbered = loops._numbered
    monkeypatch.setattr(loops, "_numbered", lambda hashes: numbered(hashes * 0))
    assert loops.dictionary_encode(pa.array(strings)).to_pylist() == strings


@pytest.mark.parametrize("word", ["q", "query", "q" + "x" * 90])
def test_strings_with_a_word_or_a_marked_character_are_found(way, word):
    draw, pairs = np.random.default_rng(2), np.zeros((256, 256), bool)
    pairs[tuple("é".encode())] = True
    ends = [*draw.choice([word, word.upper(), "é", "東", "", ""], 200), word]
    texts = [("." * draw.integers(40) + end) if end else None for end in ends]
    for begin in 0, 7, 199, 201:
        found = loops.strings_with(pa.array(texts)[begin:], word.encode(), pairs)
        assert found.tolist() == [at for at, end in enumerate(ends[begin:]) if end not in "東"]
