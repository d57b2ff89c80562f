"""Infinities and decimals of more than 38 digits keep their values on every route."""

import json
import math
from decimal import Decimal
from itertools import count

import pyarrow as pa
import pytest
from listening_server import listening
from pyarrow import parquet
from waiting import eventually

from alder.catalog.model import CollectionSettings
from alder.client import Error
from alder_server.gateways.row_text import json_objects

INF = math.inf
NUMBERS = count()
ROWS = [
    {"id": 1, "x": INF, "o": {"y": -INF}, "l": [1.5, -INF, None]},
    {"id": 2, "x": 1.5, "o": {"y": 2.5}, "l": [2.5]},
]
LONG = "12345678901234567890123456789012345678.1234567890123456789012345678901234567"


@pytest.fixture(scope="module")
def admin(tmp_path_factory):
    root = tmp_path_factory.mktemp("numbers")
    with listening(root, postgres=False, http=False) as server, server.connect() as connection:
        yield connection


def loaded(admin, rows, tmp_path=None, **options) -> str:
    """Appends rows to a new collection, or reads them from a file in ``tmp_path``."""
    name = f"n{next(NUMBERS)}"
    if tmp_path:
        parquet.write_table(rows, path := tmp_path / "rows.parquet")
        admin.create_collection(name, source_urls=[path.as_uri()], **options)
        sql = f"SELECT count(*) FROM {name}"
        eventually(lambda: admin.execute(sql).fetchall() == [(len(rows),)], "the load")
    else:
        admin.create_collection(name, **options)
        admin.execute(f"FROM {name} LIMIT 0", min_positions=admin.append(name, rows))
    return name


def check_with_copies(admin, name, items, expected):
    admin.execute(f"CREATE TABLE {name}_copy AS FROM {name}")
    for one in (name, f"{name}_copy"):
        sql = f"SELECT {items} FROM {one} ORDER BY id"
        assert admin.execute(sql).fetchall() == expected
        admin.execute(f"UPDATE {one} SET touched = true")
        assert admin.execute(sql).fetchall() == expected


@pytest.mark.parametrize("route", ["text", "dicts", "table", "file", "merge", "debezium", "schema"])
def test_infinities_are_floats(admin, tmp_path, route):
    items, options = "x, x > 100, o.y, l", {}
    expected = [(INF, True, -INF, [1.5, -INF, None]), (1.5, False, 2.5, [2.5])]
    rows = {"dicts": ROWS, "table": pa.Table.from_pylist(ROWS)}.get(route, map(json.dumps, ROWS))
    if route == "file":
        name = loaded(admin, pa.Table.from_pylist(ROWS), tmp_path)
    elif route in {"debezium", "schema"}:
        rows = [{"op": "c", "after": row} for row in ROWS]
        if route == "schema":
            rows = list(map(with_connect_schema, rows))
        name = loaded(admin, rows, key_path="id", settings=CollectionSettings(envelope="debezium"))
        assert admin.execute(f"SELECT {items} FROM {name} ORDER BY id").fetchall() == expected
        return
    else:
        if route == "merge":
            options = {"key_path": "id", "settings": CollectionSettings(merge=True)}
            rows = [*rows, '{"id": 1, "later": true}']
        name = loaded(admin, rows, **options)
    check_with_copies(admin, name, items, expected)


def with_connect_schema(event: dict) -> str:
    """Kafka Connect writes an infinity as a string, and only the schema says that it is a float."""
    number = {"type": "double"}
    fields = [
        {"field": "x", **number},
        {"field": "o", "type": "struct", "fields": [{"field": "y", **number}]},
        {"field": "l", "type": "array", "items": number},
    ]
    schema = {"type": "struct", "fields": [{"field": "after", "type": "struct", "fields": fields}]}
    payload = json.loads(json.dumps(event), parse_constant=str)
    return json.dumps({"schema": schema, "payload": payload})


def test_only_bare_infinities_are_floats(admin):
    name = loaded(admin, ['{"a": "Infinity", "b": Infinity, "c": NaN, "d": ["1", Infinity]}'])
    admin.execute(f"UPDATE {name} SET e = -b")
    found = admin.execute(f"SELECT a, b, c, d, e FROM {name}").fetchall()
    assert found == [("Infinity", INF, None, ["1", "Infinity"], -INF)]


def test_an_infinity_inside_a_list_of_objects_is_not_skipped(admin):
    name = loaded(admin, ['{"items": [{"p": Infinity}, {"p": 2.5}]}'])
    with pytest.raises(Error, match=r'"Infinity" in .* looks like a number'):
        admin.execute(f"SELECT sum(i.p) FROM {name}, unnest(items) t(i)")
    found = admin.execute(f"SELECT sum(i.p::DOUBLE) FROM {name}, unnest(items) t(i)")
    assert found.fetchall() == [(INF,)]


@pytest.mark.parametrize("size", [1, 2000])
def test_json_results_name_what_json_lacks(admin, size):
    numbers = "'inf'::DOUBLE AS a, '-inf'::FLOAT AS b, 'nan'::DOUBLE AS c, NULL::DOUBLE AS d"
    nested = "[a, c] AS l, to_json({'x': -a, 'y': c, 's': 'NaN \"Infinity'}) AS j"
    plain = {"a": "Infinity", "b": "-Infinity", "c": "NaN", "d": None}
    inside = {"l": ["Infinity", "NaN"], "j": {"x": "-Infinity", "y": "NaN", "s": 'NaN "Infinity'}}
    for items, expected in ((f"{numbers}, {nested}", plain | inside), ("1e308 * 10 AS a", None)):
        table = admin.execute(f"SELECT {items} FROM range({size})").fetch_arrow_table()
        assert json.loads(json_objects(table)[-1]) == (expected or {"a": "Infinity"})


@pytest.mark.parametrize("route", ["table", "file"])
def test_wide_decimals_keep_all_digits(admin, tmp_path, route):
    fitting = ["12345678901234567890.12", "12345678901234567890.13", "-0.000000000000000001", "0"]
    others = [f"{LONG}1", f"{LONG}2", f"0.{'0' * 37}1"]

    def table(texts):
        amounts = pa.array(map(Decimal, texts), pa.decimal256(76, 38))
        return pa.table({"id": range(len(texts)), "amount": amounts})

    folder = tmp_path if route == "file" else None
    name = loaded(admin, table(fitting), folder)
    total = admin.execute(f"SELECT sum(amount) FROM {name}").fetchone()
    assert total == (Decimal("24691357802469135780.249999999999999999"),)
    check_with_copies(admin, name, "amount", [(Decimal(one),) for one in fitting])
    if folder:
        (folder := folder / "mixed").mkdir()
    name = loaded(admin, table([*others, "1.5"]), folder)
    assert admin.execute(f"SELECT count(DISTINCT amount) FROM {name}").fetchone() == (4,)
    check_with_copies(admin, name, "amount", [(one,) for one in (*others, 1.5)])
