"""JSON columns of Parquet and Arrow files become objects, lists and values of mixed types."""

import datetime as dt
import json
from decimal import Decimal

import duckdb
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from file_reading import LIMITS

from alder.conversion.arrow_ipc import SQL_TYPE_KEY
from alder.conversion.documents import TypedDocument
from alder_server.ingest import preview
from alder_server.ingest.document_input import DocumentInput
from tailer.decode import JsonDecoder, TableDecoder
from tailer.decode.typed.json_columns import with_json_columns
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


def texts(path):
    batches = list(choose_format(LocalFile(str(path)), 0, LIMITS).batches(0))
    assert not any(batch.quarantined for batch in batches)
    decoder = TableDecoder()
    return [text for batch in batches for text in decoder.documents(batch.records).to_pylist()]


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
    [sent] = DocumentInput(str(dated)).batches()
    text = '{"j":[{"a":1},{}],"l":[{"a":{"b":1.50}}],"day":"2020-02-29"}'
    assert sent.documents[1] == TypedDocument(text, '{"day":"date"}')
    preview.show(DocumentInput(str(dated)))
    shown = capsys.readouterr().out
    assert "DATE" in shown
    assert "j.a.b" in shown


def decode(columns, decoder=None):
    return TableDecoder(decoder).decode(with_json_columns(pa.record_batch(columns)))


def test_only_the_json_columns_are_parsed():
    parsed = []

    class Watched(JsonDecoder):
        def decode(self, values):
            parsed.extend(values.to_pylist())
            return super().decode(values)

    nested = pa.StructArray.from_arrays([pa.array(["x"]), JSON[:1], pa.array([2])], list("ajz"))
    maps = pa.MapArray.from_arrays([0, 1], pa.array(["k"]), JSON[3:4])
    decoded = decode({"n": [1], "s": nested, "m": maps, "day": [dt.date(2020, 2, 29)]}, Watched())
    assert parsed == ['{"s":{"j":{"a":{"b":1.50}}},"m":{"k":"5"}}']
    assert decoded.batch.to_pylist() == [
        {
            "date:day": dt.date(2020, 2, 29),
            "float:s.j.a.b": 1.5,
            "int:n": 1,
            "int:s.z": 2,
            "string:m.k": "5",
            "string:s.a": "x",
        }
    ]
    in_order = [one.path for one in sorted(decoded.first_seen, key=lambda one: one.place)]
    assert in_order == ["n", "s.a", "s.j.a.b", "s.z", "m.k", "day"]


def test_a_row_is_rejected_for_a_typed_value_or_for_its_json():
    values = pa.array(['{"lost":1}', '{"a":1,"a":2}', '{"a":3}', '{"b":4}'], pa.json_())
    decoded = decode({"t": pa.array([2**62, 1, 2, 3], pa.timestamp("s")), "j": values})
    assert decoded.rejected.rows.tolist() == [0, 1]
    assert decoded.rejected.reasons[1] == "duplicate key 'a'"
    assert decoded.kept.tolist() == [2, 3]
    assert decoded.batch["int:j.a"].to_pylist() == [3, None]
    assert [time.second for time in decoded.batch["timestamp:t"].to_pylist()] == [2, 3]
    assert {one.path: one.row for one in decoded.first_seen} == {"t": 2, "j.a": 2, "j.b": 3}


@pytest.mark.parametrize("rows", [0, 1])
def test_a_batch_may_have_no_valid_row(rows):
    table = with_json_columns(pa.record_batch({"n": [1], "j": pa.array(["NaN"], pa.json_())}))
    decoder = TableDecoder()
    assert not len(decoder.decode(table.slice(0, rows)).kept)
    assert len(decoder.documents(table.slice(0, rows))) == rows
