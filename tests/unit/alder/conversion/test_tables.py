"""Data frames and Arrow tables as documents."""

import datetime
import json
import math
import sys
import uuid
from collections.abc import Iterator
from decimal import Decimal
from types import ModuleType

import duckdb
import numpy as np
import pandas
import polars
import pyarrow as pa
import pytest
import volume
from client_fakes import Model, documents_of
from hypothesis import given, settings
from hypothesis import strategies as st
from log_records import records_of

from alder.client import Connection, DataError, ProgrammingError, connect
from alder.conversion import documents, tables
from alder.conversion.arrow_ipc import from_bytes


@pytest.fixture
def connection(server: tuple[str, Model]) -> Iterator[Connection]:
    with connect(server[0]) as opened:
        yield opened


def messages_of(rows: object) -> list[object]:
    return [documents.message(documents.Target("gh", None), one) for one in documents.batches(rows)]


def texts(rows: object) -> list[str]:
    """The documents that are sent for some rows."""
    messages = messages_of(rows)
    return [record.value.decode() for message in messages for record in records_of(message)]


@pytest.mark.slow
def test_a_data_frame_is_appended_whole(connection: Connection, server: tuple[str, Model]) -> None:
    frame = pandas.DataFrame({"n": range(120_000), "s": "x"}, index=range(5, 120_005))
    token = connection.append("gh", frame)
    assert token.positions["gh"][("log", 0)] == 120_000
    assert documents_of(server[1], "gh") == [{"n": n, "s": "x"} for n in range(120_000)]


def test_a_query_result_can_be_appended(connection: Connection, server: tuple[str, Model]) -> None:
    connection.append("gh", connection.execute("SELECT x AS a, [x] AS l FROM range(3) t(x)"))
    assert server[1].documents("gh") == [f'{{"a":{n},"l":[{n}]}}'.encode() for n in range(3)]


def test_values_of_pandas() -> None:
    frame = pandas.DataFrame(
        {
            "float": [1.5, math.nan],
            "text": ["é\n", None],
            "time": [pandas.Timestamp("2021-01-01 00:00:00.123456789"), pandas.NaT],
            "zoned": pandas.to_datetime(["2021-01-01T00:00:00.123456789+01:00", None]),
            "any": [{"a": 1}, [1, "x", {"b": None}]],
            "decimal": [Decimal("1.10"), None],
            "nullable": pandas.array([1, None], "Int64"),
            "category": pandas.Categorical(["x", None]),
            "duration": [pandas.Timedelta(hours=26), pandas.NaT],
            "bytes": [b"x", None],
            "date": [datetime.date(2021, 1, 1), None],
            "arrow": pandas.array(["y", None], pandas.ArrowDtype(pa.string())),
            "mixed": ["\ud800", 10**40],
        }
    )
    assert texts(frame) == [
        '{"float":1.5,"text":"é\\n","time":"2021-01-01T00:00:00.123456789",'
        '"zoned":"2020-12-31T23:00:00.123456789Z","any":{"a":1},"decimal":1.10,"nullable":1,'
        '"category":"x","duration":"26:00:00","bytes":"eA==","date":"2021-01-01","arrow":"y",'
        '"mixed":"\\ud800"}',
        '{"float":null,"text":null,"time":null,"zoned":null,"any":[1,"x",{"b":null}],'
        '"decimal":null,"nullable":null,"category":null,"duration":null,"bytes":null,"date":null,'
        f'"arrow":null,"mixed":{10**40}}}',
    ]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("column", "text"),
    [
        (pa.array([0.1], pa.float32()), "0.1"),
        (pa.array([np.float16(1.5)], pa.float16()), "1.5"),
        (pa.array([[1.5, math.nan]], pa.list_(pa.float64(), 2)), "[1.5,null]"),
        (pa.array([b"\x00\xff"], pa.binary(2)), '"AP8="'),
        (pa.array([uuid.UUID(int=1).bytes], pa.uuid()), f'"{uuid.UUID(int=1)}"'),
        (pa.array([Decimal("1.10")], pa.decimal256(60, 2)), '"1.1"'),
        (pa.array([[1.0, -math.inf, math.nan]]), '[1.0,"-Infinity",null]'),
        (pa.array([Decimal("-0.5")], pa.decimal128(2, 2)), "-0.50"),
        (pa.array([5]).dictionary_encode(), "5"),
        (pa.array([{"a.b": datetime.time(1)}]), '{"a.b":"01:00:00"}'),
        (pa.array(['{"x": 1.50}'], pa.json_()), '{"x": 1.50}'),
        (pa.nulls(1), "null"),
    ],
    ids=lambda one: str(one.type) if isinstance(one, pa.Array) else "",
)
def test_values_of_arrow(column: pa.Array, text: str) -> None:
    assert texts(pa.table({"a": column})) == [f'{{"a":{text}}}']
    assert texts(pa.record_batch({"a": column})) == [f'{{"a":{text}}}']


