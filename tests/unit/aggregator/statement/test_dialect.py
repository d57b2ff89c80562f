"""Alder's extensions to DuckDB's SQL: versions of views, and AS OF."""

import re

import duckdb
import pytest
import volume
from hypothesis import given, settings
from hypothesis import strategies as st

from aggregator.statement import tables_read
from aggregator.statement.dialect import parse_dialect, rewritten
from aggregator.statement.table_name import POSITION, TIMESTAMP, AsOf, TableName
from alder.errors import AlderError, Reason

P = AsOf(POSITION, "log/0:12")
T = AsOf(TIMESTAMP, "2026-01-01")
EV = TableName("ev").encode()
EV_P = TableName("ev", as_of=P).encode()
EV_T = TableName("ev", as_of=T).encode()


@pytest.mark.parametrize(
    ("sql", "expected"),
    [
        ("SELECT * FROM ev", [EV]),
        ("SELECT * FROM v@2", ["v@2"]),
        ("SELECT * FROM v@2 x JOIN w@13 USING (k)", ["v@2", "w@13"]),
        ('SELECT * FROM "v"@2 WHERE a = 1', ["v@2"]),
        ('SELECT * FROM "v@2"', ["v@2"]),
        ("SELECT * FROM ev AS OF POSITION 'log/0:12'", [EV_P]),
        ("SELECT * FROM ev as of position 'log/0:12' AS e WHERE e.n = 1", [EV_P]),
        ("SELECT * FROM ev /* AS OF */ AS -- x\n OF POSITION 'log/0:12' e", [EV_P]),
        ("SELECT * FROM v@2 AS OF TIMESTAMP '2026-01-01'", ["v@2@@T2026-01-01"]),
        ("SELECT * FROM a, ev AS OF POSITION 'log/0:12', b WHERE 1 = 1", ["a", EV_P, "b"]),
        ("SELECT * FROM a JOIN b ON a.x = b.x, ev AS OF POSITION 'log/0:12'", ["a", "b", EV_P]),
        ("SELECT * FROM (ev AS OF TIMESTAMP '2026-01-01' JOIN a USING (k))", [EV_T, "a"]),
        ("SELECT * FROM (FROM ev AS OF TIMESTAMP '2026-01-01') x, v@1", [EV_T, "v@1"]),
        ("FROM ev AS OF TIMESTAMP '2026-01-01' SELECT n, m", [EV_T]),
        ("SELECT (SELECT max(n) FROM ev AS OF TIMESTAMP '2026-01-01') FROM a", [EV_T, "a"]),
        ("SELECT * FROM ev e AS OF POSITION 'log/0:12';", [EV_P]),
        ("SELECT * FROM ev WHERE n = m AS OF POSITION 'log/0:12'", [EV_P]),
        ("SELECT * FROM ev WHERE n IS DISTINCT FROM m AS OF POSITION 'log/0:12'", [EV_P]),
        ("SELECT * FROM ev ORDER BY n, m AS OF POSITION 'log/0:12'", [EV_P]),
        ("SELECT * FROM v@2 ORDER BY n, m AS OF POSITION 'log/0:12'", ["v@2@@Plog/0:12"]),
        (
            "SELECT * FROM ev AS OF TIMESTAMP '2026-01-01', ev y LIMIT 1 AS OF POSITION 'log/0:12'",
            [EV_T, EV_P],
        ),
        ("WITH c AS (FROM ev) SELECT * FROM c LIMIT 1 AS OF POSITION 'log/0:12'", [EV_P]),
        ("SELECT 'FROM v@2', $$FROM v@2$$ FROM ev -- v@2 AS OF POSITION", [EV]),
        ("SELECT a AS of, b FROM ev AS of", [EV]),
        ("SELECT @n, n - @2 FROM ev", [EV]),
        ("SELECT 1 AS OF TIMESTAMP '2026-01-01'", []),
    ],
)
def test_table_names_carry_version_and_as_of(sql: str, expected: list[str]) -> None:
    found = tables_read.tables(parse_dialect(sql).node)
    assert sorted(found) == sorted(expected)


