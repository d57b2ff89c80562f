"""A partial copy of a store has the same values as the store, and few files."""

import os
import random
import resource
import shutil
import tempfile
from contextlib import suppress
from pathlib import Path

import psutil
import pytest

from alder.errors import AlderError, Reason
from alder_common.store import links, options
from alder_common.store.links import StoreFiles
from alder_common.store.manifest import LiveFiles, UnknownFormatError, join_records
from alder_common.store.options import FamilyOptions
from alder_common.store.rocksdb import Store

BLOBS = FamilyOptions(blobs=True, blob_size_bytes_min=100, blobs_rewritten=False, table_bytes=1_000)
FAMILIES = {"a": BLOBS, "b": BLOBS}
BLOCK_BYTES = 32 << 10


def key(segment):
    return segment.to_bytes(8, "big")


class Writer:
    """Writes segments to a store, and compares partial copies with that store."""

    def __init__(self, root, seed=0):
        self.root, self.path, self.chance = root, root / "store", random.Random(seed)
        self.files = StoreFiles(self.path)
        self.open()

    def open(self):
        self.store = Store(self.path, {"other": FamilyOptions(), **FAMILIES})

    def write(self, *segments, suffix=b""):
        batch = self.store.batch()
        batch.put("other", b"key", b"value")
        for family in FAMILIES:
            for segment in segments:
                for size in (10, 200):
                    name = key(segment) + bytes([size, self.chance.randrange(3)]) + suffix
                    batch.put(family, name, self.chance.randbytes(size))
        self.store.write_unlogged(batch)
        self.store.flush_all()

    def fill(self, count):
        for segment in range(count):
            self.write(segment)

    def delete(self, *segments, compact=True):
        for family in FAMILIES:
            batch = self.store.batch()
            for segment in segments:
                batch.delete_range(family, key(segment), key(segment + 1))
            self.store.write(batch)
            self.store.flush(family)
            for segment in segments if compact else ():
                self.store.compact(family, key(segment), key(segment + 1))

    def replace(self, count):
        self.store.close()
        shutil.rmtree(self.path)
        self.open()
        self.fill(count)

    def link(self, starts):
        target = Path(tempfile.mkdtemp(dir=self.root))
        self.files.link(target, starts)
        return target

    def check(self, starts):
        """Returns the number of linked files."""
        target = self.link(starts)
        copy = Store(target, dict.fromkeys(starts, BLOBS), read_only=True)
        for family, start in starts.items():
            assert list(copy.scan(family, start)) == list(self.store.scan(family, start))
        return len([*target.glob("*.sst"), *target.glob("*.blob")])

    @property
    def manifest(self):
        return self.path / (self.path / "CURRENT").read_text().strip()


@pytest.fixture
def writer(tmp_path):
    opened = Writer(tmp_path)
    yield opened
    opened.store.close()


@pytest.fixture
def no_full_copy(monkeypatch):
    monkeypatch.setattr(links, "link_files", lambda *_: pytest.fail("made a full copy"))


def before_next_link(monkeypatch, action):
    link = os.link

    def overtaken(*paths):
        monkeypatch.setattr(os, "link", link)
        action()
        link(*paths)

    monkeypatch.setattr(os, "link", overtaken)


@pytest.mark.usefixtures("no_full_copy")
@pytest.mark.parametrize("seed", range(8))
def test_random_histories(writer, seed, monkeypatch):
    chance, count = writer.chance, 1
    chance.seed(seed)
    if seed % 2:
        monkeypatch.setattr(options, "_MANIFEST_BYTES_MAX", 6_000)
    for _ in range(60):
        family, old = chance.choice("ab"), chance.randrange(count)
        match chance.randrange(16):
            case 0 | 1:
                writer.delete(old, chance.randrange(count), compact=chance.random() < 0.6)
            case 2:
                writer.store.compact(family, key(old), None)
            case 3:
                writer.store.rewrite_blobs(family, chance.choice((0.3, 1.0)))
            case 4:
                writer.store.close()
                writer.open()
            case 5 if chance.random() < 0.3:
                writer.replace(count)
            case 6 | 7:
                writer.write(old, count)
            case _:
                writer.write(count)
                count += 1
        families = chance.sample("ab", chance.randint(1, 2))
        starts = {name: key(chance.randrange(count + 2)) for name in families}
        starts[families[0]] += chance.choice((b"", b"\x0a\x01", b"\xc8\x01"))
        if len(families) > 1 and chance.random() < 0.2:
            starts[families[1]] = b""
        writer.check(starts)


def test_only_new_records_are_read_and_only_new_files_are_linked(writer, monkeypatch):
    writer.fill(40)
    assert writer.check({"a": key(38), "b": key(39)}) == 6
    sizes, read = [], LiveFiles.read
    monkeypatch.setattr(
        LiveFiles, "read", lambda self, data: (sizes.append(len(data)), read(self, data))
    )
    writer.write(40)
    assert writer.check({"a": key(40)}) == 2
    assert sum(sizes) < writer.manifest.stat().st_size / 5
    assert writer.check({"a": key(41)}) == 0
    assert writer.check({"a": b"", "b": b""}) >= 164


def test_small_tables_keep_a_copy_small_after_a_compaction_of_everything(writer):
    for segment in range(60):
        writer.write(segment, suffix=writer.chance.randbytes(4_000))
    writer.delete(0, 59)
    assert writer.check({"a": key(57)}) < 15


@pytest.mark.usefixtures("no_full_copy")
def test_records_that_span_blocks(writer):
    for segment in range(4):
        writer.write(segment, suffix=b"x" * 13_000 * segment)
        writer.check({"a": key(0), "b": key(segment)})


