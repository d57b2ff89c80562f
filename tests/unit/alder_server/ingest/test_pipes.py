"""Records from a pipe are returned while the pipe is still open."""

import json
import os
import random
import sys

import pytest

from alder_server.ingest import piped_records
from alder_server.ingest.document_input import DocumentInput
from tailer.sources.files.text.column_readings import Rules
from tailer.sources.files.text.csv_parts import CsvParts
from tailer.sources.model import ReadLimits


class Piped:
    def __init__(self, writer):
        self.writer = writer
        self.input = DocumentInput("-")
        self.batches = self.input.batches()

    def send(self, data):
        """Writes to the pipe, or closes it for None, and returns the next documents."""
        self.writer.close() if data is None else self.writer.write(data)
        documents = next(batch.documents for batch in self.batches if batch.documents)
        return [json.loads(getattr(one, "text", one)) for one in documents]


@pytest.fixture
def pipe(monkeypatch):
    monkeypatch.setattr(piped_records, "_SAMPLE_S", 0)
    monkeypatch.setattr(piped_records, "_BATCH_S", 0)
    read_end, write_end = os.pipe()
    with open(read_end) as reader, open(write_end, "wb", buffering=0) as writer:
        monkeypatch.setattr(sys, "stdin", reader)
        yield Piped(writer)


def test_a_log_record_is_sent_once_the_pipe_is_idle(pipe):
    assert pipe.send(b"ERROR:a:failed\n  here\n")[0]["message"] == "failed\n  here"
    assert "format=application" in pipe.input.new_notes()[0]
    assert pipe.send(b"INFO:a:one\n more\nINFO:a:two\n mo")[0]["message"] == "one\n more"
    assert pipe.input.new_notes() == []
    assert pipe.send(b"re\n")[0]["message"] == "two\n more"


def test_indented_json_is_sent_as_it_arrives(pipe):
    assert pipe.send(b'{\n "a": 1\n}\n{\n') == [{"a": 1}]
    assert pipe.send(b' "a": 2\n}\n') == [{"a": 2}]


def test_csv_is_sent_as_it_arrives(pipe):
    assert pipe.send(b'\xef\xbb\xbfn;s\n1;5" disk\n2,5;"a\n') == [{"n": 1, "s": '5" disk'}]
    assert pipe.send(b'b"\nnone;c') == [{"n": 2.5, "s": "a\nb"}]
    assert pipe.send(None) == [{"n": "none", "s": "c"}]
    assert "column 'n' is text from row 3 on" in pipe.input.new_notes()[-1]
    assert list(pipe.batches) == []


def test_ambiguous_dates_wait_for_a_row_that_settles_them(pipe):
    pipe.writer.write(b"day,city\n01/02/2026,Bonn\n")
    assert list(next(pipe.batches).documents) == []
    assert "--dates" in pipe.input.new_notes()[0]
    assert pipe.send(b"13/02/2026,K\xf6ln\n") == [
        {"day": "2026-02-01", "city": "Bonn"},
        {"day": "2026-02-13", "city": "Köln"},
    ]


@pytest.mark.parametrize("quote", ['""', '\\"'])
def test_csv_gives_the_same_rows_wherever_it_pauses(quote):
    rng = random.Random(quote)
    values = ['a"b', *("x" + "".join(rng.choices('",\né', k=4)) for _ in range(20))]
    lines = [f'{n},"' + value.replace('"', quote) + '"\r\n' for n, value in enumerate(values)]
    held, rest = f"n,s\r\n{lines[0]}".encode(), "".join(lines[1:]).encode()
    parts = CsvParts("stdin", held, ReadLimits(1_000, 100, 1_000, 10), Rules())
    found = {}
    while rest:
        size = rng.randrange(1, 20)
        held, rest = held + rest[:size], rest[size:]
        used, batches = parts.read(memoryview(held), is_last=False)
        for batch in batches:
            found |= zip(batch.offsets, batch.records["s"].to_pylist(), strict=True)
        held = held[used:]
    assert found == dict(enumerate(values))


def test_the_record_of_a_quiet_container_is_sent_while_others_keep_the_pipe_busy(pipe, monkeypatch):
    monkeypatch.setattr(piped_records, "PAUSE_S", 0)
    # The pipe never ends with a whole line, so it is never idle.
    found = pipe.send(b"db-1  | ERROR: down\ndb-1  |   because\nweb-1  | one\nweb-1  | tw")
    assert [row["message"] for row in found] == ["down\n  because", "one"]
