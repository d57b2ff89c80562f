"""Every type of DuckDB, plain and nested, passes every port and every format of `alder sql`.

Each query has one column per type, and rows with a value, with NULL inside, empty, and NULL. A
format that can't hold a type must refuse it with advice. With --long, every type is also tried in
every container, and every pair of containers is tried with some of the types.
"""

import csv
import datetime as dt
import io
import itertools
import json
import re
import zipfile
from decimal import Decimal
from functools import partial
from types import SimpleNamespace

import duckdb
import pyarrow as pa
import pyarrow.parquet
import pytest
from click.testing import CliRunner
from client_fakes import fake_server
from http_client import Http
from listening_server import listening
from postgres_client import connected, fails_with

from alder.cli.errors import CommandError
from alder.cli.main import cli
from alder.cli.results import output
from alder.client import DataError, Error, connect
from alder.client.frames import to_polars

UUID = "00000000-0000-0000-0000-00000000000a"
POINT = b"\1\1\0\0\0" + bytes(16)
MOMENT = dt.datetime(2020, 1, 2, 3, 4, 5)
INTEGERS = ["TINYINT", "SMALLINT", "INTEGER", "BIGINT", "HUGEINT"]
# SQL: the value in JSON, and the value in Python if it differs.
VALUES = {
    "NULL": [None],
    "true": [True],
    **{f"7::{sign}{name}": [7] for name in INTEGERS for sign in ("", "U")},
    f"{2**127 - 1}::HUGEINT": [2**127 - 1],
    f"'{10**50}'::BIGNUM": [str(10**50)],
    "0.5::FLOAT": [0.5],
    "0.5::DOUBLE": [0.5],
    "'inf'::DOUBLE": ["Infinity", float("inf")],
    "0.5::DECIMAL(3,3)": [0.5, Decimal("0.5")],
    "'ä,\"'": ['ä,"'],
    "'a'::BLOB": ["YQ==", b"a"],
    "'101'::BIT": ["101"],
    f"'{UUID}'::UUID": [UUID],
    "'BIT'::ENUM('VARIANT', 'BIT')": ["BIT"],
    "'7'::JSON": [7],
    "7::VARIANT": [7],
    "get_type(1)": ["INTEGER"],
    "'POINT(0 0)'::GEOMETRY": ["AQEAAAAAAAAAAAAAAAAAAAAAAAAA", POINT],
    "DATE '2020-01-02'": ["2020-01-02", MOMENT.date()],
    "DATE 'infinity'": ["infinity"],
    "TIME '03:04:05'": ["03:04:05", MOMENT.time()],
    "TIME '24:00:00'": ["24:00:00"],
    "'03:04:05.000000001'::TIME_NS": ["03:04:05.000000001", MOMENT.time()],
    "'05:04:05+02'::TIMETZ": ["03:04:05", MOMENT.time()],
    **{f"'{MOMENT}'::TIMESTAMP{unit}": [MOMENT.isoformat(), MOMENT] for unit in ("", "_S", "_MS")},
    f"'{MOMENT}'::TIMESTAMP_NS": [MOMENT.isoformat(), MOMENT],
    "'-infinity'::TIMESTAMP": ["-infinity"],
    "'20000-01-01'::TIMESTAMPTZ": ["20000-01-01T00:00:00Z", "20000-01-01T00:00:00+00:00"],
    f"'{MOMENT}'::TIMESTAMPTZ": [f"{MOMENT.isoformat()}Z", MOMENT.replace(tzinfo=dt.UTC)],
    f"'{MOMENT}'::TIMESTAMPTZ_NS": [f"{MOMENT.isoformat()}Z", MOMENT.replace(tzinfo=dt.UTC)],
    "INTERVAL 1 DAY": ["1 day", pa.MonthDayNano([0, 1, 0])],
    "INTERVAL 1 MONTH": ["1 month", pa.MonthDayNano([1, 0, 0])],
    "[]": [[]],
    "map([], [])": [{}, []],
    "struct_pack()": [{}],
}
# Name: the SQL around a value, then functions that wrap its JSON and its Python value.
CONTAINERS = {
    "list": ("[{}]", lambda v: [v], lambda v: [v]),
    "array": ("array_value({})", lambda v: [v], lambda v: [v]),
    "struct": ("{{'a b': {}}}", lambda v: {"a b": v}, lambda v: {"a b": v}),
    "tuple": ("row({})", lambda v: {"element1": v}, lambda v: {"element1": v}),
    "map": ("map(['k'], [{}])", lambda v: {"k": v}, lambda v: [("k", v)]),
    "union": ("union_value(u := {})", lambda v: {"u": v}, lambda v: v),
    "empty list": ("[{}][:0]", lambda _: [], lambda _: []),
    "empty map": ("map([{0}][:0], [{0}][:0])", lambda _: {}, lambda _: []),
    "keys": ("map_from_entries([row({}, 1)].list_filter(lambda e: e[1] IS NOT NULL))", None, None),
    "variant": ("({})::VARIANT", None, None),
}
# These are spelt differently inside a container; test_values_that_arrow_lacks has examples.
ONLY_PLAIN = ("'7'::JSON", "7::VARIANT", "'05:04:05+02'::TIMETZ")


