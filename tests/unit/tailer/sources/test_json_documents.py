"""JSON files whose documents span several lines or are elements of an array."""

import gzip
import json
from pathlib import Path

import pytest
import volume
from hypothesis import given, settings
from hypothesis import strategies as st

from tailer.sources.files.json.json_documents import JsonDocuments, holds_documents
from tailer.sources.files.storage import LocalFile
from tailer.sources.model import Quarantined, ReadLimits

VALUES = st.recursive(
    st.none() | st.integers() | st.text(alphabet='ab"\\{}[],\n é', max_size=6),
    lambda inner: (
        st.lists(inner, max_size=3) | st.dictionaries(st.text(alphabet='x"\\]', max_size=3), inner)
    ),
    max_leaves=6,
)
OBJECTS = st.lists(st.dictionaries(st.sampled_from(["a", "b}", 'c"']), VALUES), max_size=6)


def read(
    path: Path, block: int = 1_000, longest: int = 100_000
) -> tuple[dict[int, bytes], list[Quarantined]]:
    """The text of each record by its offset, and what was refused."""
    found: dict[int, bytes] = {}
    refused: list[Quarantined] = []
    end = 0
    for batch in JsonDocuments(
        LocalFile(str(path)), 5, ReadLimits(block, 100, longest, 50)
    ).batches(0):
        assert batch.begin == end
        end = batch.end
        assert batch.log_times_us.tolist() == [5] * len(batch.offsets)
        found.update(zip(batch.offsets.tolist(), batch.records.to_pylist(), strict=True))
        refused += batch.quarantined
    assert sorted([*found, *(one.offset for one in refused)]) == list(range(end))
    return found, refused


@pytest.mark.slow
@settings(max_examples=volume.cases(150), deadline=None)
@given(
    st.lists(OBJECTS, min_size=1, max_size=3),
    st.sampled_from([None, 0, 2]),
    st.booleans(),
    st.integers(1, 60),
    st.sampled_from(["utf-8", "utf-8-sig", "utf-16", "utf-16-be"]),
)
def test_every_document_is_found(
    tmp_path_factory: pytest.TempPathFactory,
    groups: list[list[dict[str, object]]],
    indent: int | None,
    listed: bool,
    block: int,
    encoding: str,
) -> None:
    texts = [
        json.dumps(rows if listed else row, indent=indent, ensure_ascii=False)
        for rows in groups
        for row in (rows if not listed else [None])
    ]
    path = tmp_path_factory.mktemp("json") / "a.json"
    path.write_bytes("\n".join(texts).encode(encoding))
    found, refused = read(path, block)
    assert refused == []
    assert [json.loads(text) for text in found.values()] == [row for rows in groups for row in rows]


@pytest.mark.parametrize(
    ("text", "documents", "reasons"),
    [
        (
            '[{"a": 1},\n {"a": 2},\n]',
            [0, 1],
            {2: "line 2 of PATH: there is a comma before the end"},
        ),
        ('[{"a": 1}, 5, {"a": 2}]\n', [0, 2], {1: "line 1 of PATH: this is no JSON object"}),
        ('[\n{"a": 1},\n{"a": 2}', [0, 1], {2: "from here on (the list has no end"}),
        ('{\n"a": 1}\n{\n"a": [2\n}', [0], {1: "from here on (the document on line 3 has no end"}),
        (
            '{\n"a": 1}\n\n}\n{"a": 2}',
            [0],
            {1: "from here on (a closing bracket too many after line 2"},
        ),
        ('[{"a": 1} {"a": 2}] [] [ ]', [0, 1], {}),
        ('[{"a": 1}] x [{"a": 2}]', [0, 2], {1: "line 1 of PATH: this is no JSON object"}),
        ("[]", [], {}),
    ],
)
def test_invalid_json_is_reported_with_its_line(
    tmp_path: Path, text: str, documents: list[int], reasons: dict[int, str]
) -> None:
    path = tmp_path / "a.json"
    path.write_text(text)
    for block in (1, 7, 1_000):
        found, refused = read(path, block)
        assert list(found) == documents
        assert [one.offset for one in refused] == list(reasons)
        for one in refused:
            assert reasons[one.offset].replace("PATH", str(path)) in one.reason


def test_an_oversized_document_does_not_affect_others(tmp_path: Path) -> None:
    path = tmp_path / "a.json"
    long = json.dumps({"long": "x" * 5_000})
    path.write_text(f'[{{"a": 1}},\n{long},\n{{"a": 2}}]')
    found, refused = read(path, block=100, longest=1_000)
    assert found == {0: b'{"a": 1}', 2: b'{"a": 2}'}
    [entry] = refused
    assert (entry.offset, entry.value, entry.size_bytes) == (1, long[:50].encode(), len(long))
    assert f"{len(long)} bytes exceeds the limit" in entry.reason


def test_a_truncated_file_returns_the_documents_before_the_cut(tmp_path: Path) -> None:
    rows = [{"n": n, "text": "x" * (n % 70)} for n in range(20_000)]
    packed = gzip.compress(json.dumps(rows, indent=1).encode())
    path = tmp_path / "a.json.gz"
    path.write_bytes(packed[: len(packed) // 2])
    found, [refused] = read(path, 1 << 16)
    assert len(found) > 5_000
    assert [json.loads(text) for text in found.values()] == rows[: len(found)]
    assert refused.offset == len(found)
    assert "can't be read from here on" in refused.reason


@pytest.mark.parametrize(
    ("head", "expected"),
    [
        ('[{"a": 1}]', True),
        ("\n [\n {", True),
        ("[]", True),
        ('{\n "a": 1\n}\n', True),
        ('{"a": 1,\n "b": 2}\n{"a": 3,\n "b": 4}', True),
        ('{"a": 1}{"a": 2}\n', True),
        ('{"rows": [\n{"a": 1},\n{"a": 2}', True),
        ('{"a": 1}\n{"a": 2}\n', False),
        ('{"a": 1}\n{\n', False),
        ('{"a": 1}', False),
        ('{"a": [1, 2', False),
        ('{"a": "cut\n{"a": 2}\n', False),
        ('{"a": [\n{"a": 2}\n{"a": 3}\n', False),
        ("[1, 2]\n[3, 4]\n", False),
        ("a,b\n1,2\n", False),
        ("", False),
    ],
)
def test_the_start_of_a_file_distinguishes_json_lines_from_documents(
    head: str, expected: bool
) -> None:
    assert holds_documents(head.encode()) is expected
