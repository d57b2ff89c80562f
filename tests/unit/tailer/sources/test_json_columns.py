"""JSON columns of Parquet and Arrow files become objects, lists and values of mixed types."""

import asyncio
import datetime as dt
import json
from concurrent.futures import ThreadPoolExecutor
from decimal import Decimal

import duckdb
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from file_reading import LIMITS, read_all, source

from alder.client.documents import TypedDocument
from alder.contract.arrow_ipc import SQL_TYPE_KEY
from alder_server.ingest import preview
from alder_server.ingest.document_input import DocumentInput
from tailer.sources.files.formats import choose_format
from tailer.sources.files.storage import LocalFile

VALUES = ['{"a":{"b":1.50}}', '[{"a":1},{}]', "12345678901234567890123", '"5"', None, "true"]
JSON = pa.array(VALUES, pa.json_())


def write(path, table):
    if path.suffix == ".parquet":
        pq.write_table(table, path)
    else:
        with pa.ipc.new_stream(path, table.schema) as writer:
            writer.write_table(table)
    return path


def texts(path, offset=0):
    with ThreadPoolExecutor(1) as pool:
        rows, refused, _ = read_all(source(path, pool), offset)
    assert not refused
    return [text for _, text in rows]


@pytest.mark.parametrize("name", ["a.parquet", "a.arrow"])
def test_json_is_copied_into_the_document_at_any_depth(tmp_path, name):
    rows = 30  # Several batches, so that the columns are slices.
    values = pa.concat_arrays([JSON] * (rows // len(JSON)))
    absent = pa.array([row % 7 == 3 for row in range(rows)])
    offsets = pa.array(range(rows + 1), pa.int32())
    table = pa.table(
        {
            "j": values,
            "s": pa.StructArray.from_arrays([values], ['"'], mask=absent),
            "l": pa.ListArray.from_arrays(offsets, values, mask=absent),
            "m": pa.MapArray.from_arrays(offsets, pa.array(range(rows)), values, mask=absent),
            "text": values.storage,
        }
    )
    expected = []
    for row, value in enumerate(values.storage.to_pylist()):
        text = value or "null"
        nested = f'"s":{{"\\"":{text}}},"l":[{text}],"m":{{"{row}":{text}}}'
        nested = '"s":null,"l":null,"m":null' if row % 7 == 3 else nested
        expected.append(f'{{"j":{text},{nested},"text":{json.dumps(value)}}}')
    assert texts(write(tmp_path / name, table)) == expected


def test_a_file_of_duckdb(tmp_path):
    path = tmp_path / "a.parquet"
    select = """SELECT '{"a":1}'::JSON AS j, [j] AS l, {x: j} AS s, MAP {'k': j} AS m"""
    duckdb.connect().execute(f"COPY ({select}) TO '{path}'")
    assert texts(path) == ['{"j":{"a":1},"l":[{"a":1}],"s":{"x":{"a":1}},"m":{"k":{"a":1}}}']


def test_invalid_json_stays_a_string(tmp_path):
    values = ["", "{", '1,"other":2', "word"]
    path = write(tmp_path / "a.parquet", pa.table({"j": pa.array(values, pa.json_())}))
    assert list(map(json.loads, texts(path))) == [{"j": value} for value in values]


@pytest.mark.parametrize("name", ["a.parquet", "a.arrow"])
@pytest.mark.parametrize(
    ("sql_type", "stored", "expected"),
    [
        ("JSON", "{}", {}),
        ("JSON[]", ["{}", "1"], [{}, 1]),
        ('STRUCT(n "NULL", j JSON)[]', [{"n": None, "j": "1"}] * 3, [{"n": None, "j": 1}] * 3),
        (
            'STRUCT("a, JSON)" VARCHAR, d DECIMAL(2,1), JSON JSON[])',
            {"a, JSON)": "1", "d": Decimal("1.5"), "JSON": ["1"]},
            {"a, JSON)": "1", "d": 1.5, "JSON": [1]},
        ),
    ],
)
def test_the_sql_type_of_a_result_marks_json(tmp_path, name, sql_type, stored, expected):
    column = pa.array([stored])
    schema = pa.schema([pa.field("v", column.type, metadata={SQL_TYPE_KEY: sql_type})])
    [text] = texts(write(tmp_path / name, pa.table([column], schema=schema)))
    assert json.loads(text) == {"v": expected}


@pytest.fixture
def dated(tmp_path):
    lists = pa.ListArray.from_arrays([0, 0, 1], JSON[:1])
    table = pa.table({"j": JSON[:2], "l": lists, "day": [dt.date(2020, 2, 29)] * 2})
    return write(tmp_path / "a.parquet", table)


def test_other_columns_keep_their_types(dated, capsys):
    with ThreadPoolExecutor(1) as pool:
        batch = asyncio.run(source(dated, pool).read(1, 0))
    assert batch.types.to_pylist() == ['{"day":"date"}']
    [sent] = DocumentInput(str(dated)).batches()
    assert sent.documents[1] == TypedDocument(batch.records[0].as_py().decode(), '{"day":"date"}')
    preview.show(DocumentInput(str(dated)))
    shown = capsys.readouterr().out
    assert "DATE" in shown
    assert "j.a.b" in shown


def test_json_is_a_string_under_earlier_reading_rules(dated):
    [batch] = choose_format(LocalFile(str(dated)), 0, LIMITS, rules=2).batches(0)
    assert batch.records == pq.read_table(dated)
    assert batch.types is None
