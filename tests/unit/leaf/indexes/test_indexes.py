"""Every kind of index against a simple model: results, counts and rejected data."""

import itertools
import math
import random
from collections.abc import Callable, Sequence

import numpy as np
import pyarrow as pa
import pytest
from asked_shard import calls_of
from hypothesis import given
from hypothesis import strategies as st
from index_model import Blocks, fast, found_rows, opened

from alder.errors import AlderError, Reason
from leaf.format import dictionary, postings
from leaf.format.frame import framed
from leaf.format.segment_meta import TERM_BITS, TERMS, Block, column_meta, suffix
from leaf.format.zonemap import Zones, zone_of
from leaf.indexes import registry, sorted_values
from leaf.indexes.base import ALWAYS, Built, Column
from leaf.indexes.entries import Entries, compared, entries_of
from leaf.indexes.hashes import Hashes
from leaf.indexes.sorted_values import decode_pairs, encode_pairs, is_clustered, keys_of
from leaf.indexes.zones import ZoneMap, matches

INT64 = st.integers(-(1 << 63), (1 << 63) - 1)
FLOATS = st.floats(allow_nan=False) | st.sampled_from([0.0, -0.0, math.inf, -math.inf])


COMPARISONS: dict[str, Callable[[object, object], bool]] = {
    "=": lambda one, other: one == other,
    "<>": lambda one, other: one != other,
    "<": lambda one, other: one < other,
    "<=": lambda one, other: one <= other,
    ">": lambda one, other: one > other,
    ">=": lambda one, other: one >= other,
}


@fast
@given(st.data())
def test_sorted_values_find_exactly_the_rows(data: st.DataObject) -> None:
    tag, kind, one = data.draw(
        st.sampled_from([("int", pa.int64(), INT64), ("float", pa.float64(), FLOATS)])
    )
    small = data.draw(st.booleans())
    drawn = st.integers(-3, 3).map(float if tag == "float" else int) if small else one
    values = data.draw(st.lists(st.none() | drawn, min_size=1, max_size=40))
    if all(value is None for value in values):
        return
    column = pa.array(values, kind)
    rows = np.flatnonzero(np.asarray(column.is_valid())).astype(np.uint32)
    keys = keys_of(column.drop_null())
    order = np.argsort(keys, kind="stable")
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(sorted_values, "PAIRS_PER_PAGE", 4)
        built = sorted_values.built(0, registry.Index.SORTED, keys[order], rows[order])
        index = opened(built, tag, len(values))
        assert index.check(column).fault == ""
        wanted = data.draw(st.lists(drawn | st.sampled_from([2.5, -1]), min_size=1, max_size=3))
        for operator, holds in COMPARISONS.items():
            expected = {
                row for row, value in enumerate(values)
                if value is not None and holds(value, wanted[0])
            }  # fmt: skip
            assert found_rows(index, operator, wanted[:1]) == expected, operator
        expected = {
            row for row, value in enumerate(values) if value in wanted and value is not None
        }
        assert found_rows(index, "in", wanted) == expected
        assert index.find("has", wanted) is None
        assert index.find("null", []) is None


@fast
@given(st.lists(st.none() | st.sampled_from("abcd"), min_size=1, max_size=40), st.integers(1, 9))
def test_dense_terms_find_exactly_the_rows(values: list[str | None], dense_min: int) -> None:
    column = pa.array(values, pa.string())
    if column.null_count == len(values):
        return
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(postings, "DENSE_MIN", dense_min)
        patch.setattr(postings, "DENSE_SHARE", 5)
        built = registry.KINDS[registry.Index.TERMS].build(
            Column(0, "string", column), {ALWAYS: ""}
        )
        assert built is not None
        index = opened(built, "string", len(values))
        assert index.check(column).fault == ""
        dense = [one for one in "abcd" if values.count(one) >= max(dense_min, len(values) / 5)]
        assert built.meta.details["dense"] == len(dense)
        for wanted in "abcde":
            expected = {row for row, value in enumerate(values) if value == wanted}
            assert found_rows(index, "=", [wanted]) == expected
        if dense:
            moved = suffix(0, TERM_BITS, 0)
            other = postings.encode_bits(postings.bits_of(np.arange(0), len(values)))
            blocks = [
                Block(block.family, block.suffix, other if block.suffix == moved else block.value)
                for block in built.blocks
            ]
            wrong = opened(Built(built.meta, tuple(blocks)), "string", len(values))
            assert wrong.check(column).fault


