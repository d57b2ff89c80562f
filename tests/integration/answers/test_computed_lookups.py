"""Expressions over the few rows of a lookup need no DuckDB, unless their values are awkward."""

import random

import duckdb
import pytest
from asked_shard import calls_of
from listening_server import listening

from alder.client import Error
from alder_common.engine.prepared_connection import PreparedConnection

COMPUTED = (
    "SELECT id, n * 2 + 1, f / 4, upper(s) || '!' FROM events WHERE u = ? ORDER BY id",
    "SELECT id FROM events WHERE u = ? AND (n + 1 > 2 OR f * 2 > 0 OR s LIKE '%a') ORDER BY -f, id",
    "SELECT n % 2, avg(n), count(DISTINCT s), max(f) FROM events WHERE u = ? GROUP BY 1 ORDER BY 1",
    "SELECT s, sum(n) + 1 FROM events WHERE u = ? GROUP BY 1 HAVING count(f) > 0 ORDER BY 1",
    "SELECT DISTINCT coalesce(lower(s), 'none') FROM events WHERE u = ? ORDER BY 1",
    "SELECT id, sum(n) OVER (PARTITION BY s ORDER BY id) FROM events WHERE u = ? ORDER BY 1",
    "SELECT id, title FROM events LEFT JOIN names ON code = n WHERE u = ? ORDER BY 1",
    "SELECT id, f * 2 - f * 3 FROM events WHERE u = ? ORDER BY 2 DESC, 1",
    "SELECT id, split_part(s, 'a', 1), nullif(n, 2) FROM events WHERE u = ? ORDER BY id",
    "SELECT max(m) FROM (SELECT min(f * 2) AS m FROM events WHERE u = ? GROUP BY s)",
)
USUAL = {"n": [1, 2, -3, None], "f": [0.5, -2.0, None], "s": ["a", "Ba", "", None]}
AWKWARD = {
    "n": [(1 << 63) - 1, -(1 << 63), (1 << 53) + 1, 2],
    "f": [1.7e308, -1.7e308, 5e-324, 0.5],
    "s": ["ß", "İa", "\U0001f600", "a"],
}


@pytest.fixture
def server(tmp_path):
    with listening(tmp_path, auth=True, http=False, postgres=False) as running:
        yield running


def outcome(connection, sql, user):
    try:
        return repr(connection.execute(sql, [user]).fetchall())
    except (Error, duckdb.Error) as error:
        return "overflow" if "overflow" in str(error).lower() else str(error)


def test_only_awkward_values_need_a_statement_in_duckdb(server, monkeypatch):
    rng = random.Random(1)
    choices = {"usual": USUAL, "plain": USUAL} | {
        name: USUAL | {name: values} for name, values in AWKWARD.items()
    }
    rows = [
        [number, user, *map(rng.choice, values.values())]
        for number, (user, values) in enumerate([*choices.items()] * 12)
    ]
    with server.connect() as admin, duckdb.connect() as reference:
        for one in (admin, reference):
            one.execute("CREATE TABLE events (id bigint, u text, n bigint, f double, s text)")
            one.execute("CREATE TABLE names (code bigint PRIMARY KEY, title text)")
            one.execute("INSERT INTO names VALUES (1, 'one'), (2, 'zwei')")
            marks = ", ".join(["(?, ?, ?, ?::DOUBLE, ?)"] * len(rows))
            values = [value for row in rows for value in row]
            one.execute(f"INSERT INTO events VALUES {marks}", values)
        for sql in COMPUTED:
            for user in choices:
                assert outcome(admin, sql, user) == outcome(reference, sql, user), (sql, user)
        statements = calls_of(monkeypatch, PreparedConnection, "attach")
        for sql in COMPUTED:
            admin.execute(sql, ["plain"]).fetchall()
            assert statements == [], sql
        assert outcome(admin, COMPUTED[0], "n") == "overflow"
        assert statements
