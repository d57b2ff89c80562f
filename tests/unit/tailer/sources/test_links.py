"""Symbolic links may not lead a source out of its folder."""

import asyncio
import os
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from alder.catalog.file_blocks import ListedFile
from alder.catalog.read_options import ReadOptions
from alder.catalog.source_kinds import kind_of
from alder.catalog.sources import Source
from alder.errors import AlderError
from alder_common.file_identity import identity_of
from tailer.sources.files.links import Links
from tailer.sources.files.listing import list_files
from tailer.sources.files.partition import FileSource
from tailer.sources.files.reader import FileReader
from tailer.sources.followed.batches import Batches
from tailer.sources.followed.follower import Follower
from tailer.sources.model import ReadLimits

LIMITS = ReadLimits(1 << 20, 100, 5000, 10)


@pytest.fixture
def root(tmp_path):
    for name in "logs/own.log", "logs/sub/deep.log", "logs2/private.log":
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_text(f'{{"from": "{name}"}}\n')
    for link, target in {
        "logs/inner.log": "sub/deep.log",
        "logs/outer.log": "../logs2/private.log",
        "logs/folder": "../logs2",
        "current": "logs",
    }.items():
        (tmp_path / link).symlink_to(target)
    return tmp_path


@pytest.mark.parametrize(
    ("pattern", "names", "skipped"),
    [
        ("logs/*.log", "inner own", "outer.log"),
        ("logs", "inner own", "outer.log"),
        ("logs/", "inner own", "outer.log"),
        ("current/", "inner own", "outer.log"),
        ("logs/**/*.log", "inner own deep", "private.log' (and 1 more)"),
        ("logs/outer.log", "", "outer.log"),
        ("logs/folder", "", "private.log"),
        ("logs/inner.log", "inner", ""),
        ("logs/sub/../own.log", "own", ""),
        ("log*/*.log", "inner outer own private", ""),
        ("logs/*.log?links=/absent,{root}/logs2", "inner outer own", ""),
    ],
)
def test_files_outside_of_the_allowed_folders_are_skipped(root, pattern, names, skipped):
    url = f"file://{root}/{pattern.format(root=root)}"
    listing = list_files(url, 100, Links(url, True))
    assert [Path(name).stem for name in listing.files] == names.split()
    assert skipped in listing.warning
    assert ("it is skipped" in listing.warning) == bool(skipped)
    for name in listing.files:
        os.close(Links(url, True).open(name, os.O_RDONLY))


def test_every_local_source_is_confined(root):
    url = f"file://{root}/logs/*.log"
    listing = list_files(url, 100, Links.of(Source("file1", url)))
    assert [Path(name).stem for name in listing.files] == ["inner", "own"]


def test_a_file_that_becomes_a_link_after_its_registration_is_not_read(root):
    path, links = root / "logs/outer.log", Links(f"file://{root}/logs/*.log", True)
    with ThreadPoolExecutor(1) as pool:
        source = FileSource(
            ListedFile(str(path), identity_of(path.stat())), FileReader(LIMITS, links=links), pool
        )
        with pytest.raises(AlderError, match="a link leads out"):
            asyncio.run(source.read(0, 0))


@pytest.mark.parametrize("name", ["outer.log", "folder/private.log"])
def test_a_link_that_appears_after_the_check_is_not_followed(root, monkeypatch, name):
    monkeypatch.setattr(os.path, "realpath", os.path.normpath)
    with pytest.raises(OSError, match=r"symbolic links|Not a directory"):
        Links(f"file://{root}/logs/", True).open(f"{root}/logs/{name}", os.O_RDONLY)


def test_followed_files_are_confined_too(root):
    url = f"file://{root}/logs/*.log?follow=true"
    follower = Follower(url, Batches(ReadOptions(), LIMITS), b"", links=Links(url, True))
    read = str([table.to_pylist() for table, _ in follower.poll() if table])
    follower.close()
    assert ("own.log" in read, "private.log" in read, follower.problems) == (True, False, [])
    assert "outer.log" in follower.warning


def test_targets_must_be_absolute():
    url = "file:///logs/*?follow=true&links=pods"
    with pytest.raises(AlderError, match="absolute paths"):
        kind_of(url).check_url(url)