def test_types_that_json_lacks_are_sent_beside_the_rows() -> None:
    day = datetime.date(2026, 1, 31)
    columns = {"n": [1], "day": [day], "s": [{"a.b": b"x"}], "none": pa.nulls(1, pa.date32())}
    told = {"day": "date", "s.a\\.b": "base64"}
    for rows in (pa.table(columns), pandas.DataFrame({"day": [day, None], "s": b"x"})):
        (message,) = messages_of(rows)
        for record in records_of(message):
            assert json.loads(record.types) == (
                told if isinstance(rows, pa.Table) else {"day": "date", "s": "base64"}
            )
    for rows in (pa.table({"n": [1], "s": ["x"], "l": [[1.5]]}), [{"n": 1}], ['{"n": 1}']):
        (message,) = messages_of(rows)
        assert from_bytes(message.records).column_names == ["value"]


def test_any_object_with_an_arrow_stream_can_be_appended() -> None:
    rows = {"a": [1, 2], "b": ["x", None]}
    wanted = ['{"a":1,"b":"x"}', '{"a":2,"b":null}']
    frame = polars.DataFrame(rows)
    table = pa.table(rows)
    for one in (frame, table, table.to_reader(), duckdb.connect().sql("SELECT * FROM frame")):
        assert texts(one) == wanted
    huge = polars.Series([2**100], dtype=polars.Int128)
    assert texts(polars.DataFrame({"h": huge, "f": [math.nan]})) == [f'{{"h":{2**100},"f":null}}']


def test_a_series_holds_documents() -> None:
    assert texts(pandas.Series([{"a": 1}, {"b": 2}])) == ['{"a":1}', '{"b":2}']
    assert texts(polars.Series(['{"a": 1}'])) == ['{"a": 1}']


@pytest.mark.parametrize(
    ("rows", "message"),
    [
        (pandas.DataFrame([[1, 2]]), "the column name 0 is not a string"),
        (pandas.DataFrame([[1, 2]], columns=["a", "a"]), "two columns are called 'a'"),
        (pa.table([[1], [2]], names=["a", "a"]), "two columns are called 'a'"),
        (pandas.DataFrame(index=[1]), "only an index"),
        (polars.DataFrame({"a": [object()]}), "'a' holds Python objects"),
    ],
)
def test_invalid_column_names_and_types_are_refused(
    connection: Connection, server: tuple[str, Model], rows: object, message: str
) -> None:
    with pytest.raises(ProgrammingError, match=message):
        connection.append("gh", rows)
    assert server[1].appends == []


def test_errors_name_the_column_of_a_value_that_json_lacks() -> None:
    with pytest.raises(DataError, match=r"column 'a', row 1: .*set has no JSON form"):
        texts(pandas.DataFrame({"a": [{}, {1}]}))


def test_an_empty_table_gives_no_documents() -> None:
    for empty in (
        pandas.DataFrame(),
        pandas.DataFrame({"a": []}),
        pa.table({}),
        polars.DataFrame(),
    ):
        assert texts(empty) == []


@settings(max_examples=volume.cases(25), deadline=None)
@given(st.lists(st.integers(0, 3_000), max_size=30))
def test_rows_are_packed_as_other_documents(sizes: list[int]) -> None:
    rows = [{"n": n, "s": "x" * size} for n, size in enumerate(sizes)]
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(documents, "MESSAGE_BYTES_MAX", 2_000)
        patch.setattr(documents, "MESSAGE_RECORDS_MAX", 5)
        patch.setattr(documents, "DOCUMENT_BYTES_MAX", 2_500)
        patch.setattr(documents, "PREFIX_BYTES", 7)
        patch.setattr(tables, "ROWS_MAX", len(rows) + 1)
        table = pa.table({"n": [row["n"] for row in rows], "s": [row["s"] for row in rows]})
        sent = [records_of(one) for one in messages_of(table)]
    whole = [json.dumps(row, separators=(",", ":")).encode() for row in rows]
    assert [record.value for message in sent for record in message] == [
        text if len(text) <= 2_500 else text[:7] for text in whole
    ]
    assert [record.original_size_bytes for message in sent for record in message] == [
        0 if len(text) <= 2_500 else len(text) for text in whole
    ]
    for message in sent:
        assert len(message) <= 5
        assert len(message) == 1 or sum(len(record.value) for record in message) <= 2_000


def test_documents_are_sent_while_another_thread_imports_pandas(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setitem(sys.modules, "pandas", ModuleType("pandas"))
    assert texts([{"n": 1, "none": None}]) == ['{"n":1,"none":null}']
