"""A name with dots finds the nested field and the keys that contain dots themselves."""

import pytest
from listening_server import listening

EVENTS = [
    {"id": 1, "log": {"level": "info"}, "a": {"error": {"type": "x"}}, "n": {"v": 1}},
    {"id": 2, "log.level": "error", "a": {"error": True, "error.type": "x"}, "n.v": "2"},
    {"id": 3, "log": {"level": "info"}, "log.level": "warn", "only.flat": 3, "n.v": 2.5},
    {"id": 4, "log.level": "error", "a.error": {"type": "y"}, "l": {"v": [1]}, "l.v": 4},
]
LEVELS = ["info", "error", "info", "error"]


def append(connection, name, documents):
    connection.execute(f"FROM {name}", min_positions=connection.append(name, documents)).fetchall()


@pytest.fixture(scope="module")
def connection(tmp_path_factory):
    root = tmp_path_factory.mktemp("dotted")
    with listening(root, http=False, postgres=False) as server, server.connect() as connection:
        for name in ("t", "changed"):
            connection.create_collection(name, key_path="id")
            append(connection, name, EVENTS)
        connection.execute("CREATE VIEW v AS SELECT * FROM t")
        yield connection


@pytest.mark.parametrize("table", ["t", "v t", "(SELECT * FROM t LIMIT 9) t"])
@pytest.mark.parametrize(
    ("name", "expected"),
    [
        ("log.level", LEVELS),
        ("t.LOG.level", LEVELS),
        ("log['level']", LEVELS),
        ('"log.level"', [None, "error", "warn", "error"]),
        ("a.error.type", ["x", "x", None, "y"]),
        ('"only".flat', [None, None, 3, None]),
        ("n.v + 1", [2, 3, 3.5, None]),
    ],
)
def test_every_spelling_is_found(connection, table, name, expected):
    found = connection.execute(f"SELECT {name} FROM {table} ORDER BY id").fetchall()
    assert [row[0] for row in found] == expected


def test_filters_groups_and_subqueries_see_every_spelling(connection):
    def rows(sql):
        return connection.execute(sql).fetchall()

    assert rows("SELECT id FROM t WHERE log.level = 'error' ORDER BY id") == [(2,), (4,)]
    assert rows("SELECT id FROM t WHERE log.level IS NULL") == []
    for name, counts in {"log.level": [2, 2], "n.v": [1] * 4, "l.v": [1, 3]}.items():
        groups = rows(f"SELECT {name}, count(*) FROM t GROUP BY {name} ORDER BY 2")
        assert [count for _, count in groups] == counts
    assert rows("SELECT (SELECT log.level) FROM t WHERE id = 2") == [("error",)]
    assert rows("SELECT count(*) FROM t JOIN t u ON t.log.level = u.log.level") == [(8,)]


def test_one_spelling_can_still_be_named(connection):
    found = connection.execute(r'SELECT _doc.log.level, "log\.level" FROM t ORDER BY id')
    assert found.fetchall() == [("info", None), (None, "error"), ("info", "warn"), (None, "error")]


def test_a_quoted_key_leaves_out_the_nested_field(connection):
    assert connection.execute("""DELETE FROM t WHERE "log.level" = 'info'""").fetchone()[0] == 0


def test_a_time_path_finds_every_spelling(connection):
    connection.create_collection("timed", time_path="a.at")
    nested, dotted = {"a": {"at": "2001-01-01"}}, {"a.at": "2002-01-01"}
    append(connection, "timed", [nested, dotted, nested | dotted])
    years = connection.execute("SELECT year(_time) FROM timed ORDER BY 1").fetchall()
    assert years == [(2001,), (2001,), (2002,)]


def test_a_deletion_finds_the_rows_that_a_query_finds(connection):
    connection.execute("DELETE FROM changed WHERE log.level = 'error'")
    assert connection.execute("SELECT id FROM changed ORDER BY id").fetchall() == [(1,), (3,)]
