"""Every awkward value that INSERT or UPDATE writes reads back equal, whatever its field has."""

import json
import math
import random
from datetime import date
from decimal import Decimal

import awkward
import pytest
from listening_server import listening

import alder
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
    ("options", "value", "is_refused"),
    [
        ("", "DATE '2020-01-02'", False),
        ("", "{'on': [DATE '2020-01-02']}", False),
        ("", "[{'on': NULL::DATE, 'n': 1}]", False),
        ("", "[{'on': DATE '2020-01-02'}]", True),
        ("", "{'all': [['a'::BLOB]]}", True),
        ("", "[{'f': 'inf'::DOUBLE}]", True),
        ("", "MAP {'took': INTERVAL 1 DAY}", False),
        ("", "MAP {'all': [{'on': DATE '2020-01-02'}]}", True),
        (", merge = true", "NULL::DATE", False),
        (", merge = true", "{'at': TIMESTAMP '2020-01-02 03:04:05'}", False),
        (", merge = true", "[{'on': DATE '2020-01-02'}]", True),
    ],
)
def test_a_value_that_would_become_a_string_is_refused(connection, options, value, is_refused):
    create = f"CREATE OR REPLACE TABLE lost WITH (key = 'id'{options}) AS SELECT 1 AS id"
    connection.execute(create)
    for sql in (
        create + ", {} AS v",
        "INSERT INTO lost (id, v) VALUES (2, {})",
        "UPDATE lost SET v = {}",
    ):
        if is_refused:
            with pytest.raises(alder.Error, match="only JSON's types, and v has"):
                connection.execute(sql.format(value))
        cursor = connection.execute(sql.format(f"to_json({value})" if is_refused else value))
        assert cursor.fetchall()[0][0]
        assert not cursor.trailer.warnings


def test_a_copied_table_has_the_same_keys(connection):
    document = '{"":1,"_id":2,"a.b":3,"A":4,"a":5}'
    connection.execute("CREATE COLLECTION odd")
    connection.append("odd", [document])
    connection.execute("CREATE TABLE copied AS FROM odd")
    connection.execute("INSERT INTO copied FROM odd")
    assert connection.execute("SELECT _doc FROM copied").fetchall() == [(document,)] * 2
    assert connection.execute("FROM copied").fetchall() == [(1, 2, 3, 4, 5)] * 2


@pytest.mark.parametrize(
    ("column", "value", "stored"),
    [
        ("p", "1234567890123456789.125", Decimal("1234567890123456789.13")),
        ("p", "1e-25", 0),
        ("l", "'{1.5,0.125}'", [Decimal("1.5"), Decimal("0.13")]),
    ],
)
def test_a_declared_decimal_rounds_to_its_scale(connection, column, value, stored):
    connection.execute("CREATE OR REPLACE TABLE prices (p DECIMAL(30, 2), l DECIMAL(9, 2)[])")
    (cursor := connection.execute(f"INSERT INTO prices ({column}) VALUES ({value})")).fetchall()
    assert not cursor.trailer.warnings
    assert connection.execute(f"SELECT {column} FROM prices").fetchall() == [(stored,)]


def test_a_copied_object_keeps_the_types_of_its_members(connection):
    members = "{'day': DATE '2020-01-02', 'deep': {'p': 1.50::DECIMAL(9, 2), 'f': 'inf'::DOUBLE}}"
    connection.execute(f"CREATE TABLE own AS SELECT {members} AS o, {{'s': '2020-01-02'}} AS p")
    connection.execute("CREATE TABLE own_copy AS FROM own")
    connection.execute("INSERT INTO own_copy (o, p) SELECT t.o AS renamed, p FROM own t")
    connection.execute("UPDATE own_copy SET inside.other = o")
    expected = (date(2020, 1, 2), Decimal("1.50"), math.inf, "2020-01-02")
    for name in ("o", "inside.other"):
        sql = f"SELECT {name}.day, {name}.deep.p, {name}.deep.f, p.s FROM own_copy"
        assert repr(connection.execute(sql).fetchall()) == repr([expected] * 2)
    with pytest.raises(alder.Error, match=r"o\.d.* would lose its type in a copy of o"):
        connection.execute("UPDATE own SET other = coalesce(o, p)")
    connection.execute("UPDATE own SET other = to_json(o), q = p")
    assert connection.execute("SELECT other.day FROM own").fetchall() == [("2020-01-02",)]
    connection.execute("INSERT INTO own (o) VALUES ({'day': 'unknown'})")
    with pytest.raises(alder.Error, match=r"o\.day would lose its type"):
        connection.execute("INSERT INTO own_copy (o) SELECT o FROM own")


