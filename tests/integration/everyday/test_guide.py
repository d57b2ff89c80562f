"""The steps of the guide run as written, and return the results that the guide shows."""

import re
import shlex
import subprocess
from datetime import date
from pathlib import Path

import fork_server
import pyarrow as pa
import pytest
from listening_server import listening

from alder.sql.tokens import statements

GUIDE = Path(__file__).parents[3] / "docs" / "start"
STEP = re.compile(r"^```(\w+)\n((?s:.*?))^```\n\n((?:\|.*\n)*)", re.MULTILINE)
"""A block of code and the table after it."""


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    with listening(tmp_path_factory.mktemp("guide"), postgres=False, http=False) as running:
        yield running


def last_answer(connection, script: str) -> pa.Table:
    return [connection.execute(one).fetch_arrow_table() for one in statements(script)][-1]


def test_the_tutorial(server, tmp_path, monkeypatch, capsys):
    """The fixture replaces the first block, which installs Alder and starts it."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("ALDER_SERVER", server.target)
    compared = 0
    with server.connect() as connection:
        for language, code, table in STEP.findall((GUIDE / "tutorial.md").read_text())[1:]:
            if language == "bash":
                alder = f'alder() {{ {shlex.join(fork_server.alder())} "$@"; }}'
                subprocess.run(["bash", "-ec", f"{alder}\n{code}"], check=True)
            elif language == "python":
                exec(code, {})
            elif language == "text":
                assert capsys.readouterr().out == code
                compared += 1
            else:
                answer = last_answer(connection, code)
                if table:
                    rows = [answer.column_names, *(row.values() for row in answer.to_pylist())]
                    header, _, *shown = table.splitlines()
                    assert [f"| {' | '.join(map(str, row))} |" for row in rows] == [header, *shown]
                    compared += 1
    assert compared == 4


def test_the_sql_of_the_lambda_migration_guide(server):
    steps = STEP.findall((GUIDE / "from-lambda.md").read_text())
    view, compare, read, correct, keep = (code for language, code, _ in steps if language == "sql")
    day = date(2026, 1, 30)
    visits = [
        {"event_id": number, "happened_at": f"{day}T10:00:00", "page": page}
        for number, page in [(1, "/pricing"), (1, "/pricing"), (2, "/Pricing")]
    ]
    batch = pa.table({"day": [day], "page": ["/pricing"], "n": [1]})
    with server.connect() as connection:
        connection.create_collection("visits", key_path="event_id", time_path="happened_at")
        connection.create_collection("batch_result")
        tokens = [connection.append("visits", visits), connection.append("batch_result", batch)]
        connection.execute("SELECT 1 FROM visits, batch_result", min_positions=tokens).fetchall()
        last_answer(connection, view)
        assert last_answer(connection, compare).to_pylist() == [
            {"day": day, "page": "/Pricing", "batch": None, "alder": 1}
        ]
        assert last_answer(connection, read).to_pylist() == [{"day": day, "n": 1}]
        last_answer(connection, correct)
        assert connection.execute("EXECUTE visits_of('/pricing')").fetchall() == [(day, 2)]
        last_answer(connection, keep.partition("CREATE SINK")[0])  # That needs a broker.
        assert connection.execute("SELECT count(*) FROM visits").fetchall() == [(0,)]
        assert connection.execute("EXECUTE visits_of('/pricing')").fetchall() == [(day, 2)]