def test_nan_sorts_above_everything_as_in_sql() -> None:
    keys = keys_of(pa.array([math.nan, math.inf, 1.0, -1.0, -math.inf, -math.nan]))
    assert keys.argsort(kind="stable").tolist() == [4, 3, 2, 1, 0, 5]
    assert keys[0] == keys[5]


def test_a_nearly_sorted_column_has_only_zone_maps() -> None:
    chance = random.Random(3)
    rising = [n + chance.randrange(100) for n in range(40_000)]
    shuffled = chance.sample(rising, len(rising))
    assert is_clustered(pa.array(rising))
    assert not is_clustered(pa.array(shuffled))
    assert not is_clustered(pa.array([float(n) if n % 7 else None for n in shuffled]))
    assert is_clustered(pa.array(shuffled[:8_000])), "one page"
    metas, _ = registry.indexed(Column(0, "int", pa.array(rising)))
    assert metas == ()
    metas, blocks = registry.indexed(Column(0, "int", pa.array(shuffled)))
    assert [meta.kind for meta in metas] == ["sorted"]
    assert sum(len(block.value) for block in blocks) < 6 * len(shuffled)


ELEMENTS = {
    "list<string>": (pa.list_(pa.string()), st.sampled_from(["", "a", "b", "ä", "zz" * 30])),
    "list<int>": (pa.list_(pa.int64()), st.integers(-2, 2) | INT64),
    "list<bool>": (pa.list_(pa.bool_()), st.booleans()),
}


@fast
@given(st.data())
def test_elements_find_every_row_that_has_them(data: st.DataObject) -> None:
    tag = data.draw(st.sampled_from(list(ELEMENTS)))
    kind, one = ELEMENTS[tag]
    lists = st.lists(st.none() | one, max_size=4)
    values = data.draw(st.lists(st.none() | lists, min_size=1, max_size=30))
    column = pa.array(values, kind)
    metas, blocks = registry.indexed(Column(0, tag, column))
    wanted = data.draw(st.lists(one, min_size=1, max_size=3))
    asked = [int(value) if tag == "list<bool>" else value for value in wanted]
    for meta in metas:
        index = opened(Built(meta, blocks), tag, len(values))
        assert index.check(column).fault == ""
        assert index.find("=", asked[:1]) is None
        for operator, some in (("has", asked[:1]), ("has any", asked)):
            expected = {
                row for row, value in enumerate(values)
                if value is not None and any(element in some for element in value)
            }  # fmt: skip
            found = found_rows(index, operator, some)
            assert found is not None
            assert expected <= found
            assert found == expected or meta.kind == "hashes"


@fast
@given(
    st.lists(st.none() | st.sampled_from(["", "a", "ab", "abc", "b", "ä"]), min_size=1), st.data()
)
def test_terms_find_exactly_the_rows(values: list[str | None], data: st.DataObject) -> None:
    if all(value is None for value in values):
        return
    column = pa.array(values, pa.string())
    encoded = dictionary.encode(column)
    built = registry.KINDS[registry.Index.TERMS].build(Column(0, "string", encoded), {})
    assert built is not None
    terms = {suffix(0, TERMS): dictionary.encode_terms(encoded.terms)}
    blocks = {block.suffix: block.value for block in built.blocks} | terms
    meta = column_meta(0, 8192, [zone_of(column)], (built.meta,), coded=True)
    index = registry.opened(built.meta, Blocks("string:x", meta, len(values), blocks))
    assert index.check(column).fault == ""
    wanted = data.draw(st.lists(st.sampled_from(["", "a", "ab", "b", "c", "ä"]), min_size=1))
    prefix: Callable[[str, str], bool] = str.startswith
    for operator, holds in {**COMPARISONS, "prefix": prefix}.items():
        expected = {
            row for row, value in enumerate(values)
            if value is not None and holds(value, wanted[0])
        }  # fmt: skip
        assert found_rows(index, operator, wanted[:1]) == expected, operator
    expected = {row for row, value in enumerate(values) if value in wanted}
    assert found_rows(index, "in", wanted) == expected


