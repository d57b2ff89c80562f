"""The SQL prompt in a real terminal, connected to a real server."""

import re
from pathlib import Path

import pytest
from jvm import free_port
from listening_server import listening
from prompt_toolkit.document import Document
from terminal import ALDER, terminal
from waiting import eventually

from alder.cli.prompt.catalog import Catalog
from alder.cli.prompt.completion import completions


@pytest.fixture(scope="module")
def home(tmp_path_factory) -> Path:
    return tmp_path_factory.mktemp("home")


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    with listening(tmp_path_factory.mktemp("server"), postgres=False, http=False) as started:
        yield started


@pytest.fixture(scope="module")
def db(server):
    with server.connect() as connection:
        connection.create_collection("events", shards=2)
        more = {"actor": {"login": "ann", "geo": {"lat": 1.5}}, "odd.name": 1, "order": 2}
        token = connection.append("events", ({"n": n, **more} for n in range(1500)))
        for sql in (
            "SELECT count(*) FROM events",
            "CREATE VIEW evens AS SELECT n AS twice FROM events WHERE n % 2 = 0",
            "CREATE QUERY top_n() AS SELECT max(n) FROM events",
        ):
            connection.execute(sql, min_positions=token).fetchall()
        yield connection


@pytest.fixture(scope="module")
def opened(home, server, db):
    with terminal(home, *ALDER, "sql", "--server", server.target, VISUAL="sed -i s/20/21/") as it:
        yield it


@pytest.fixture
def prompt(opened):
    opened.clear()
    return opened


def test_several_lines_with_colours_and_history(prompt, home) -> None:
    assert prompt.enter("SELECT count(*) AS total,\r';' AS s\rFROM events;").splitlines() == [
        "total │ s",
        "──────┼──",
        " 1500 │ ;",
        "(1 row)",
    ]
    prompt.shows(r"\[34mSELECT.*\[32m';'", "-e")
    assert " 1500 │ ;" in prompt.enter("\x1b[A")
    history = home / ".local/state/alder/history"
    assert "FROM events;" in history.read_text()
    assert history.stat().st_mode & 0o777 == 0o600


def test_tab_completes_from_the_live_catalog(prompt, db) -> None:
    db.execute("CREATE VIEW eventual AS SELECT n FROM events").fetchall()
    for keys, shown in (
        ("FROM event\t", "events +collection.*eventual +view"),
        ("s SELECT act\t", "SELECT actor$"),
        (".l\t", "actor.login$"),
        (" LIMIT 1;\r", "\nann\n"),
    ):
        prompt.type(keys)
        prompt.shows(shown)
    db.execute("DROP VIEW eventual").fetchall()


@pytest.mark.parametrize(
    ("text", "offered"),
    [
        ("SELECT * FROM EV|", "evens events"),
        ("SELECT actor.| FROM events", "geo login"),
        ('SELECT e."actor".geo.| FROM events AS e', "lat"),
        ("SELECT v.| FROM events e, evens v", "twice"),
        ("FROM events; SELECT | FROM evens", "twice"),
        ('SELECT "o|', '"odd.name" "order"'),
        ("EXECUTE |", "top_n"),
        ("SELECT geo_d|", "geo_distance("),
        ("SELECT date_tr|", "date_trunc("),
        ("SELECT current_sett|", ""),
        ("sel|", "select"),
        ("SET cons|", "consistency"),
        ("SELECT 'act|", ""),
        ("SELECT n -- act|", ""),
        ("\\wa|", "watch"),
        ("\\lag ev|", "events"),
    ],
)
def test_completions(db, text: str, offered: str) -> None:
    found = completions(Document(text.replace("|", ""), text.index("|")), Catalog(db))
    assert sorted(one.text for one in found) == offered.split()


def test_commands_and_errors(prompt) -> None:
    for typed, shown in (
        (r"\d", r"evens +│ view\nevents +│ collection.*top_n +│ saved query"),
        (r"\d events", r"actor.geo.lat +│ DOUBLE"),
        (r"\dt", r"events +│ NULL"),
        (r"\dv", r"evens"),
        (r"\dq", r"top_n"),
        (r"\lag events", r"events +log +\d+ +0 "),
        (r"\shards", r"events/0 .*events/1 "),
        (r"\?", r"\\watch \[SECONDS\] +repeat"),
        (r"\timing", "timing is on"),
        (r"\x", "expanded form is on"),
        ("SELECT repeat('x', 100) AS a;", r"a │ x{96}\n  │ xxxx\n.*time: [\d,.]+ ms"),
        (r"\x", "auto"),
        (r"\timing", "off"),
        ("SELECT repeat('x', 200) AS a;", r"\nx{99}…\n\(1 row\)$"),
        ("SELECT chr(27) || '[2J' AS a;", r"\n\\x1b\[2J\n"),
        (r"\nope", r"there is no command \\nope"),
        (r"\watch nan", "takes seconds"),
        (r"\i none.sql", "alder: .*none"),
        ("FROM evnts;", "alder: .*evnts"),
    ):
        assert re.search(shown, prompt.enter(typed), re.DOTALL)


