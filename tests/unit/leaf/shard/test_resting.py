"""An idle shard keeps its store closed across restarts, and loses none of its checks."""

import shutil
from pathlib import Path

import pytest
from leaf_model import content
from shard_model import add, documents, opened, seal_now

from alder.errors import AlderError
from alder_common.store import summary
from alder_common.store.summary import SUMMARY_FILE
from leaf.shard.recovery import past_of

STORE = "1-c/0"


def rested(path: Path, keyed: bool = False) -> list:
    """Makes a shard of generation 1 with a segment and a live tail, and returns its rows."""
    with opened(path, keyed) as shard:
        shard.completeness.open_in(1, 0)
        end = add(shard, documents(0, 50), 0, keyed)
        seal_now(shard)
        add(shard, documents(end, end + 9), end, keyed)
        shard.maintain()
        rows = content(shard.view)
        shard.rest(0)
    return rows


@pytest.mark.parametrize("keyed", [False, True])
def test_the_store_opens_at_its_first_use(tmp_path: Path, keyed: bool) -> None:
    rows = rested(tmp_path, keyed)
    for generation in (2, 3):
        with opened(tmp_path, keyed) as shard:
            assert shard.completeness.open_in(generation, generation - 1)
            shard.maintain()
            assert shard.view.positions["log", 0] == 59
            assert shard.store.is_suspended
    with opened(tmp_path, keyed) as shard:
        assert content(shard.view) == rows
        add(shard, documents(59, 60), 59, keyed)
        assert not (tmp_path / STORE / SUMMARY_FILE).exists()
    assert past_of(tmp_path / STORE).generation == 3


def test_an_older_copy_is_still_noticed(tmp_path: Path) -> None:
    path, old = tmp_path / "shard", tmp_path / "old"
    rested(path)
    shutil.copytree(path, old)
    with opened(path) as shard:
        shard.completeness.open_in(2, 1)
        add(shard, documents(59, 60), 59)
        shard.sync()
        shard.rest(0)
    with opened(path) as shard:
        shard.completeness.open_in(3, 2)
    mixed = shutil.copytree(old, tmp_path / "mixed")
    shutil.copy(path / STORE / SUMMARY_FILE, mixed / STORE)
    for copy in (old, mixed):
        with opened(copy) as shard:
            assert shard.view.positions["log", 0] == 59
            assert not shard.completeness.open_in(4, 3)
    # A current copy is intact, also if its files have other times.
    with opened(shutil.copytree(path, tmp_path / "new", copy_function=shutil.copy)) as shard:
        assert not shard.store.is_suspended
        assert shard.completeness.open_in(4, 3)


def test_a_damaged_summary_is_ignored_and_a_lost_file_is_noticed(tmp_path: Path) -> None:
    path, lost = tmp_path / "shard", tmp_path / "lost"
    rows = rested(path)
    next(shutil.copytree(path, lost).rglob("*.sst")).unlink()
    with pytest.raises(AlderError), opened(lost):
        pass
    data = bytearray((path / STORE / SUMMARY_FILE).read_bytes())
    data[len(data) // 2] ^= 1
    (path / STORE / SUMMARY_FILE).write_bytes(data)
    with opened(path) as shard:
        assert not shard.store.is_suspended
        assert content(shard.view) == rows


def test_a_large_shard_gets_no_summary(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr(summary, "SIZE_BYTES_MAX", 100)
    rested(tmp_path)
    assert not (tmp_path / STORE / SUMMARY_FILE).exists()
