"""A stored manifest is read as it was written, or refused."""

import random
from contextlib import suppress
from typing import Final

import pytest
from backup_models import at

from alder.errors import AlderError
from alder.v1.backup_pb2 import BackupManifest
from alder_common.backup.manifest import decode, encode, leaf_folder

FORMAT_1: Final = (
    b'{"format":1,"sha256":"c32979c53473543883fe8b56898acf51785379713d41c24476f31fc16a404687","b'
    b'ackup":{"backup_id":"1-abc","created_us":"5","run":"r","topics":{"ev":{"begin":{"positions'
    b'":[{"source":"log","partition":1,"next_offset":"1"}]},"end":{"positions":[{"source":"log",'
    b'"partition":1,"next_offset":"9"}]},"paused":true}},"parts":[{"directory":"leaf-0/1-ev/0","'
    b'files":[{"name":"1.sst","chunks":[{"sha256":"ababababababababababababababababababababababa'
    b'bababababababababab","size_bytes":3}]}],"topic":"ev","positions":{"positions":[{"source":"'
    b'log","partition":1,"next_offset":"8"}]}}],"added_bytes":"3"}}'
)


def manifest(directory: str = "leaf-0/1-ev/0", name: str = "1.sst", sha256: str = "ab" * 32):
    file = {"name": name, "chunks": [{"sha256": sha256, "size_bytes": 3}]}
    return BackupManifest(
        backup_id="1-abc",
        created_us=5,
        run="r",
        topics={"ev": {"begin": at("log/1:1"), "end": at("log/1:9"), "paused": True}},
        parts=[
            {"directory": directory, "files": [file], "topic": "ev", "positions": at("log/1:8")}
        ],
        added_bytes=3,
    )


def test_format_1_is_read_and_a_newer_format_is_not_reported_as_damaged() -> None:
    assert decode(FORMAT_1, "it") == manifest()
    with pytest.raises(AlderError, match="use the version that wrote it"):
        decode(b'{"format": 4}', "it")


@pytest.mark.slow
def test_damage_never_gives_another_manifest() -> None:
    for seed in range(3_000):
        chance, data = random.Random(seed), bytearray(encode(manifest()))
        place = chance.randrange(len(data))
        data[place : place + chance.choice([0, 1, 1, 9, 999])] = chance.choice(
            [b"", b"7", b"[]", b"null", chance.randbytes(1)]
        )
        with suppress(AlderError):
            assert decode(bytes(data), "it") == manifest(), seed


@pytest.mark.parametrize("field", ["directory", "name", "sha256"])
@pytest.mark.parametrize("text", ["..", "/x", "a/../../x", "a\0"])
def test_path_traversal_in_names_is_rejected(field: str, text: str) -> None:
    with pytest.raises(AlderError, match=r"is not a valid (file|chunk) name"):
        decode(encode(manifest(**{field: text})), "it")


def test_every_leaf_has_a_folder_of_its_own() -> None:
    ids = ["leaf-0", "host:7710", "rack/1", "log", "leaf=log", ".."]
    folders = ["leaf-0", "host:7710", "rack%2F1", "leaf=log", "leaf%3Dlog", "leaf=.."]
    assert list(map(leaf_folder, ids)) == folders