def test_a_command_does_not_run_half_a_statement(prompt, home) -> None:
    prompt.type("SELECT 6 * 7\r\\dq\r")
    assert "42" not in prompt.shows(r"\A(.*?)name.*top_n.*alder> SELECT 6 \* 7\n")[1]
    prompt.type("+ 1 AS a;\r")
    prompt.shows("\n43\n")
    (home / "half.sql").write_text("SELECT 6 * 7\n\\dq")
    assert prompt.enter(r"\i half.sql").startswith(r"alder: end the statement before \dq")


def test_files_and_the_editor(prompt, home) -> None:
    (home / "a.sql").write_text(
        "\\o out.csv\nSELECT repeat('x', 500) a; SELECT 2 b;\n\\o\n\\i a.sql"
    )
    assert prompt.enter(r"\i a.sql").endswith("a.sql includes itself")
    assert (home / "out.csv").read_text() == f"a\n{'x' * 500}\nb\n2\n"
    prompt.enter(r"\o ~/out.json")
    assert "\n40\n" in prompt.enter("SELECT 1 a; SELECT 2 * 20 a;")
    assert (home / "out.json").read_text() == '[\n{"a":1}\n]\n'
    prompt.type("\\e\r")
    prompt.shows(r"SELECT 2 \* 21 a;$")
    prompt.type("\r")
    prompt.shows("\n42\n")


def test_many_rows_are_paged_and_counted(prompt) -> None:
    prompt.type("SELECT n FROM events ORDER BY n;\r")
    prompt.shows(r"\n 20\n.*(q to leave|More)")
    prompt.type("q")
    prompt.shows("the first 1,000 of 1,500 rows")


def test_watch_follows_appends(prompt, db) -> None:
    db.create_collection("live", shards=1)
    prompt.type("SELECT count(*) AS n FROM live \\watch 0.1\r")
    prompt.shows("every 0.1 s.*\n0")
    db.append("live", [{}] * 7)
    prompt.shows("every 0.1 s.*\n7")
    prompt.type("\x03")
    assert "\n5\n" in prompt.enter("SELECT 5 a;")


def test_ctrl_c_cancels_the_query_on_the_server(prompt, db) -> None:
    prompt.enter("SET timeout_s = 3600;")
    prompt.type(
        "SELECT max(hash(a.n, b.n, c.n, d.n)) FROM events a, events b, events c, events d;\r"
    )
    prompt.shows(r"(\d+) of \1 shards · [1-9][\d,]+ rows read · up to date")
    assert len(db.queries()) == 1
    prompt.type("\x03")
    prompt.shows(";\ncancelled\nalder>$")
    eventually(lambda: not db.queries(), "the end of the query")
    prompt.type("half typed\x03")
    prompt.shows("half typed\nalder>$")
    assert "\n5\n" in prompt.enter("SELECT 5 a;")


def test_a_missing_server_is_reported_at_once(tmp_path) -> None:
    with terminal(tmp_path, *ALDER, "sql", "--server", f"127.0.0.1:{free_port()}") as prompt:
        prompt.shows("no server answers at .*alder>$")
        prompt.type("\x04")
        assert prompt.exit_code() == 0


def test_a_subscription_runs_until_ctrl_c(prompt, db) -> None:
    db.execute("CREATE TABLE notes AS SELECT 'first' AS note")
    prompt.type("SUBSCRIBE (FROM notes);\r")
    prompt.shows("first │ added")
    db.append("notes", [{"note": "\x1b[2J"}])
    prompt.shows(r"first │ added.*\\x1b\[2J │ added")
    prompt.type("\x03")
    prompt.shows(r"FROM POSITION 'notes=.*alder>\Z")
    eventually(lambda: "notes" not in str(db.execute("SHOW QUERIES").fetchall()), "its end")
    db.execute("DROP TABLE notes")