def test_aliases_conditions_and_literals_are_unchanged() -> None:
    node = parse_dialect("SELECT 'v@2' FROM ev AS OF POSITION 'log/0:12' AS e, a").node
    assert node.source.left.alias == "e"
    assert node.items[0].text == "v@2"


@pytest.mark.parametrize(
    "sql",
    [
        "SELECT * FROM ev e AS OF POSITION 'log/0:12' WHERE n = 1",
        "SELECT * FROM (SELECT * FROM ev WHERE n = 1 AS OF POSITION 'log/0:12')",
        "SELECT * FROM ev AS OF POSITION log",
        "SELECT * FROM ev AS OF POSITION ?",
        "SELECT * FROM ev AS OF TIMESTAMP",
        "SELECT * FROM ev AS OF POSITION 'never ends",
        "SELECT * FROM ev WHERE n = 1 AS OF POSITION 'a' AS OF POSITION 'b'",
    ],
)
def test_a_misplaced_as_of_is_refused_with_the_correct_syntax(sql: str) -> None:
    with pytest.raises(AlderError) as caught:
        rewritten(sql)
    assert caught.value.reason is Reason.SYNTAX
    assert "write AS OF POSITION '" in str(caught.value)


@pytest.mark.parametrize("moment", ["AS OF POSITION 'log/0:12'", "AS\nOF\n\n TIMESTAMP '2026'"])
def test_lines_and_columns_in_messages_stay_right(moment: str) -> None:
    written = f"SELECT *\nFROM ev {moment} e\nWHERE ] = 1"
    blank = re.sub(r"[^\n]", " ", moment)
    shown = f"SELECT *\nFROM ev {blank} e\nWHERE ] = 1"
    messages = []
    for sql in (written, shown):
        with pytest.raises(AlderError) as caught:
            parse_dialect(sql)
        messages.append(str(caught.value))
    assert messages[0] == messages[1]
    same_line = written.replace("\n", " ")
    with pytest.raises(AlderError, match=f"line 1, column {same_line.index(']') + 1}"):
        parse_dialect(same_line)


def test_a_cte_cannot_have_an_as_of() -> None:
    with pytest.raises(AlderError, match="can't have a version or an AS OF"):
        tables_read.tables(parse_dialect("WITH c AS (FROM ev) FROM c AS OF TIMESTAMP '2026'").node)


names = st.text(alphabet="abc_1", min_size=1, max_size=5)
texts = st.text(alphabet="log/:0'\"@P, \nA", max_size=12)
others = st.none() | st.text(alphabet="log/:01,; ", max_size=8)
moments = st.none() | st.builds(AsOf, st.sampled_from([POSITION, TIMESTAMP]), texts, others)
table_names = st.builds(TableName, names, st.none() | st.integers(0, 10**18 - 1), moments)


@settings(max_examples=volume.cases(300))
@given(table_names)
def test_table_names_round_trip_through_their_encoding(name: TableName) -> None:
    assert TableName.decode(name.encode()) == name


PIECES = [
    *("SELECT", "FROM", "WHERE", "JOIN", "a", "v@2", '"q"@3', "AS", "OF", "POSITION", "'x'"),
    *("TIMESTAMP", "(", ")", ",", "1", "--c", "\n", "/*", "*/", "=", ";", "$$", "'", '"', "ON"),
]


@settings(max_examples=volume.cases(400))
@given(st.lists(st.sampled_from(PIECES), max_size=14))
def test_the_rewrite_keeps_the_meaning_of_valid_duckdb_sql(pieces: list[str]) -> None:
    sql = "SELECT * FROM a " + " ".join(pieces)
    try:
        duckdb.extract_statements(sql)
    except duckdb.Error:
        return
    if "@" not in sql:
        assert rewritten(sql).sql == sql
