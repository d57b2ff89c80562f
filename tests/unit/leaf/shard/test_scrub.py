"""A scrub checks every stored block, and finds damaged, missing and unknown-format ones."""

import random
from collections.abc import Iterator
from pathlib import Path
from unittest import mock

import pytest
from leaf_model import Document, rows_bytes
from shard_model import seal_now

from alder.catalog.model import CollectionSettings
from alder.errors import AlderError, Reason
from alder_common.store.rocksdb import Store
from leaf.format import keyspace
from leaf.format.frame import framed, unframed
from leaf.format.segment_meta import META_SUFFIX, parts_of, suffix
from leaf.rows.push_acceptance import PushHeader
from leaf.segment import member_choice
from leaf.segment.page_cache import PageCache
from leaf.settings import LeafSettings
from leaf.shard import scrub
from leaf.shard.shard import Shard

ROWS = 80
KEPT = CollectionSettings(cluster_by_paths=("few",))


def opened(path: Path) -> Shard:
    return Shard(path, 1, True, LeafSettings(), PageCache(0), collection=KEPT)


def document(n: int) -> Document:
    return {
        "few": f"s{n % 3}",
        "many": f"text number {n}",
        "n": n * n,
        "flag": n % 2 == 0,
        "f": n / 7,
        "tags": ["a", f"t{n % 5}"],
        "items": [{"sku": f"s{n}", "price": n / 100}] * (1 + n % 3),
    }


def filled(path: Path) -> Shard:
    """One segment of many kinds of columns, and a live tail."""
    made = opened(path)
    for begin in (0, ROWS):
        rows = {n: document(n) for n in range(begin, begin + ROWS)}
        header = PushHeader(1, 1, "log", 0, "t", begin, begin + ROWS)
        keys = {n: f"k{n % 50}" for n in rows}
        assert made.apply(header, 1, rows_bytes(rows, keys), b"", False).accepted
        if not begin:
            with mock.patch.object(member_choice, "TEXT_BYTES_MIN", 0):
                assert seal_now(made)
            assert made.view.segments[0].members("items").stored
    return made


@pytest.fixture
def shard(tmp_path: Path) -> Iterator[Shard]:
    made = filled(tmp_path / "0")
    yield made
    made.close()


def blocks_of(shard: Shard) -> list[tuple[str, bytes, bytes]]:
    families = keyspace.SEGMENT_FAMILIES
    return [(f, key, value) for f in families for key, value in shard._replica.store.scan(f)]


def put(shard: Shard, family: str, key: bytes, value: bytes | None) -> None:
    batch = shard._replica.store.batch()
    if value is None:
        batch.delete(family, key)
    else:
        batch.put(family, key, value)
    shard._replica.store.write(batch)


