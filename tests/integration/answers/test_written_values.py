"""Every awkward value that INSERT or UPDATE writes reads back equal, whatever its field has."""

import json
import random
from decimal import Decimal

import awkward
import pytest
from listening_server import listening

from alder.conversion.arrow_ipc import SQL_TYPE_KEY

FIELDS = awkward.SCALARS | awkward.DECIMALS | awkward.LISTS | awkward.NAMES
VALUES = {name: [*usual, *late] for name, (usual, late) in FIELDS.items()}
EVERY = list({repr(one): one for values in VALUES.values() for one in values}.values())
EVERY += [[0.8, 0.6], [awkward.ID, 0.5], ["a", 1], {"n": awkward.ID, "f": [0.1]}, "{}", ""]


@pytest.fixture(scope="module")
def connection(tmp_path_factory):
    with listening(tmp_path_factory.mktemp("values")) as server, server.connect() as opened:
        yield opened


def literal(value):
    if isinstance(value, list):
        return f"[{', '.join(map(literal, value))}]"
    if isinstance(value, dict):
        members = ", ".join(f"'{key}': {literal(one)}" for key, one in value.items())
        return f"{{{members}}}" if value else "'{}'::JSON"
    if isinstance(value, float):
        return f"{value:.17e}"
    return f"'{value}'" if isinstance(value, str) else str(value)


def is_parameter(value):
    return "{" not in repr(value) and not (isinstance(value, int) and abs(value) >= 10**38)


def exact(value):
    """Numbers by their value, whatever their type; all else also by its type."""
    if isinstance(value, list):
        return [exact(one) for one in value]
    if isinstance(value, dict):
        return {key: exact(one) for key, one in value.items()}
    return repr(value) if isinstance(value, bool | str) else value


def check(connection, name, field, expected):
    """A float is compared as a float, and any other number by all its digits."""
    cursor = connection.execute(f'SELECT "{field}" FROM {name} WHERE id >= 1000 ORDER BY id')
    table = cursor.fetch_arrow_table()
    is_json = table.schema[0].metadata[SQL_TYPE_KEY] == b"JSON"
    for read, value in zip(table[0].to_pylist(), expected, strict=True):
        if is_json:
            read = json.loads(read, parse_float=Decimal if isinstance(value, Decimal) else float)
        if isinstance(value, float):
            read = float(read)
        assert exact(read) == exact(value), field


@pytest.mark.parametrize("way", ["literal", "parameter"])
def test_insert(connection, way):
    connection.execute(f"CREATE COLLECTION {way}")
    connection.append(way, map(awkward.sent, awkward.documents(random.Random(1), 30)))
    connection.execute(f"FROM {way} LIMIT 0", min_positions=connection.log_end(way))
    values = [one for one in EVERY if way == "literal" or is_parameter(one)]
    names = [*FIELDS, "new"]
    into = f"INSERT INTO {way} (id, {', '.join(map(json.dumps, names))}) VALUES "
    cells = [literal(one) if way == "literal" else f"${n}" for n, one in enumerate(values, 1)]
    rows = [f"({n}, {', '.join([cell] * len(names))})" for n, cell in enumerate(cells, 1000)]
    connection.execute(into + ", ".join(rows), values if way == "parameter" else None)
    for field in names:
        check(connection, way, field, values)


@pytest.mark.parametrize("field", FIELDS)
@pytest.mark.parametrize("options", ["", "WITH (key = 'id')"])
def test_one_value_at_a_time_beside_those_of_its_field(connection, field, options):
    name, values = f"t{list(FIELDS).index(field)}_{len(options)}", VALUES[field]
    connection.execute(f"CREATE COLLECTION {name} {options}")
    documents = awkward.documents(random.Random(2), 10)
    connection.append(
        name, [awkward.sent({"id": one["id"], field: one.get(field)}) for one in documents]
    )
    for number, value in enumerate(values, 1000):
        text, given = ("?", [value]) if options and is_parameter(value) else (literal(value), [])
        connection.execute(f'INSERT INTO {name} (id, "{field}") VALUES ({number}, {text})', given)
        sql = f"UPDATE {name} SET changed = {text}, o.member = {text} WHERE id = {number}"
        assert connection.execute(sql, given * 2).fetchone()[0] == 1
    connection.execute(f'UPDATE {name} SET copied = "{field}"')
    for one in (field, "changed", "o.member", "copied"):
        check(connection, name, one, values)