def pytest_generate_tests(metafunc):
    """A case is a list of columns. A column is a value and the containers around it."""
    if "columns" not in metafunc.fixturenames:
        return
    singles, pairs = list(zip(CONTAINERS)), list(itertools.product(CONTAINERS, repeat=2))
    cases = {
        "plain": [(value, ()) for value in VALUES],
        "nested": list(zip(VALUES, itertools.cycle(singles + pairs[::9]))),
    }
    if metafunc.config.getoption("--long"):
        cases |= {chain[0]: [(value, chain) for value in VALUES] for chain in singles}
        for number, chain in enumerate(pairs):
            cases[" in ".join(chain)] = [(value, chain) for value in list(VALUES)[number % 7 :: 7]]
    possible = [[column(*one) for one in case if is_possible(*one)] for case in cases.values()]
    named = [pytest.param(one, id=name) for name, one in zip(cases, possible, strict=True) if one]
    metafunc.parametrize("columns", named)


def is_possible(value, chain):
    """A VARIANT can't hold a type, and a union around NULL would be a null key in Arrow."""
    return (value != "get_type(1)" or "variant" not in chain) and chain != ("union", "keys")


def column(value, chain):
    """SQL for three rows (the value, NULL in the containers, NULL), and the expected first row."""
    sql, in_json, in_python = f"if(i = 0, {value}, NULL)", VALUES[value][0], VALUES[value][-1]
    is_known = not (chain and value in ONLY_PLAIN)
    for name in chain:
        template, to_json, to_python = CONTAINERS[name]
        sql = template.format(sql)
        is_known = is_known and to_json is not None and (name, in_python) != ("union", None)
        if is_known:
            in_json, in_python = to_json(in_json), to_python(in_python)
    sql = f"[{sql}][i // 2 + 1]"  # CASE does not support arrays.
    return SimpleNamespace(sql=sql, is_known=is_known, json=in_json, python=in_python)


def select(columns):
    items = ", ".join(f"{one.sql} AS c{number}" for number, one in enumerate(columns))
    return f"SELECT {items} FROM range(3) AS t(i)"


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    with listening(tmp_path_factory.mktemp("types")) as started:
        yield started


@pytest.fixture(scope="module")
def alder(server):
    with server.connect() as connection:
        yield connection


@pytest.fixture(scope="module")
def pg(server):
    with connected(server.pg_port) as connection:
        yield connection


def printed(server, sql, form):
    result = CliRunner().invoke(cli, ["sql", sql, "--format", form, "--server", server.target])
    assert result.exit_code == 0, result.stderr
    return result.stdout_bytes


def test_python_client(alder, columns):
    first, _, last = alder.execute(select(columns)).fetchall()
    for one, value in zip(columns, first, strict=True):
        assert not one.is_known or value == one.python, one.sql
    assert set(last) == {None}
    frame = alder.execute(select(columns)).df()
    assert frame.shape == (3, len(columns))
    assert frame.iloc[2].isna().all()
    nothing = select(columns) + " WHERE i < 0"
    assert alder.execute(nothing).df().shape == (0, len(columns))


def test_polars_and_parquet_hold_a_column_or_refuse_it_with_advice(alder, columns):
    table = alder.execute(select(columns)).fetch_arrow_table()
    for field, values in zip(table.schema, table.columns, strict=True):
        one, sink = pa.table([values], pa.schema([field])), io.BytesIO()
        for convert, error_type, lacking in (
            (to_polars, DataError, "union|interval|time64"),
            (partial(through_parquet, sink), CommandError, "union|interval|struct<>"),
        ):
            try:
                outcome = convert(one).shape
            except error_type as error:
                outcome = bool(re.search(lacking, str(field.type)) and "to VARCHAR" in str(error))
            assert outcome in ((3, 1), True), field


def through_parquet(sink, table):
    output.write("parquet", table.schema, table.to_batches(), sink)
    return pyarrow.parquet.read_table(sink)