def test_damage_and_absence_of_every_block_are_found(shard: Shard) -> None:
    chance = random.Random(1)
    assert shard.damage() == ""
    blocks = blocks_of(shard)
    assert len(blocks) > 15
    for family, key, value in blocks:
        place = chance.randrange(1, len(value))
        broken = bytearray(value)
        broken[place] ^= 1 << chance.randrange(8)
        put(shard, family, key, bytes(broken))
        assert "is damaged" in shard.damage(), (family, key, place)
        put(shard, family, key, value[: len(value) // 2])
        assert "is damaged" in shard.damage(), (family, key)
        put(shard, family, key, None)
        assert "is missing" in shard.damage(), (family, key)
        put(shard, family, key, value)
        assert shard.damage() == ""


@pytest.mark.parametrize("read_bytes", [0, 300, 1 << 20])
def test_an_intact_block_is_read_once_and_a_damaged_one_found(
    shard: Shard, monkeypatch: pytest.MonkeyPatch, read_bytes: int
) -> None:
    monkeypatch.setattr(scrub, "_READ_BYTES", read_bytes)
    blocks, checks = blocks_of(shard), []
    one = shard.scrub(lambda: checks.append(1))
    assert list(one._segment(shard._replica.manifest.segments[0])) == []
    assert one.blocks == len(checks) == len(blocks)
    for family, key, value in blocks:
        put(shard, family, key, value[:-1] + bytes([value[-1] ^ 1]))
        assert "is damaged" in shard.damage(), (family, key)
        put(shard, family, key, value)


def test_damage_to_the_stored_live_tail_is_reported_but_causes_no_rebuild(shard: Shard) -> None:
    assert list(shard.scrub().damages_everywhere()) == []
    store = shard._replica.store
    ((key, value),) = store.scan(keyspace.TAIL, keyspace.number_key(1))
    put(shard, keyspace.TAIL, key, value[:-1] + bytes([value[-1] ^ 1]))
    (damage,) = shard.scrub().damages_everywhere()
    assert "block 1 of shard" in damage
    assert "wrong checksum" in damage
    assert shard.damage() == ""
    put(shard, keyspace.TAIL, key, value)


def test_an_unknown_version_of_any_block_is_rejected_and_named(shard: Shard) -> None:
    for family, key, value in blocks_of(shard):
        put(shard, family, key, bytes([99]) + value[1:])
        with pytest.raises(AlderError, match="format 99") as raised:
            shard.damage()
        assert raised.value.reason is Reason.UNSUPPORTED
        put(shard, family, key, value)
    assert shard.damage() == ""


def test_a_segment_with_an_unknown_block_kind_is_not_reported_as_damaged(shard: Shard) -> None:
    """Blocks that seem to be missing may be in the block kind that this version does not know."""
    family, key, value = next(
        one for one in blocks_of(shard) if one[0] == keyspace.COLUMNS and one[1][8:] != META_SUFFIX
    )
    column, _, page = parts_of(key[8:])
    put(shard, family, key, None)
    put(shard, family, key[:8] + suffix(column, 200, page), value)
    with pytest.raises(AlderError, match="run the version that wrote it") as raised:
        shard.damage()
    assert raised.value.reason is Reason.UNSUPPORTED


def test_a_shard_with_a_new_kind_of_index_fails_to_open_and_is_kept(tmp_path: Path) -> None:
    shard = filled(tmp_path / "0")
    key = keyspace.number_key(0) + META_SUFFIX
    description = unframed(shard._replica.store.get(keyspace.COLUMNS, key), "it")
    assert b'"hashes"' in description
    newer = framed(description.replace(b'"hashes"', b'"newest"'))
    put(shard, keyspace.COLUMNS, key, newer)
    shard.close()
    with pytest.raises(AlderError, match=r"newest.* run the version that wrote it") as raised:
        opened(tmp_path / "0")
    assert raised.value.reason is Reason.UNSUPPORTED
    store = Store(tmp_path / "0", keyspace.FAMILIES)
    assert store.get(keyspace.COLUMNS, key) == newer
    store.close()


@pytest.mark.parametrize("what", ["description", "tail", "store"])
def test_a_shard_of_another_version_fails_to_open_and_is_kept(tmp_path: Path, what: str) -> None:
    shard = filled(tmp_path / "0")
    family, key = {
        "description": (keyspace.COLUMNS, keyspace.number_key(0) + META_SUFFIX),
        "tail": (keyspace.TAIL, keyspace.number_key(1)),
        "store": (keyspace.META, keyspace.FORMAT_KEY),
    }[what]
    value = shard._replica.store.get(family, key)
    assert value is not None
    put(shard, family, key, b"99" if what == "store" else bytes([99]) + value[1:])
    shard.close()
    with pytest.raises(AlderError, match="format 99") as raised:
        opened(tmp_path / "0")
    assert raised.value.reason is Reason.UNSUPPORTED
    store = Store(tmp_path / "0", keyspace.FAMILIES)
    assert store.get(family, key) is not None
    store.close()