@pytest.mark.parametrize("left", range(10))
def test_records_that_end_near_the_end_of_a_block(left):
    size = BLOCK_BYTES - 7 - left
    filler = b"\x02\x00" * (size // 2 - 2) + (b"\x02\x80\x80\x80\x01" if size % 2 else b"\2\0\2\0")
    data, files = join_records([filler, b"\xc8\x01\x01\xc9\x01\x01a"]), LiveFiles()
    for end in range(BLOCK_BYTES - 12, len(data) + 1):
        files.read(data[files.offset : end])
    assert files.offset == len(data)
    assert files.select({"a": b"k"})[0] == []


@pytest.mark.usefixtures("no_full_copy")
def test_a_torn_last_record_is_read_once_it_is_complete(writer):
    writer.write(0)
    begin = writer.manifest.stat().st_size
    writer.write(1, suffix=b"x" * 20_000)
    whole, counts = writer.manifest.read_bytes(), []
    for end in (begin, begin + 3, begin + 20, BLOCK_BYTES, BLOCK_BYTES + 9, len(whole)):
        writer.manifest.write_bytes(whole[:end])
        copy = Store(writer.link({"a": key(0)}), {"a": BLOBS}, read_only=True)
        counts.append(len(list(copy.scan("a"))))
    assert counts == [2, 2, 2, 2, 2, 4]


@pytest.mark.usefixtures("no_full_copy")
def test_files_that_are_removed_while_they_are_linked(writer, monkeypatch):
    writer.fill(3)
    before_next_link(monkeypatch, lambda: writer.delete(2))
    writer.check({"a": key(1)})


@pytest.mark.parametrize("start", [b"", key(1)])
def test_a_store_that_is_replaced_while_it_is_linked(writer, monkeypatch, start):
    def replace():
        writer.store.close()
        writer.path.rename(writer.root / "old")
        writer.open()
        writer.fill(3)

    writer.fill(3)
    before_next_link(monkeypatch, replace)
    writer.check({"a": start})


def test_another_store_with_the_same_names_and_inodes(writer):
    writer.fill(2)
    writer.check({"a": key(1)})
    kept = writer.root / "kept"
    os.link(writer.manifest, kept)
    writer.replace(3)
    kept.write_bytes(writer.manifest.read_bytes())
    kept.replace(writer.manifest)
    assert writer.check({"a": key(1)}) == 4


def test_an_unknown_field_causes_a_full_copy(writer):
    writer.fill(3)
    writer.check({"a": key(2)})
    # RocksDB skips the fields of later releases whose tag has the bit 8192.
    record = join_records([b"\xff\x41\x01x"])
    with pytest.raises(UnknownFormatError, match="tag 8447"):
        LiveFiles().read(record)
    with writer.manifest.open("ab") as file:
        file.write(record)
    assert [writer.check({"a": key(2)}) for _ in range(2)] == [15, 15]


@pytest.mark.parametrize("harm", ["manifest", "*.sst", "*.blob"])
def test_damage_is_not_hidden(writer, harm):
    writer.fill(2)
    if harm == "manifest":
        data = writer.manifest.read_bytes()
        writer.manifest.write_bytes(data.replace(key(1) + b"\xc8", key(0) + b"\xc8"))
    else:
        max(writer.path.glob(harm)).unlink()
    target = writer.link({"b": key(1)})
    with pytest.raises(AlderError) as raised:
        list(Store(target, {"b": BLOBS}, read_only=True).scan("b", key(1)))
    assert raised.value.reason is Reason.CORRUPT


def test_a_missing_store_raises_os_error(tmp_path):
    with pytest.raises(FileNotFoundError):
        StoreFiles(tmp_path / "missing").link(tmp_path, {"a": key(1)})


@pytest.mark.parametrize("read_only", [False, True])
def test_a_store_keeps_few_of_its_files_open(writer, monkeypatch, read_only):
    writer.fill(60)
    path = writer.link({"a": b""})
    monkeypatch.setattr(resource, "getrlimit", lambda _: (1_024, 1_024))
    store = Store(path, {"other": FamilyOptions(), **FAMILIES}, read_only=read_only)
    assert [len(list(store.scan(family))) for family in FAMILIES] == [120, 120]
    assert sum(f"{path}/" in file.path for file in psutil.Process().open_files()) <= 64
    if not read_only:
        store.close()


def test_damage_is_found_in_tables_that_are_opened_on_first_use(writer):
    writer.fill(40)
    keys = [name for name, _ in writer.store.scan("a")]
    path = writer.root / "copy"
    writer.store.checkpoint(path)
    store = Store(path, {"other": FamilyOptions(), **FAMILIES})
    try:
        for table in path.glob("*.sst"):
            with suppress(FileNotFoundError):  # A compaction has replaced it.
                size = table.stat().st_size
                table.unlink()
                table.write_bytes(bytes(size))
        for read in (
            lambda: list(store.scan("a")),
            lambda: store.get_many("a", keys),
            lambda: [store.get("a", name) for name in keys],
        ):
            with pytest.raises(AlderError) as raised:
                read()
            assert raised.value.reason is Reason.CORRUPT
    finally:
        # Closing reports the damage too, if a compaction has met it meanwhile.
        with suppress(AlderError):
            store.close()


@pytest.mark.parametrize("harm", [Path.unlink, lambda table: os.truncate(table, 10)])
def test_any_lost_or_truncated_table_is_found_on_opening(writer, harm):
    writer.fill(40)
    path = writer.link({"a": b""})
    table = sorted(path.glob("*.sst"))[40]
    data = table.read_bytes()
    table.unlink()
    table.write_bytes(data)
    harm(table)
    with pytest.raises(AlderError) as raised:
        Store(path, {"other": FamilyOptions(), **FAMILIES})
    assert raised.value.reason is Reason.CORRUPT