@fast
@given(st.data())
def test_a_hash_index_built_in_row_ranges_finds_every_row(data: st.DataObject) -> None:
    """The index is the same however the column is split into ranges of rows."""
    tag, kind, one = data.draw(
        st.sampled_from(
            [
                ("string", pa.string(), st.text(max_size=3)),
                ("int", pa.int64(), st.integers(-3, 3) | INT64),
                ("list<string>", pa.list_(pa.string()), st.lists(st.sampled_from("abc"))),
            ]
        )
    )
    values = data.draw(st.lists(st.none() | one, min_size=1, max_size=40))
    column = pa.array(values, kind)
    hashes = Hashes()
    cuts = sorted(data.draw(st.sets(st.integers(1, len(values)), max_size=3)) | {0, len(values)})
    parts = [hashes.part(column.slice(a, b - a), a) for a, b in itertools.pairwise(cuts)]
    built = hashes.joined(0, parts)
    assert built == hashes.build(Column(0, tag, column), {})
    index = opened(built, tag, len(values))
    assert index.check(column).fault == ""
    wanted = data.draw(one)
    if isinstance(wanted, list):
        operator, some = "has any", wanted or ["z"]
    else:
        operator, some = "in", [wanted]
    expected = {
        row for row, value in enumerate(values)
        if value is not None and set(value if isinstance(value, list) else [value]) & set(some)
    }  # fmt: skip
    found = found_rows(index, operator, some)
    assert found is not None
    assert expected <= found


LONG_TEXT = st.text("ab", max_size=4).map(lambda end: "a" * 30 + end)
ZONED = {
    "int": (pa.int64(), st.integers(-4, 4) | INT64),
    "float": (pa.float64(), FLOATS | st.just(math.nan)),
    "string": (pa.string(), st.text("ab\0", max_size=36) | LONG_TEXT),
}


