"""A declared type holds on every way in, and for rows that were stored before it.

A model converts each value that was sent. A table that got the converted values by INSERT must
then give the same results, with and without indexes.
"""

import json
import random
import re
import uuid
from datetime import date, datetime
from decimal import ROUND_HALF_UP, Decimal

import pytest
import values
import volume
from awkward import IDS
from listening_server import listening
from typed_expressions import expressions, is_same

from alder.client import Error
from alder_server.serve.standalone import StandaloneSettings
from leaf.settings import LeafSettings

UUID = "6f1c2b9e-44d0-4a7b-9c31-0e5d7a8b21fc"
EDGES = [
    sign * (2**bits + step) for bits in (31, 32, 53, 63) for step in (-1, 0) for sign in (1, -1)
]
SENT = [
    *map(str, [0, 1, 42, -3, *EDGES, *IDS[:3], 2**64, 2**127, 10**38 - 1]),
    *[
        "42.0",
        "0.25",
        "0.20",
        "19.99",
        "0.125",
        "1e3",
        "1e20",
        "1234567890123456.78",
        "99999999999999.99",
    ],
    *map(json.dumps, ["42", "42.00", "042", "19.99", str(IDS[1]), "timeout", "true", ""]),
    *map(json.dumps, ["2024-01-31", "2024-02-29T00:00:00Z", "2024-01-31T23:30:00-02:00"]),
    *map(json.dumps, [UUID, UUID.upper(), True, False, None, [1, 2], [], ["3"], {"a": 1}]),
]
"""JSON texts, so that numbers have the digits that they are sent with."""


def as_integer(text):
    value = json.loads(text)
    if isinstance(value, str) and re.fullmatch(r"(0|-?[1-9]\d*)(\.00?)?", value):
        value = int(Decimal(value))
    if isinstance(value, float) and abs(value) >= 2**53:
        return None
    is_whole = values.kind(value) == "number" and value == int(value)
    return int(value) if is_whole and -(2**63) <= value < 2**63 else None


def as_double(text):
    value = json.loads(text)
    number = values.as_number(value)
    return float(number) if number is not None and float(number) == number else None


def as_decimal(text):
    value = json.loads(text, parse_float=Decimal)
    if values.as_number(value) is None or abs(Decimal(value)) >= 10**16:
        return None
    return Decimal(value).quantize(Decimal("0.01"), ROUND_HALF_UP)


def as_date(text):
    time = values.as_time(json.loads(text))
    return time.date() if time and time.time() == datetime.min.time() else None


def as_uuid(text):
    return str(uuid.UUID(json.loads(text))) if text.lower() == json.dumps(UUID) else None


def as_integers(text):
    listed = json.loads(text)
    return [as_integer(json.dumps(one)) for one in listed] if isinstance(listed, list) else None


TYPES = {
    "bigint": (as_integer, "wide", [42, -3, IDS[1]]),
    "double": (as_double, "floats", [42.0, 0.25, 19.99]),
    "numeric(18, 2)": (as_decimal, "prices", [Decimal("19.99"), Decimal("0.20"), 42]),
    "date": (as_date, "dates", [date(2024, 1, 31), date(2024, 2, 29)]),
    "timestamp": (lambda text: values.as_time(json.loads(text)), "", [datetime(2024, 2, 1, 1, 30)]),
    "uuid": (as_uuid, "", [UUID.upper()]),
    "bigint[]": (as_integers, "", []),
}
"""For each type: its model, the field of test_independence with that type, and values to find."""


@pytest.fixture(scope="module", params=["live", "sealed"])
def admin(request, tmp_path_factory):
    leaf = LeafSettings(seal_rows=8 if request.param == "sealed" else 1000, seal_age_s=3600.0)
    folder, settings = tmp_path_factory.mktemp("declared"), StandaloneSettings(leaf=leaf)
    with listening(folder, settings=settings, http=False) as server, server.connect() as made:
        yield made


def fill(admin, name, sql_type, way, texts):
    documents = [f'{{"id":{n},"x":{text}}}' for n, text in enumerate(texts)]
    columns = f"(id int, x {sql_type})" * (way != "declared later")
    options = "WITH (key = 'id', merge = true)" * (way == "patches")
    admin.execute(f"CREATE TABLE {name} {columns} {options}")
    for begin in range(0, len(documents), 10):
        token = admin.append(name, documents[begin : begin + 10])
    admin.execute(f"SELECT count(*) FROM {name}", min_positions=token)
    if way == "declared later":
        admin.execute(f"ALTER TABLE {name} ALTER COLUMN x TYPE {sql_type}")


@pytest.mark.parametrize("sql_type", TYPES)
def test_appended_values_are_read_as_their_declared_type(admin, sql_type):
    (convert, like, searched), rng = TYPES[sql_type], random.Random(sql_type)
    ways = ["appends", "patches", "declared later"]
    for way in ways if volume.IS_LONG else [rng.choice(ways)]:
        texts = rng.sample(SENT, len(SENT))
        expected, name = [*map(convert, texts)], f"t{rng.getrandbits(32)}"
        fill(admin, name, sql_type, way, texts)
        cursor = admin.execute(f"SELECT try(x), _doc->>'id' FROM {name} ORDER BY id")
        assert [(text, x) for text, (x, _) in zip(texts, cursor, strict=True)] == [
            *zip(texts, expected, strict=True)
        ]
        with pytest.raises(Error, match="does not fit its declared type"):
            admin.execute(f"SELECT count(x) FROM {name}")
        kept = admin.execute(f"SELECT count(_doc.x) FROM {name}").fetchone()
        assert kept == (len(texts) - 1,)

        misfits = "try(x) IS NULL AND _doc.x IS NOT NULL"
        admin.execute(f"CREATE VIEW {name}_fit AS SELECT id, x FROM {name} WHERE NOT ({misfits})")
        admin.execute(f"CREATE TABLE {name}_typed (id int, x {sql_type})")
        admin.cursor().executemany(
            f"INSERT INTO {name}_typed VALUES (?, ?)",
            [(n, x) for n, x in enumerate(expected) if x is not None or texts[n] == "null"],
        )
        queries = [
            (f"SELECT id FROM {{}} WHERE x {test} ORDER BY id", [one])
            for one in searched
            for test in ("= $1", "IN ($1)", "> $1", "<= $1", "<> $1")
        ]
        usual, calls = expressions(like) if like else (["{0}::VARCHAR"], [])
        chosen = [*usual, *calls] if volume.IS_LONG else rng.sample(usual, min(len(usual), 6))
        queries += [(f"SELECT {one.format('x')} FROM {{}} ORDER BY id", []) for one in chosen]
        for sql, parameters in queries:
            head, _, tail = sql.rpartition("{}")
            try:
                right = admin.execute(f"{head}{name}_typed{tail}", parameters).fetchall()
            except Error:
                continue
            found = admin.execute(f"{head}{name}_fit{tail}", parameters).fetchall()
            assert is_same([*map(list, right)], [*map(list, found)]), (sql, parameters)
