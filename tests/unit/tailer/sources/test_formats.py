"""A file's first bytes determine its format if its name does not."""

import asyncio
import json
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from unittest import mock

import pytest
from file_reading import LIMITS, read_all

from alder.catalog.file_blocks import ListedFile
from alder.catalog.model import Collection
from alder.catalog.read_options import ReadOptions
from alder.catalog.sources import Source, SourcePartition
from alder_common.file_identity import identity_of
from tailer.settings import TailerSettings
from tailer.sources.driver import Drivers, Opening
from tailer.sources.files.formats import choose_format, holds_table
from tailer.sources.files.listing import list_files
from tailer.sources.files.partition import FileSource
from tailer.sources.files.reader import FileReader
from tailer.sources.files.storage import LocalFile
from tailer.sources.files.text_encoding import WINDOWS_NOTE, begins_as_windows

ROWS = [{"a": 1, "b": "x"}, {"a": 2, "b": "y"}]


@pytest.fixture
def executor() -> Iterator[ThreadPoolExecutor]:
    with ThreadPoolExecutor(1) as pool:
        yield pool


def rows_of(path: Path, pool: ThreadPoolExecutor, **options: str) -> list[object]:
    source = FileSource(
        ListedFile(str(path), identity_of(path.stat())),
        FileReader(LIMITS, ReadOptions.parse(options)),
        pool,
    )
    rows, refused, _ = read_all(source)
    assert refused == []
    return [json.loads(row) if isinstance(row, str) else row for _, row in rows]


@pytest.mark.parametrize("name", ["a.json", "a.ndjson", "a.jsonl", "a.txt", "a"])
@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_json_is_read_as_it_was_saved(
    tmp_path: Path, executor: ThreadPoolExecutor, name: str, encoding: str
) -> None:
    path = tmp_path / name
    for text in (
        json.dumps(ROWS),
        json.dumps(ROWS, indent=2),
        "\n".join(json.dumps(row, indent=2) for row in ROWS),
        "\r\n".join(map(json.dumps, ROWS)),
    ):
        path.write_bytes(text.encode(encoding))
        assert rows_of(path, executor) == ROWS


def test_an_undetectable_encoding_can_be_set_by_option(
    tmp_path: Path, executor: ThreadPoolExecutor
) -> None:
    path = tmp_path / "a.jsonl"
    row = {"a": "Müller"}
    for text in (json.dumps(row, ensure_ascii=False), json.dumps([row], ensure_ascii=False)):
        path.write_bytes(text.encode("cp1252"))
        assert rows_of(path, executor, encoding="windows-1252") == [row]
        reader = choose_format(LocalFile(str(path)), 0, LIMITS)
        (batch,) = reader.batches(0)
        assert json.loads(batch.records[0].as_py()) == row
        assert reader.notes == (WINDOWS_NOTE,)


def test_a_few_damaged_characters_do_not_change_the_encoding() -> None:
    damaged = "Müller".encode("cp1252")
    assert begins_as_windows(damaged, is_whole=True)
    assert not begins_as_windows(damaged, is_whole=False)
    assert begins_as_windows(damaged * 10, is_whole=False)
    assert not begins_as_windows(damaged + "Müller Köln".encode(), is_whole=True)
    assert not begins_as_windows("Müller".encode()[:2], is_whole=False)


@pytest.mark.parametrize("above", ["// all of [them, it's \"all\n", "```json\n", "# a\n\n# b {\n"])
def test_comments_above_json_are_left_out(tmp_path: Path, above: str) -> None:
    path = tmp_path / "a.json"
    path.write_text(above + json.dumps(ROWS, indent=2) + "\nrest")
    reader = choose_format(LocalFile(str(path)), 0, LIMITS)
    batches = list(reader.batches(0))
    texts = [text for batch in batches for text in batch.records.to_pylist()]
    assert [json.loads(text) for text in texts] == ROWS
    assert "which is not JSON and was left out" in reader.notes[0]
    (refused,) = [entry for batch in batches for entry in batch.quarantined]
    assert f"line {above.count(chr(10)) + 9} of" in refused.reason


def test_a_table_is_found_by_its_delimiters(tmp_path: Path, executor: ThreadPoolExecutor) -> None:
    path = tmp_path / "a.txt"
    for sign in ",;\t|":
        path.write_text(f"a{sign}b\n1{sign}x\n2{sign}y\n")
        assert rows_of(path, executor) == ROWS
        assert rows_of(path, executor, format="csv") == ROWS
    assert not holds_table(b'no json, but a note\n{"a": 1}, x\n')
    assert not holds_table(b"one line, only\n")
    assert not holds_table(b"two lines, and\nno delimiter\n")


def test_options_come_from_the_url_of_the_source(
    tmp_path: Path, executor: ThreadPoolExecutor
) -> None:
    path = tmp_path / "a1.csv"
    path.write_text("a,b;c\n1,5;007\n")
    url = f"file://{tmp_path}/a?.csv?delimiter=;&types=c:text&decimal=comma"
    [(name, identity)] = list_files(url, 10).files.items()
    partition = SourcePartition(0, name, identity)
    source = Source("file1", url, partitions=(partition,))
    what = Opening(Collection("c", 1), source, partition, executor, lambda: 1)
    reads = Drivers(TailerSettings(), None).open(what)
    batch = asyncio.run(reads.read(0, 0))
    assert batch.records.to_pylist() == [{"a,b": 1.5, "c": "007"}]


def test_the_next_batch_is_read_ahead_and_dropped_for_another_offset(tmp_path) -> None:
    path = tmp_path / "events.jsonl"
    path.write_text("".join(f'{{"n":{n}}}\n' for n in range(1_000)))

    async def read(subject: FileSource) -> list[int]:
        first = await subject.read(0, 0)
        second = await subject.read(first.end, 0)
        again = await subject.read(5, 0)
        assert (second.begin, again.begin, again.records[0].as_py()) == (first.end, 5, b'{"n":5}')
        return [0, first.end, second.end, 5, again.end]

    with ThreadPoolExecutor(1) as pool:
        subject = FileSource(
            ListedFile(str(path), identity_of(path.stat())), FileReader(LIMITS), pool
        )
        subject._read = mock.Mock(wraps=subject._read)
        expected = asyncio.run(read(subject))
    assert [call.args[0] for call in subject._read.call_args_list] == expected