@fast
@given(st.data())
def test_zone_maps_miss_no_row_and_exclude_pages_without_matches(data: st.DataObject) -> None:
    kind, one = ZONED[data.draw(st.sampled_from(list(ZONED)))]
    values = data.draw(st.lists(st.none() | one, min_size=1, max_size=14))
    column = pa.array(values, kind)
    zones = tuple(zone_of(column.slice(at, 4)) for at in range(0, len(values), 4))
    index = ZoneMap(column_meta(0, 4, zones, zone_rows=4), lambda: Zones.of(zones))
    assert index.check(column).fault == ""
    wanted = data.draw(one.filter(lambda drawn: drawn == drawn))
    assert index.find("<>", [wanted]) is None
    asked = {
        **{name: holds for name, holds in COMPARISONS.items() if name != "<>"},
        ">": lambda value, other: value != value or value > other,
        ">=": lambda value, other: value != value or value >= other,
    }
    if isinstance(wanted, str):
        asked["prefix"] = str.startswith
    for operator, holds in asked.items():
        expected = {
            row for row, value in enumerate(values) if value is not None and holds(value, wanted)
        }
        found = found_rows(index, operator, [wanted])
        assert found is not None
        assert expected <= found, operator
        _, sure = matches(Zones.of(zones), operator, [wanted])
        assert {row for row in range(len(values)) if sure[row // 4]} <= expected, operator
        assert not index.find(operator, [wanted]).exact or found == expected, operator
    several = [wanted, *data.draw(st.lists(one.filter(lambda drawn: drawn == drawn), max_size=3))]
    each = [found_rows(index, "=", [value]) for value in several]
    assert found_rows(index, "in", several) == set().union(*each)
    for operator, there in (("null", False), ("not null", True)):
        expected = {row for row, value in enumerate(values) if (value is not None) == there}
        answer = index.find(operator, [])
        found = found_rows(index, operator, [])
        assert found is not None
        assert answer is not None
        assert expected <= found
        assert not answer.exact or expected == found
    assert index.find("has", [wanted]) is None


@fast
@given(st.lists(st.none() | st.lists(st.none() | st.sampled_from("abc")), max_size=20), st.data())
def test_entries_are_the_distinct_elements_of_each_row(
    values: list[list[str | None] | None], data: st.DataObject
) -> None:
    expected = sorted(
        (row + 7, element)
        for row, value in enumerate(values)
        for element in {one for one in value or [] if one is not None}
    )
    found = entries_of(pa.array(values, pa.list_(pa.string())), 7)
    pairs = list(zip(found.rows.tolist(), found.values.to_pylist(), strict=True))
    assert sorted(pairs) == expected
    assert [row for row, _ in pairs] == sorted(row for row, _ in pairs)
    shuffled = data.draw(st.permutations(pairs))
    stored = entries_from(shuffled)
    assert compared(stored, found).fault == ""
    if shuffled:
        (row, element), *rest = shuffled
        for faulty in (rest, [(row, element + "x"), *rest], [(row + 100, element), *rest]):
            assert compared(entries_from(faulty), found).fault


def entries_from(pairs: Sequence[tuple[int, str]]) -> Entries:
    rows = np.asarray([row for row, _ in pairs], dtype=np.uint32)
    return Entries(pa.array([value for _, value in pairs], pa.string()), rows)


@fast
@given(st.lists(INT64, min_size=1, max_size=50), st.data())
def test_a_page_of_pairs_round_trips_or_is_rejected(keys: list[int], data: st.DataObject) -> None:
    pairs = np.sort(np.asarray(keys, dtype=np.int64)), np.arange(len(keys), dtype=np.uint32)
    found = decode_pairs(encode_pairs(*pairs), "it")
    assert [part.tolist() for part in found] == [part.tolist() for part in pairs]
    with pytest.raises(AlderError) as caught:
        decode_pairs(framed(data.draw(st.binary(max_size=40))), "it")
    assert caught.value.reason is Reason.CORRUPT


def test_a_setting_chooses_the_index_kind() -> None:
    rising, texts = pa.array(range(9_000)), pa.array([f"t{n}" for n in range(900)])
    repeated = pa.array([f"t{n % 9}" for n in range(900)])
    lists = pa.array([[f"t{n}"] for n in range(900)])
    for tag, values, wanted, expected in [
        ("int", rising, "auto", []),
        ("int", rising, "sorted", ["sorted"]),
        ("int", rising, "terms", ["terms"]),
        ("int", rising, "hashes", ["hashes"]),
        ("string", texts, "auto", ["hashes"]),
        ("string", texts, "terms", ["terms"]),
        ("string", texts, "none", []),
        ("string", texts, "sorted", []),
        ("string", repeated, "hashes", ["hashes"]),
        ("list<string>", lists, "auto", ["hashes"]),
        ("list<string>", lists, "terms", ["terms"]),
        ("list<string>", lists, "none", []),
    ]:
        metas, blocks = registry.indexed(Column(0, tag, values), wanted)
        assert [str(meta.kind) for meta in metas] == expected, (tag, wanted)
        for meta in metas:
            index = opened(Built(meta, blocks), tag, len(values))
            assert index.check(values).fault == ""
            sought = values[7].as_py()
            operator = "has" if isinstance(sought, list) else "="
            found = found_rows(index, operator, sought if isinstance(sought, list) else [sought])
            assert found is not None
            assert 7 in found


def test_zone_maps_know_the_zones_in_which_all_rows_match() -> None:
    column = pa.array([0, 1, 2, 3, 4, 5, 6, 7, 8, None, 10, 11, 12, 13, 14, 15])
    zones = tuple(zone_of(column.slice(at, 4)) for at in range(0, 16, 4))
    index = ZoneMap(column_meta(0, 4, zones, zone_rows=4), lambda: Zones.of(zones))
    possible, sure = matches(Zones.of(zones), ">", [1])
    assert (possible.tolist(), sure.tolist()) == ([True] * 4, [False, True, False, True])
    found = [index.find(*one) for one in (("<", [8]), ("<=", [8]), (">", [11]), (">", [11.5]))]
    assert [(one.count, one.exact) for one in found] == [
        (8, True), (12, False), (4, True), (4, True),
    ]  # fmt: skip


@pytest.mark.parametrize(
    ("kind", "tag"),
    [
        ("terms", "int"), ("terms", "string"), ("hashes", "int"), ("hashes", "string"),
        ("sorted", "int"), ("sorted", "float"),
    ],
)  # fmt: skip
def test_many_values_are_searched_page_by_page(
    kind: str, tag: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    convert = {"int": int, "float": lambda number: number / 2, "string": str}[tag]
    chance = random.Random(3)
    values = [convert(chance.randrange(-4000, 4000)) for _ in range(20_000)]
    built = registry.KINDS[registry.Index(kind)].build(
        Column(0, tag, pa.array(values)), {ALWAYS: ""}
    )
    index = opened(built, tag, len(values))
    wanted = [convert(chance.randrange(-5000, 5000)) for _ in range(3000)]
    reads = [calls_of(monkeypatch, Blocks, name) for name in ("stored", "decoded")]
    found = found_rows(index, "in", wanted)
    distinct = set(wanted)
    expected = {row for row, value in enumerate(values) if value in distinct}
    assert expected <= found
    assert len(found) - len(expected) <= (len(values) // 100 if kind == "hashes" else 0)
    assert sum(map(len, reads)) <= 3 * len(built.blocks), "the model has no cache"
