"""``alder ingest`` notices when a file loses documents while it is read."""

import os

import pytest

from alder_server.ingest.document_input import DamagedInputError, DocumentInput

LINE = b'{"text":"%b"}\n' % (b"x" * 988)
LINES = 10_000


@pytest.fixture
def begun(tmp_path):
    path = tmp_path / "events.jsonl"
    path.write_bytes(LINE * LINES)
    batches = DocumentInput(str(path)).batches()
    return path, len(next(batches).documents), batches


def test_a_truncated_file_is_an_error(begun):
    path, _, rest = begun
    os.truncate(path, 0)
    with pytest.raises(DamagedInputError, match=r"truncated while it was read \(everything before"):
        list(rest)


def test_a_rotated_file_is_read_to_its_end(begun):
    path, first, rest = begun
    path.rename(path.with_suffix(".1"))
    path.write_bytes(LINE)
    assert first + sum(len(batch.documents) for batch in rest) == LINES
