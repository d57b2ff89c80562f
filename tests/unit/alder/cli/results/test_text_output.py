"""Values in a result can't control the terminal, and reach files unchanged."""

import io
import json

import pyarrow as pa
import pytest

from alder.cli.results.output import write

TEXT = "é\x1b[2J\x9b2J\r\x07"


class Terminal(io.BytesIO):
    def isatty(self):
        return True


def written(form, sink):
    table = pa.table({TEXT: [TEXT]})
    write(form, table.schema, table.to_batches(), sink)
    return sink.getvalue().decode()


@pytest.mark.parametrize("form", ["csv", "json", "jsonl"])
def test_a_terminal_gets_no_control_characters(form):
    text = written(form, Terminal())
    assert text.replace("\n", "").isprintable()
    assert text.lower().count("é\\u001b[2j") == 2


def test_values_stay_exact_in_files_and_in_json():
    assert written("csv", io.BytesIO()).count(TEXT) == 2
    assert json.loads(written("jsonl", Terminal())) == {TEXT: TEXT}
