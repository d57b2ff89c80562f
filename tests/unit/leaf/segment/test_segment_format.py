"""Dictionaries in pages, the directory of blocks, and the segments of earlier releases."""

import random
import re
from contextlib import closing
from dataclasses import asdict

import numpy as np
import orjson
import pyarrow as pa
import pytest
from stored_segments import StoredSegments

from alder.errors import AlderError, Reason
from alder_common.store.rocksdb import Store
from leaf.format import dictionary, keyspace, postings
from leaf.format.directory import Directory, encode_directory, entry_of
from leaf.format.frame import framed
from leaf.format.meta_block import decode_meta
from leaf.format.segment_meta import (
    DIRECTORY_SUFFIX,
    HASH_PAGE,
    META_SUFFIX,
    PAGE,
    ZONES,
    Block,
    parts_of,
    suffix,
)
from leaf.segment.builder import seal
from leaf.segment.page_cache import PageCache
from leaf.segment.read_counts import ReadCounts
from leaf.segment.row_lookup import rows_with_ids

ROWS = 60_000
TERMS = 21_000


@pytest.fixture
def segments(tmp_path):
    with StoredSegments.at(tmp_path) as made:
        yield made


def table_of(seed, first=0):
    chance = np.random.default_rng(seed)
    numbers = chance.permutation(ROWS) % TERMS * 2
    numbers[chance.integers(ROWS, size=ROWS // 10)] = 30_000  # Frequent enough for a bitmap.
    absent = np.arange(ROWS) % 97 == 0
    return pa.table(
        {
            "_birth": np.arange(first, first + ROWS),
            "int:n": pa.array(numbers, mask=absent),
            "string:s": pa.array(np.char.mod("ü%06d", numbers), pa.string(), mask=absent),
            "string:id": np.char.mod("id%d", np.arange(first, first + ROWS)),
        }
    )


def check_lookups(segment, table, seed):
    chance, numbers = random.Random(seed), table["int:n"].fill_null(-1).to_numpy()
    edges = np.unique(numbers)[1 :: dictionary.TERMS_PER_PAGE].tolist()
    values = [-5, 2 * TERMS, 30_000, *(n + d for n in edges for d in (-2, -1, 0))]
    tests = {"=": np.equal, "<": np.less, ">=": np.greater_equal, "<>": np.not_equal}
    for name, spell in (("int:n", int), ("string:s", "ü{:06d}".format)):
        for value in values:
            operator = chance.choice(["=", *tests])
            index = segment.reopened(PageCache(1 << 24)).indexes(name)[0]
            found = index.find(operator, [spell(value)])
            expected = np.flatnonzero(tests[operator](numbers, value) & (numbers >= 0))
            assert (found.count, found.exact) == (len(expected), True)
            assert np.array_equal(found.rows().rows(), expected)
        for count in (1, 3, 300):
            some = chance.sample(range(2 * TERMS), count)
            found = segment.indexes(name)[0].find("in", list(map(spell, some)))
            assert np.array_equal(found.rows().rows(), np.flatnonzero(np.isin(numbers, some)))
        assert not segment.indexes(name)[0].check(table[name].combine_chunks()).fault


def test_a_paged_dictionary_finds_what_a_scan_finds_also_after_a_merge(segments):
    tables = [table_of(1), table_of(2, ROWS)]
    sealed = [segments.sealed([one]) for one in tables]
    for segment, table in (
        (sealed[0], tables[0]),
        (segments.merged(sealed), pa.concat_tables(tables)),
    ):
        for rows in ([0], [5], [0, 7, 8], range(0, ROWS, 601)):
            found = segments.opened(segment.number).column("string:s", np.asarray(rows))
            assert found.to_pylist() == table["string:s"].take(list(rows)).to_pylist()
        check_lookups(segment, table, 3)


def test_an_equality_and_the_value_of_a_row_read_one_page_of_the_dictionary(segments):
    segment = segments.sealed([table_of(1)])
    with ReadCounts() as counts:
        found = segment.indexes("string:s")[0].find("=", ["ü020000"])
        assert sum(counts.read.values()) == 4, (
            "the first terms, a page, and the same for the counts"
        )
        assert set(segment.column("string:s", found.rows().rows()[:1]).to_pylist()) == {"ü020000"}
        # A page of postings and one of codes, and the fetch's own head and page of the dictionary.
        assert sum(counts.read.values()) == 8
    assert not segment.blocks.dictionary(
        "string:s", segment._opened.columns["string:s"]
    ).prefers_whole(1)


def delete(segments, family, key):
    batch = segments.store.batch()
    batch.delete(family, key)
    segments.store.write(batch)


def test_a_lost_page_of_a_hash_index_is_damage_and_an_empty_one_is_not(segments, monkeypatch):
    monkeypatch.setattr(postings, "HASHES_PER_PAGE", 1)
    segment = segments.sealed([table_of(1).slice(0, 16)])
    index, prefix = segment.indexes("string:id")[0], keyspace.number_key(segment.number)
    assert not any(index.find("=", [f"other{n}"]).count > 1 for n in range(100))
    assert index.find("=", ["id3"]).count
    for key, _ in list(segments.store.scan(keyspace.POSTINGS, prefix)):
        if parts_of(key[len(prefix) :])[1] == HASH_PAGE:
            delete(segments, keyspace.POSTINGS, key)
    with pytest.raises(AlderError, match="missing") as raised:
        index.find("=", ["id3"])
    assert raised.value.reason is Reason.CORRUPT


def test_the_directory_lists_every_block_with_its_size_and_checksum():
    *blocks, stored, _ = seal([table_of(1)]).blocks
    directory, keys = Directory(stored.value, "it"), [one.suffix for one in blocks]
    values = [one.value for one in blocks]
    assert directory.keys() == sorted(keys)
    assert directory.lists(keys, values)
    assert not directory.lists(keys, values[::-1])
    assert not directory.lists([suffix(99, 0)], values[:1])
    assert len(stored.value) < 9 * len(blocks)
    odd = [suffix(0, 0), suffix(1, 0), suffix(2**32 - 1, 255, 2**32 - 2)]
    directory = Directory(encode_directory(dict.fromkeys(odd, entry_of(values[0]))), "it")
    assert directory.keys() == odd
    assert all(map(directory.has, odd))
    assert not any(map(directory.has, [suffix(0, 1), suffix(2**32 - 1, 255, 2**32 - 1)]))


def test_a_read_without_the_checksums_of_rocksdb_never_returns_another_page(segments, monkeypatch):
    numbers = np.random.default_rng(1).integers(1 << 62, size=100_000)
    number = segments.sealed([pa.table({"_birth": np.arange(100_000), "int:n": numbers})]).number
    get_many, reads = Store.get_many, []

    def swapping(store, family, keys, verify=True):
        found = get_many(store, family, keys, verify)
        if parts_of(keys[0][-9:])[1] == PAGE:
            reads.append(verify)
            if swaps and not verify:
                found[:2] = found[1::-1]
        return found

    monkeypatch.setattr(Store, "get_many", swapping)
    for swaps in (False, True):
        reads.clear()
        assert np.array_equal(segments.opened(number).whole("int:n"), numbers)
        assert reads == [False, *[True] * swaps]


def test_a_damaged_table_gives_the_right_column_or_an_error(tmp_path):
    chance = np.random.default_rng(2)
    columns = {f"int:{bits}": chance.integers(1 << bits, size=100_000) for bits in (1, 20, 21)}
    with StoredSegments.at(tmp_path) as made:
        number = made.sealed([pa.table({"_birth": np.arange(100_000), **columns})]).number
        [name] = re.findall(r"^ (\d+):\d+\[", made.store.files(keyspace.COLUMNS), re.MULTILINE)
    path = tmp_path / "s" / f"{name:0>6}.sst"
    intact, errors = path.read_bytes(), 0
    for at in chance.integers(len(intact), size=60).tolist():
        path.write_bytes(intact[:at] + bytes([intact[at] ^ 1 << at % 8]) + intact[at + 1 :])
        try:
            with closing(Store(tmp_path / "s", keyspace.FAMILIES, read_only=True)) as store:
                segment = StoredSegments(store).opened(number)
                assert all(np.array_equal(segment.whole(k), v) for k, v in columns.items())
        except AlderError:
            errors += 1
    assert errors


def test_a_segment_of_an_earlier_release_has_its_zone_maps_and_is_converted(segments, monkeypatch):
    monkeypatch.setattr(dictionary, "TERMS_PER_PAGE", 1 << 30)
    monkeypatch.setattr(postings, "TERMS_PER_PAGE", 1 << 30)
    table = table_of(1)
    second_partition = np.arange(ROWS) * 3 + (np.arange(ROWS) >= 100) * (1 << 46)
    table = table.set_column(0, "_birth", pa.array(second_partition + 5))
    new, blocks = segments.sealed([table]), seal([table]).blocks
    monkeypatch.undo()
    meta = decode_meta(blocks[-1].value, "it")
    kept = ("number", "page_rows", "zone_rows", "coded", "indexes", "spellings")
    columns = {
        name: {key: asdict(one)[key] for key in kept} | {"zones": list(new.zones(name))}
        for name, one in meta.columns.items()
    }
    stored = {"rows": ROWS, "last_births": meta.last_row_ids, "columns": columns, "cluster_by": []}
    others = [one for one in blocks if one.suffix not in (META_SUFFIX, DIRECTORY_SUFFIX)]
    others = [one for one in others if parts_of(one.suffix)[1] != ZONES]
    head = Block(keyspace.COLUMNS, META_SUFFIX, framed(orjson.dumps(stored)))
    segments.files.write(number := segments.files.new_number(), [*others, head])
    old = segments.opened(number)
    merged = segments.merged([old])
    assert (old.blocks.is_legacy, merged.blocks.is_legacy) == (True, False)
    for segment in (old, merged):
        assert all(list(segment.zones(name)) == list(new.zones(name)) for name in columns)
        assert segment.first_row_ids.tolist() == new.first_row_ids.tolist()
        wanted = np.unique(second_partition[[0, 99, 100, 9000]] + [[5], [6]])
        assert rows_with_ids(segment, wanted).rows().tolist() == [0, 99, 100, 9000]
        check_lookups(segment, table, 4)


@pytest.mark.parametrize(("cache_bytes", "later_reads"), [(1 << 24, 0), (1 << 19, 2)])
def test_a_dictionary_in_demand_is_read_whole_if_there_is_room(segments, cache_bytes, later_reads):
    index = segments.sealed([table_of(1)]).reopened(PageCache(cache_bytes)).indexes("string:s")[0]
    for page in range(5):
        with ReadCounts() as counts:
            assert index.find("=", [f"ü{page * 8400 + 100:06d}"]).count
    assert sum(counts.read.values()) == later_reads
