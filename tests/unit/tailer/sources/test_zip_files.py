"""A zip archive with one file is read as that file."""

import json
import zipfile
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from file_reading import LIMITS, read_all, source

LINES = [json.dumps({"n": n, "text": "x" * (n % 40)}) for n in range(5_000)]


@pytest.fixture
def executor() -> Iterator[ThreadPoolExecutor]:
    with ThreadPoolExecutor(1) as pool:
        yield pool


def packed(path: Path, **contents: bytes) -> Path:
    with zipfile.ZipFile(path, "w", zipfile.ZIP_DEFLATED) as archive:
        for name, content in contents.items():
            archive.writestr(name.replace("_dot_", ".").replace("_in_", "/"), content)
    return path


@pytest.mark.slow
@pytest.mark.parametrize("name", ["a.zip", "a.json", "a"])
def test_the_only_file_is_read(tmp_path: Path, executor: ThreadPoolExecutor, name: str) -> None:
    text = "\n".join(LINES).encode()
    path = packed(tmp_path / name, folder_in_a_dot_jsonl=text, __MACOSX_in_a_dot_jsonl=b"x")
    assert read_all(source(path, executor)) == (list(enumerate(LINES)), [], len(LINES))
    assert read_all(source(path, executor), 4_990)[0] == list(enumerate(LINES))[4_990:]


def test_every_format_can_be_packed(tmp_path: Path, executor: ThreadPoolExecutor) -> None:
    pq.write_table(pa.table({"n": [1, 2]}), tmp_path / "a.parquet")
    for name, content in (
        ("a_dot_parquet", (tmp_path / "a.parquet").read_bytes()),
        ("a_dot_csv", b"n\n1\n2\n"),
    ):
        path = packed(tmp_path / "a.zip", **{name: content})
        assert read_all(source(path, executor))[0] == [(0, {"n": 1}), (1, {"n": 2})]


def test_other_archives_are_refused_with_advice(
    tmp_path: Path, executor: ThreadPoolExecutor
) -> None:
    whole = packed(tmp_path / "c.zip", a_dot_jsonl=b"{}").read_bytes()
    (tmp_path / "c.zip").write_bytes(whole[:-10])
    for path, words in (
        (packed(tmp_path / "a.zip", a=b"{}", b=b"{}"), "it holds 2 files (a, b); unpack it"),
        (packed(tmp_path / "b.zip", __MACOSX_in_a=b""), "it holds no file; "),
        (tmp_path / "c.zip", "no whole zip archive"),
    ):
        rows, refused, end = read_all(source(path, executor))
        assert (rows, end) == ([], 1)
        assert words in refused[0].reason


def test_a_damaged_archive_returns_the_rows_before_the_damage(
    tmp_path: Path, executor: ThreadPoolExecutor
) -> None:
    path = packed(tmp_path / "a.zip", a_dot_jsonl="\n".join(LINES).encode())
    content = bytearray(path.read_bytes())
    content[len(content) // 2] ^= 0xFF
    path.write_bytes(bytes(content))
    rows, refused, _ = read_all(source(path, executor, LIMITS))
    assert [text for _, text in rows[:100]] == LINES[:100]
    assert "can't be read from here on" in refused[-1].reason