@pytest.mark.parametrize(
    "value", ["[{}, 1.5]", "[{{'p': {}}}]", "[[{}]]", "{{'l': [{}]}}", "'[\"a\",{}]'::JSON"]
)
@pytest.mark.parametrize(("other", "items"), [("NULL", "v, w"), ("'word'", "_doc")])
def test_copies_and_updates_keep_long_fractions_in_lists(connection, value, other, items):
    digits = "0.12345678901234567891"
    connection.execute("CREATE OR REPLACE TABLE long AS SELECT 1 AS id")
    connection.execute(f"INSERT INTO long (id, v) VALUES (2, {other}), (3, {value.format(digits)})")
    connection.execute("UPDATE long SET w = v")
    connection.execute("CREATE OR REPLACE TABLE long_copy (id BIGINT)")
    connection.execute("INSERT INTO long_copy BY NAME FROM long")
    for name in ("long", "long_copy"):
        rows = connection.execute(f"SELECT {items} FROM {name} WHERE id = 3").fetchall()
        assert str(rows).count(digits) == 2, rows


def test_update_refuses_to_leave_the_old_value_under_a_dotted_key(connection):
    connection.execute("CREATE COLLECTION dotted")
    connection.append("dotted", [{"id": 1, "a": {"b": 1}}, {"id": 2, "a.b": 1}])
    connection.execute("UPDATE dotted SET a.b = 2 WHERE id = 1")
    with pytest.raises(alder.Error, match=r'set "a\.b" too'):
        connection.execute("UPDATE dotted SET a.b = 3")
    connection.execute('UPDATE dotted SET a.b = 4, "a.b" = 4 WHERE id = 2')
    assert connection.execute("SELECT a.b FROM dotted ORDER BY id").fetchall() == [(2,), (4,)]


def test_a_time_whose_zone_is_in_doubt_is_refused(connection):
    run, local = connection.execute, "TIMESTAMP '2020-01-01 05:00'"
    run("CREATE TABLE local AS SELECT 1 AS id")
    run("SET timezone = 'Asia/Tokyo'")
    try:
        run(f"UPDATE local SET t = {local}, o = {{'t': {local}::TIMESTAMPTZ}}")
        run("UPDATE local SET o = {'t': t}")
        with pytest.raises(alder.Error, match="in o would be read as UTC"):
            run(f"UPDATE local SET t = {local}, o = {{'t': {local}}}")
        with pytest.raises(alder.Error, match="in n would be read as UTC"):
            run(f"INSERT INTO local (n) VALUES ({local}::TIMESTAMP_NS)")
        run("CREATE TABLE zoned (w TIMESTAMPTZ)")
        run("INSERT INTO zoned (w, s) VALUES ('2020-01-01 05:00', '2020-01-01 05:00')")
        with pytest.raises(alder.Error, match="may be in UTC or in Asia/Tokyo"):
            run("UPDATE zoned SET w = s")
        for value, hour in (("s || '+00'", 14), ("s || ':00+02'", 12), ("'2020-01-01 06:00'", 6)):
            run(f"UPDATE zoned SET w = {value}")
            assert run("SELECT hour(w) FROM zoned").fetchall() == [(hour,)]
    finally:
        run("RESET timezone")