def test_http_and_command_line(server, columns):
    sql, http = select(columns), Http(server.http_port)
    bodies = {
        form: http("POST", f"/v1/query?format={form}", sql).body
        for form in ("json", "jsonl", "csv", "arrow")
    }
    rows = json.loads(bodies["json"])["rows"]
    for one, value in zip(columns, rows[0].values(), strict=True):
        assert not one.is_known or value == one.json, one.sql
    assert set(rows[2].values()) == {None}
    assert list(map(json.loads, bodies["jsonl"].splitlines())) == rows
    assert json.loads(printed(server, sql, "json")) == rows
    assert printed(server, sql, "jsonl") == bodies["jsonl"]
    assert printed(server, sql, "csv") == bodies["csv"]
    assert list(map(len, csv.reader(io.StringIO(bodies["csv"].decode())))) == [len(columns)] * 4
    for stream in (bodies["arrow"], printed(server, sql, "arrow")):
        assert pa.ipc.open_stream(stream).read_all().shape == (3, len(columns))
    sheet = zipfile.ZipFile(io.BytesIO(printed(server, sql, "xlsx")))
    assert b'<row r="2"' in sheet.read("xl/worksheets/sheet1.xml")
    assert "┃" in printed(server, sql, "table").decode()


@pytest.mark.parametrize("form", ["text", "binary"])
@pytest.mark.smoke
def test_postgresql(pg, columns, form):
    sql, places = select(columns), range(len(columns))
    result = pg.pgconn.exec_params(sql.encode(), [], result_format=form == "binary")
    assert not result.error_message
    rows = [tuple(result.get_value(row, place) for place in places) for row in range(3)]
    for place, one in enumerate(columns):
        if one.is_known and result.ftype(place) == pg.adapters.types["json"].oid:
            assert json.loads(rows[0][place]) == one.json, one.sql
    assert set(rows[2]) == {None}
    with pg.cursor().copy(f"COPY ({sql}) TO STDOUT (FORMAT {form})") as copy:
        copied = list(copy.rows())
    assert [tuple(v.encode() if isinstance(v, str) else v for v in row) for row in copied] == rows


def test_every_type_of_the_engine_is_tried():
    with duckdb.connect() as engine:
        known = engine.sql("SELECT DISTINCT lower(logical_type) FROM duckdb_types()").fetchall()
        items = [*VALUES, *(template.format(1) for template, *_ in CONTAINERS.values())]
        tried = {kind.id for kind in engine.sql(f"SELECT {', '.join(items)}").types}
    assert {name for (name,) in known} <= tried


@pytest.mark.parametrize(
    ("sql", "in_python", "in_json"),
    [
        ("histogram(NULL)", None, None),
        ("[map([], []), NULL]", [[], None], [{}, None]),
        ("['01:00:00+02'::TIMETZ]", ["01:00:00+02"], ["01:00:00+02"]),
        ("[7::VARIANT]", "[7]", [7]),
        ("{'VARIANT': 1, 'a BIT, b': 2}", *[{"VARIANT": 1, "a BIT, b": 2}] * 2),
        ("array_value('b'::ENUM('a', 'b', 'it''s'))", ["b"], ["b"]),
        ("union_value(u := DATE 'infinity')", "infinity", {"u": "infinity"}),
        ("'infinity'::TIMESTAMP_NS", "infinity", "infinity"),
        (
            "INTERVAL 3000001 HOURS",
            pa.MonthDayNano([0, 125000, 36 * 10**11]),
            "125000 days 01:00:00",
        ),
    ],
)
@pytest.mark.quick
def test_values_that_arrow_lacks(server, alder, sql, in_python, in_json):
    assert alder.execute(f"SELECT {sql}").fetchall() == [(in_python,)]
    assert Http(server.http_port).rows(f"SELECT {sql}") == [(in_json,)]


def test_a_number_too_large_for_arrow_is_refused_with_advice(alder, pg):
    sql = f"SELECT [{2**127}::UHUGEINT]"
    with pytest.raises(Error, match="cast it to VARCHAR"):
        alder.execute(sql)
    with fails_with("42804", "cast it to VARCHAR"):
        pg.execute(sql)


@pytest.mark.parametrize("nested", ["[{}]", "{{'a': [-{}]}}", "map([1], [{}])", "array_value({})"])
def test_a_nested_interval_too_long_for_arrow_is_refused_with_advice(alder, nested):
    sql = f"SELECT {nested.format('to_hours(h)')} FROM (VALUES (1), (NULL), (?)) AS t(h)"
    assert str(2_562_046 * 3_600 * 10**9) in str(alder.execute(sql, [2_562_046]).fetchall()[2])
    with pytest.raises(Error, match="too many hours for Arrow; use days"):
        alder.execute(sql, [2_562_048])


def test_the_client_reads_a_map_with_null_keys_from_an_older_server():
    with duckdb.connect() as engine, fake_server() as (address, model), connect(address) as old:
        model.answer = engine.sql("SELECT map([], []) AS m").to_arrow_table()
        assert old.execute("SELECT 1").fetchall() == [([],)]
        assert old.execute("SELECT 1").df().shape == (1, 1)