@pytest.mark.parametrize(
    ("options", "value", "warns"),
    [
        ("", "DATE '2020-01-02'", False),
        ("", "{'on': [DATE '2020-01-02']}", False),
        ("", "[{'on': NULL::DATE, 'n': 1}]", False),
        ("", "[{'on': DATE '2020-01-02'}]", True),
        ("", "{'all': [['a'::BLOB]]}", True),
        ("", "MAP {'took': INTERVAL 1 DAY}", False),
        ("", "MAP {'all': [{'on': DATE '2020-01-02'}]}", True),
        (", merge = true", "NULL::DATE", False),
        (", merge = true", "{'at': TIMESTAMP '2020-01-02 03:04:05'}", False),
        (", merge = true", "[{'on': DATE '2020-01-02'}]", True),
    ],
)
def test_a_value_that_becomes_a_string_gets_a_warning(connection, options, value, warns):
    for sql in (
        f"CREATE OR REPLACE TABLE lost WITH (key = 'id'{options}) AS SELECT 1 AS id, {value} AS v",
        f"INSERT INTO lost (id, v) VALUES (2, {value})",
        f"UPDATE lost SET v = {value}",
    ):
        (cursor := connection.execute(sql)).fetchall()
        warnings = cursor.trailer.warnings
        assert ["values of v became strings" in one for one in warnings] == [True] * warns, sql


def test_a_copied_table_has_the_same_keys(connection):
    document = '{"":1,"_id":2,"a.b":3,"A":4,"a":5}'
    connection.execute("CREATE COLLECTION odd")
    connection.append("odd", [document])
    connection.execute("CREATE TABLE copied AS FROM odd")
    connection.execute("INSERT INTO copied FROM odd")
    assert connection.execute("SELECT _doc FROM copied").fetchall() == [(document,)] * 2
    assert connection.execute("FROM copied").fetchall() == [(1, 2, 3, 4, 5)] * 2


@pytest.mark.parametrize(
    ("column", "value", "warns"),
    [
        ("p", "1234567890123456789.125", True),
        ("p", "1234567890123456789.120", False),
        ("p", "1.2345e2", False),
        ("p", "1e-25", True),
        ("p", "0.1::DOUBLE + 0.2::DOUBLE", False),
        ("l", "[1.5, 0.125]", True),
        ("l", "'{1.5,0.125}'", True),
        ("l", "[1.5, 0.120, NULL]", False),
    ],
)
def test_a_declared_decimal_warns_of_each_digit_that_it_drops(connection, column, value, warns):
    connection.execute("CREATE OR REPLACE TABLE prices (p DECIMAL(30, 2), l DECIMAL(9, 2)[])")
    (cursor := connection.execute(f"INSERT INTO prices ({column}) VALUES ({value})")).fetchall()
    assert ["were rounded" in one for one in cursor.trailer.warnings] == [True] * warns


def test_a_copied_object_or_a_nested_local_time_gets_a_warning(connection):
    def warnings(sql):
        (cursor := connection.execute(sql)).fetchall()
        return " ".join(cursor.trailer.warnings)

    assert not warnings("CREATE TABLE own AS SELECT {'on': DATE '2020-01-02'} AS o, {'n': 1} AS p")
    assert "a copied object" in warnings("CREATE TABLE own_copy AS FROM own")
    assert "a copied object" in warnings("UPDATE own SET other = o")
    assert not warnings("UPDATE own SET other = {'on': o.on}, q = p")
    local = "TIMESTAMP '2020-01-01 05:00'"
    connection.execute("SET timezone = 'Asia/Tokyo'")
    try:
        assert not warnings(f"UPDATE own SET t = {local}, o = {{'t': {local}::TIMESTAMPTZ}}")
        assert not warnings("UPDATE own SET o = {'t': t}")
        assert "in o were read as UTC" in warnings(
            f"UPDATE own SET t = {local}, o = {{'t': {local}}}"
        )
        assert "in n were read as UTC" in warnings(
            f"INSERT INTO own (n) VALUES ({local}::TIMESTAMP_NS)"
        )
        assert not warnings("INSERT INTO own (n) SELECT n FROM own")
        warnings("CREATE TABLE zoned (w TIMESTAMPTZ)")
        assert not warnings(
            "INSERT INTO zoned (w, s) VALUES ('2020-01-01 05:00', '2020-01-01 05:00')"
        )
        assert "stored ones are in UTC" in warnings("UPDATE zoned SET w = s")
        for value in ("s::TIMESTAMPTZ", "s || ':00+02'", "'2020-01-01 06:00'"):
            assert not warnings(f"UPDATE zoned SET w = {value}")
    finally:
        connection.execute("RESET timezone")
