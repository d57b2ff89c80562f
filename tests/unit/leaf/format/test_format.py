"""Stored formats round-trip, damaged blocks are rejected, and postings find every row."""

import datetime
import random
from collections.abc import Callable, Sequence
from dataclasses import replace
from unittest.mock import patch

import numpy as np
import orjson
import pyarrow as pa
import pytest
import volume
from checked_loops import decode_page, picked
from hypothesis import given, settings
from hypothesis import strategies as st

from alder.errors import AlderError, Reason
from alder_common.arrays.buffers import short_decimal
from leaf.format import dictionary, postings
from leaf.format.document_templates import Template
from leaf.format.frame import FRAME_FORMAT, framed, unframed
from leaf.format.hashing import hash_strings
from leaf.format.meta_block import decode_meta, encode_meta
from leaf.format.page_runs import decode_pages
from leaf.format.pages import (
    encode_page,
    encode_values,
)
from leaf.format.segment_meta import (
    Index,
    IndexMeta,
    SegmentMeta,
    column_meta,
)
from leaf.format.zonemap import Zone, decode_zones, encode_zones, may_hold, zone_of

OFFSETS = np.asarray([0, 3, 3, 9], np.uint32)
"""The offsets of three terms that have nine rows in total."""
INT64 = st.integers(-(1 << 63), (1 << 63) - 1)
TEXT = st.text(st.characters(codec="utf-8"), max_size=80)
MICROS = st.datetimes(datetime.datetime(1, 1, 1), datetime.datetime(9999, 1, 1))
VALUES = {
    pa.int64(): INT64,
    pa.float64(): st.floats(allow_nan=False),
    pa.bool_(): st.booleans(),
    pa.string(): TEXT,
    pa.timestamp("us"): MICROS,
    pa.date32(): st.dates(),
    pa.time64("us"): st.times(),
    pa.month_day_nano_interval(): st.tuples(st.integers(-99, 99), st.integers(-99, 99), INT64),
    pa.binary(): st.binary(max_size=20),
    pa.decimal128(10, 2): st.decimals(-1000, 1000, places=2),
    pa.list_(pa.int64()): st.lists(INT64, max_size=4),
    pa.list_(pa.string()): st.lists(st.none() | TEXT, max_size=3),
    pa.list_(pa.bool_()): st.lists(st.none() | st.booleans(), max_size=3),
}
DECODED_WHOLE = pa.time64("us"), pa.month_day_nano_interval(), pa.binary(), pa.decimal128(10, 2)
fast = settings(max_examples=volume.cases(60))


@fast
@given(st.data())
def test_a_page_round_trips(data: st.DataObject) -> None:
    kind = data.draw(st.sampled_from(list(VALUES)))
    values = data.draw(st.lists(st.none() | VALUES[kind], min_size=1, max_size=70))
    array = pa.array(values, kind)
    assert decode_page(encode_page(array), kind, "it").equals(array)
    cut = array.slice(len(array) // 2)
    assert decode_page(encode_page(cut), kind, "it").equals(cut)
    places = data.draw(st.lists(st.integers(0, len(array) - 1), unique=True, min_size=1))
    chosen = np.sort(np.asarray(places, dtype=np.int64))
    check_picked(array, chosen.tolist())


def check_picked(array: pa.Array, rows: Sequence[int]) -> None:
    """Checks that rows which are read one by one match the fully decoded page."""
    found = picked(encode_values(array), array.type, rows)
    assert found == (None if array.type in DECODED_WHOLE else array.take(pa.array(rows)))


@settings(max_examples=volume.cases(150))
@given(st.data())
def test_pages_that_are_decoded_together_equal_their_values(data: st.DataObject) -> None:
    kind = data.draw(st.sampled_from(list(VALUES)))
    rows = data.draw(st.integers(1, 9))
    values = st.none() | VALUES[kind] if data.draw(st.booleans()) else VALUES[kind]
    page = st.none() | st.lists(values, min_size=rows, max_size=rows)
    pages = data.draw(st.lists(page, min_size=1, max_size=5))
    stored = [None if one is None else encode_page(pa.array(one, kind)) for one in pages]
    expected = pa.array([value for one in pages for value in one or [None] * rows], kind)
    assert decode_pages(stored, [rows] * len(pages), kind, "it").equals(expected)
    short = short_decimal(kind)
    assert decode_pages(stored, [rows] * len(pages), short, "it").equals(expected.cast(short))
    if any(stored):
        with pytest.raises(AlderError, match="it can't be decoded"):
            decode_pages(stored, [rows + 1] * len(pages), kind, "it")


@pytest.mark.slow
@pytest.mark.parametrize("kind", [pa.int8(), pa.int16(), pa.int32(), pa.int64()], ids=str)
def test_integers_are_decoded_into_any_type_that_fits_them(kind: pa.DataType) -> None:
    chance, high = random.Random(5), (1 << kind.bit_width - 1) - 1
    pages = []
    for _ in range(200):
        spread = chance.getrandbits(chance.randrange(kind.bit_width + 1))
        low = chance.choice([-high - 1, high - spread, chance.randint(-high - 1, high - spread)])
        page = [chance.randint(low, low + spread) for _ in range(300)]
        pages += [chance.choice([page, sorted(page), sorted(page)[::-1]])] * chance.randint(1, 3)
    stored = [encode_page(pa.array(page, pa.int64())) for page in pages]
    found = decode_pages(stored, [300] * len(pages), kind, "it")
    assert found.to_pylist() == [value for page in pages for value in page]


LARGE: dict[pa.DataType, Callable[[random.Random], object]] = {
    pa.string(): lambda chance: f"at://{chance.getrandbits(64):016x}/post",
    pa.list_(pa.string()): lambda chance: [chance.randbytes(chance.randrange(9)).hex()],
    pa.int64(): lambda chance: chance.randrange(-5, 10**12),
    pa.timestamp("us"): lambda chance: chance.randrange(10**15),
    pa.float64(): lambda chance: chance.random(),
    pa.bool_(): lambda chance: chance.random() < 0.5,
    pa.list_(pa.int64()): lambda chance: [chance.randrange(5)] * chance.randrange(4),
}


@pytest.mark.parametrize("kind", LARGE, ids=str)
@pytest.mark.parametrize("nulls", [False, True])
def test_few_rows_of_a_large_page_are_read_without_decoding_it(
    kind: pa.DataType, nulls: bool
) -> None:
    chance = random.Random(3)
    values = [None if nulls and n % 7 == 3 else LARGE[kind](chance) for n in range(900)]
    array = pa.array(values, kind)
    for rows in ([0], [3], [899], [3, 10, 500, 899], list(range(0, 900, 2))):
        check_picked(array, rows)


@settings(max_examples=volume.cases(300))
@given(st.data())
def test_malformed_blocks_are_rejected_or_decode_to_valid_values(data: st.DataObject) -> None:
    """The frame is valid, but its payload is not."""
    kind = data.draw(st.sampled_from(list(VALUES)))
    values = data.draw(st.lists(st.none() | VALUES[kind], min_size=1, max_size=20))
    payload = bytearray(encode_values(pa.array(values, kind)))
    for _ in range(data.draw(st.integers(1, 4))):
        payload[data.draw(st.integers(0, len(payload) - 1))] = data.draw(st.integers(0, 255))
    stored = bytes(payload[: data.draw(st.integers(0, len(payload)))])
    reads: list[Callable[[], object]] = [
        lambda: decode_page(framed(stored), kind, "the page"),
        lambda: decode_pages([framed(stored)] * 2, [len(values)] * 2, kind, "the page"),
        lambda: dictionary.decode_terms(framed(b"s" + stored), "the page"),
        lambda: postings.term_offsets(framed(stored), "the page"),
        lambda: postings.term_rows(
            framed(stored), np.asarray([0, 3, 3, 9], np.uint32), 0, "the page"
        ),
        lambda: postings.hash_entries(framed(stored), "the page"),
    ]
    for read in reads:
        told, found = outcome(read)
        assert told is None or (told.reason is Reason.CORRUPT and "the page" in told.message)
        if isinstance(found, pa.Array):
            found.validate(full=True)
    picked(stored, kind, [0, 3])


def outcome(read: Callable[[], object]) -> tuple[AlderError | None, object]:
    """Calls ``read`` and returns its error and its result."""
    try:
        return None, read()
    except AlderError as error:
        return error, None


def test_bytes_common_to_all_strings_are_stored_once() -> None:
    chance = random.Random(1)
    ids = [f"{chance.getrandbits(32):08x}" for _ in range(1000)]
    plain = len(encode_page(pa.array(ids)))
    assert len(encode_page(pa.array([f"at://did:plc:{one}/app.post/" for one in ids]))) < plain + 40


def test_evenly_spaced_integers_take_no_space() -> None:
    assert len(encode_page(pa.array([10**15 + 813 * n for n in range(8192)]))) < 60


def test_integers_are_narrowed() -> None:
    wide = random.Random(1).choices(range(250), k=8192)
    page = encode_page(pa.array([10**15 + value for value in wide], pa.int64()))
    assert len(page) < 8192 * 1.1


@fast
@given(st.binary(max_size=200), st.data())
def test_a_damaged_frame_is_refused(payload: bytes, data: st.DataObject) -> None:
    stored = bytearray(framed(payload))
    assert unframed(bytes(stored), "it") == payload
    place = data.draw(st.integers(0, len(stored) - 1))
    stored[place] ^= 1 << data.draw(st.integers(0, 7))
    with pytest.raises(AlderError) as raised:
        unframed(bytes(stored), "the page")
    assert raised.value.reason in {Reason.CORRUPT, Reason.UNSUPPORTED}
    assert "the page" in raised.value.message
    with pytest.raises(AlderError):
        unframed(bytes(stored[:place]), "the page")


def test_an_unknown_format_version_is_rejected_and_named_in_the_error() -> None:
    stored = bytes([FRAME_FORMAT + 1]) + framed(b"x")[1:]
    with pytest.raises(
        AlderError, match=f"format {FRAME_FORMAT + 1}.*format {FRAME_FORMAT}"
    ) as raised:
        unframed(stored, "the page")
    assert raised.value.reason is Reason.UNSUPPORTED


@fast
@given(st.lists(st.none() | st.sampled_from(["", "a", "b", "ä", "z" * 50]), min_size=1))
def test_a_dictionary_is_sorted_and_exact(values: list[str | None]) -> None:
    encoded = dictionary.encode(pa.array(values, pa.string()))
    terms = dictionary.decode_terms(dictionary.encode_terms(encoded.terms), "it").to_pylist()
    assert terms == sorted({value for value in values if value is not None})
    assert [None if code is None else terms[code] for code in encoded.codes.to_pylist()] == values


@fast
@given(st.lists(st.none() | st.integers(0, 5), min_size=1, max_size=50), st.integers(1, 60))
def test_term_postings_list_exactly_the_matching_rows(
    values: list[int | None], page_rows: int
) -> None:
    encoded = dictionary.encode(pa.array(values, pa.int64()))
    built = postings.term_postings(encoded.codes, len(encoded.terms))
    with patch.object(postings, "ROWS_PER_PAGE", page_rows):
        (top,), pages = built.encode()
        offsets = postings.term_offsets(top, "it")
        rows = [postings.term_rows(data, offsets, page, "it") for page, data in enumerate(pages)]
        assert len(pages) == -(-len(built.rows) // page_rows)
    stored = postings.TermPostings(offsets, np.concatenate([built.rows[:0], *rows]))
    for number, term in enumerate(encoded.terms.to_pylist()):
        expected = [row for row, value in enumerate(values) if value == term]
        assert stored.rows_of(number).tolist() == expected
        assert int(stored.offsets[number + 1] - stored.offsets[number]) == len(expected)


@fast
@given(st.sets(st.integers(0, 29)), st.binary(max_size=6), st.integers(1, 40))
def test_the_bitmap_of_a_dense_term_matches_its_rows(
    rows: set[int], other: bytes, count: int
) -> None:
    bits = postings.bits_of(np.asarray(sorted(rows), dtype=np.int64), 30)
    stored = postings.decode_bits(postings.encode_bits(bits), 30, "it")
    assert set(np.flatnonzero(np.unpackbits(stored, bitorder="little")).tolist()) == rows
    told, _ = outcome(lambda: postings.decode_bits(framed(other), count, "it"))
    past = [bit for bit in range(8 * len(other)) if other[bit // 8] >> bit % 8 & 1 and bit >= count]
    assert (told is None) == (len(other) == -(-count // 8) and not past)


@fast
@given(st.lists(TEXT, min_size=1, max_size=300))
def test_hash_postings_find_every_row(values: list[str]) -> None:
    hashes = hash_strings(pa.array(values, pa.string()))
    alone = [int(hash_strings(pa.array([value], pa.string()))[0]) for value in values]
    assert hashes.tolist() == alone, "a hash depends on its string alone"
    pairs = postings.hashed_rows(hashes, np.arange(len(values), dtype=np.uint32) * 1000)
    for bits in (0, 3):
        pages = dict(postings.hash_pages(pairs, bits))
        names = hashes.astype(np.int64) >> (32 - bits)
        others = 0
        for row in range(len(values)):
            page = pages[int(names[row])]
            found = postings.rows_with_hashes(page, np.asarray([alone[row]]), bits, "it").tolist()
            same = [1000 * n for n in range(len(values)) if alone[n] == alone[row]]
            assert set(found) <= {1000 * n for n in range(len(values))}
            # False positives have another hash, so they may come before or after these rows.
            assert [one for one in found if one in same] == same
            if row == same[0] // 1000:
                others += len({alone[found_row // 1000] for found_row in found}) - 1
        assert others <= 2 + len(values) // 8, "few values share the bits that are kept"


def test_hash_postings_are_small() -> None:
    hashes = np.random.default_rng(1).integers(0, 1 << 32, 1 << 20, dtype=np.uint32)
    pairs = postings.hashed_rows(hashes, np.arange(1 << 20, dtype=np.uint32))
    pages = postings.hash_pages(pairs, postings.hash_bits(1 << 20))
    assert sum(len(data) for _, data in pages) <= 4 * (1 << 20)


def test_different_strings_have_different_hashes() -> None:
    values = [f"https://example.org/a/long/common/prefix/{n}/with/a/tail" for n in range(20_000)]
    values += [str(n) for n in range(20_000)]
    assert len(set(hash_strings(pa.array(values)).tolist())) > 39_900


@fast
@given(st.data())
def test_a_zone_never_excludes_a_match(data: st.DataObject) -> None:
    kind, one = data.draw(
        st.sampled_from(
            [
                (pa.int64(), st.integers(-5, 5)),
                (pa.float64(), st.floats(-5, 5) | st.just(float("nan"))),
                (pa.string(), st.text("ab", max_size=40)),
            ]
        )
    )
    values = data.draw(st.lists(st.none() | one, min_size=1, max_size=12))
    zone = zone_of(pa.array(values, kind))
    value = data.draw(one.filter(lambda drawn: drawn == drawn))
    for operator, holds in {
        "=": lambda x: x == value,
        "<": lambda x: x < value,
        "<=": lambda x: x <= value,
        ">": lambda x: x > value or x != x,
        ">=": lambda x: x >= value or x != x,
    }.items():
        if any(x is not None and holds(x) for x in values):
            assert may_hold(zone, operator, value)


def test_a_zone_excludes_values_outside_its_bounds() -> None:
    zone = zone_of(pa.array([3, 7, None], pa.int64()))
    assert not may_hold(zone, "=", 8)
    assert not may_hold(zone, "<", 3) or may_hold(zone, "<=", 3)
    assert not may_hold(zone, ">", 7.5)
    assert not may_hold(zone_of(pa.array([None], pa.int64())), "=", 3)


def test_segment_metadata_round_trips() -> None:
    zones = (Zone(10, 2, -(1 << 63), (1 << 63) - 1), Zone(10, 10), Zone(5, 0, 1, 2))
    columns = {
        "int:a:b": column_meta(3, 5, zones, (IndexMeta(Index.HASHES, {"bits": 4}),), zone_rows=10),
        'string:\n"int:a"\t': column_meta(4, 25, [Zone(25, 0, '\n"int:b"\t', "z")], (), True, ()),
    }
    meta = SegmentMeta(25, (7, 1 << 50), columns, ("a", "_time"), first_row_ids=(1, 1 << 50))
    found = decode_meta(encode_meta(meta), "it")
    assert found == meta
    assert not any(name in found.columns for name in ("int:a", "int:b", ""))
    assert tuple(decode_zones(encode_zones(zones), 25, 10, "it")) == zones


MUTATED = st.recursive(
    st.none() | st.booleans() | st.integers(-3, 3) | st.sampled_from(["", "terms", "x"]),
    lambda inner: st.lists(inner, max_size=2) | st.dictionaries(st.just("kind"), inner, max_size=1),
    max_leaves=4,
)


@settings(max_examples=volume.cases(200))
@given(st.data())
def test_malformed_segment_metadata_is_rejected_or_decodes(data: st.DataObject) -> None:
    """The frame is valid, but one field of its JSON payload has a wrong value."""
    zones = [{"rows": 10, "nulls": 2, "low": 1, "high": 5}, {"rows": 5, "nulls": 5}]
    index = {"kind": "hashes", "details": {"bits": 4}}
    column = {"number": 3, "page_rows": 5, "zone_rows": 10, "coded": True}
    column |= {"indexes": [index], "zones": zones}
    lines = [{"rows": 15, "last_births": [7], "columns": {"int:a": column}, "cluster_by": []}]
    places = [lines[0], lines[0]["columns"], column, index, *zones]
    if data.draw(st.booleans(), label="the current format"):
        stored = unframed(encode_meta(decode_meta(framed(orjson.dumps(lines[0])), "it")), "it")
        lines = places = [orjson.loads(line.split(b"\t")[-1]) for line in stored.splitlines()]
    place = data.draw(st.sampled_from(places))
    name = data.draw(st.sampled_from(sorted(place) if type(place) is dict else range(len(place))))
    if data.draw(st.booleans()):
        place[name] = data.draw(MUTATED)
    else:
        del place[name]
    payload = b'\n"int:a"\t'.join(map(orjson.dumps, lines)) + b"\n" * (len(lines) - 1)

    def decoded() -> SegmentMeta:
        meta = decode_meta(framed(payload), "the segment")
        return replace(meta, columns=dict(meta.columns))

    error, found = outcome(decoded)
    if error is None:
        assert isinstance(found, SegmentMeta)
        assert decode_meta(encode_meta(found), "it") == found
        assert all(column.pages >= 0 for column in found.columns.values())
    else:
        assert error.reason is Reason.UNSUPPORTED, "its checksum is right"
        assert "the segment" in error.message


@fast
@given(st.lists(st.text(max_size=3) | st.lists(st.sampled_from(["int:a", "plain", "x"]))) | MUTATED)
def test_a_malformed_template_is_rejected_or_decodes(parts: object) -> None:
    error, found = outcome(lambda: Template.decode(orjson.dumps(parts).decode(), "the template"))
    if error is None:
        assert isinstance(found, Template)
        assert Template.decode(found.encode(), "it") == found
    else:
        assert error.reason is Reason.CORRUPT
        assert "the template" in error.message


@pytest.mark.parametrize("step", [0, 3, -70_000, 1 << 52])
@pytest.mark.parametrize("spread", [1, 200, 1 << 20, 1 << 61])
def test_many_integers_of_a_page_are_read_at_once(step: int, spread: int) -> None:
    chance = random.Random(1)
    values = [None if n % 7 == 3 else n * step - chance.randrange(spread) for n in range(900)]
    array = pa.array(values, pa.int64())
    for rows in (range(40), range(860, 900), range(5, 900, 20), range(3, 300, 7)):
        check_picked(array, list(rows))
