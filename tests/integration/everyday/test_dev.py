"""``alder dev`` turns files into collections, and leaves nothing behind however it ends."""

import signal
import subprocess
from contextlib import closing, suppress
from http.client import HTTPConnection
from pathlib import Path

import psutil
import pytest
from click.testing import CliRunner
from listening_server import listening
from terminal import ALDER, terminal
from waiting import eventually

from alder.cli.main import cli
from alder.client import connect


def is_alive(process: psutil.Process) -> bool:
    with suppress(psutil.NoSuchProcess):
        return process.is_running() and process.status() != psutil.STATUS_ZOMBIE
    return False


@pytest.mark.parametrize("end", ["closed terminal", "SIGTERM", "SIGKILL", "quit"])
def test_nothing_is_left_behind(tmp_path: Path, end: str) -> None:
    file = tmp_path / "My trips.csv"
    file.write_text("city;km\nBonn;40\nKöln;2\n")
    (tmp_path / "tmp").mkdir()
    variables = {"TMPDIR": str(tmp_path / "tmp"), "ALDER_TLS_CA": "for-another-server.pem"}
    with terminal(tmp_path, *ALDER, "dev", file, **variables) as prompt:
        page = prompt.shows(r"2 events into my_trips.*http://(127.0.0.1:\d+).*alder>$")[1]
        with closing(HTTPConnection(page)) as browser:
            browser.request("GET", "/")
            assert b"<html" in browser.getresponse().read()
        prompt.type("SELECT 1 \\watch 99\r")
        prompt.shows("until Ctrl-C")
        prompt.type("\x03")
        assert "\n42\n" in prompt.enter("SELECT sum(km) AS km FROM my_trips;")
        assert list(tmp_path.glob("tmp/alder-dev-*/leaf-0"))
        command = psutil.Process(int(prompt.fact("pane_pid")))
        processes = [command, *command.children(recursive=True)]
        if end == "quit":
            prompt.type("\\q\r")
            assert prompt.exit_code() == 0
        elif end != "closed terminal":
            command.send_signal(signal.Signals[end])
            eventually(lambda: not is_alive(command), "the end of the command")
    eventually(lambda: not any(map(is_alive, processes)), "the end of all processes")
    assert sorted(tmp_path.rglob("*")) == [file, tmp_path / "tmp"]


def test_the_demo_stream_grows_and_ends_with_the_prompt(tmp_path: Path) -> None:
    with terminal(tmp_path, *ALDER, "dev", "--demo", TMPDIR=str(tmp_path)) as prompt:
        said = r"server: (\S+),.*:\d+/#explore\?table=events\nwebhook for alerts: (\S+).*alder>$"
        address, webhook = prompt.shows(said).groups()
        with connect(address) as db:
            sql = "SELECT count(*), date_diff('minute', min(_time), max(_time)) FROM events"
            rows, minutes = db.execute(sql).fetchone()
            assert minutes >= 179
            eventually(lambda: db.execute(sql).fetchone()[0] > rows, "new events")
            assert db.collections()[0].settings.retain_us
            db.execute(f"CREATE ALERT up WEBHOOK '{webhook}' AS SELECT DISTINCT level FROM events")
            eventually(lambda: db.execute("FROM webhook_calls").fetchall(), "a notification")
        assert '\n  "request": {\n    "id": ' in prompt.enter("SELECT _doc FROM events LIMIT 1;")
        prompt.type("\\q\r")
        assert prompt.exit_code() == 0
    assert not list(tmp_path.iterdir())


def test_without_files_the_server_is_empty_and_the_demo_is_offered(tmp_path: Path) -> None:
    with terminal(tmp_path, *ALDER, "dev") as prompt:
        prompt.shows(r"alder dev --demo.*alder>$")
        assert "(0 rows)" in prompt.enter("\\dt")


def test_files_are_not_mixed_into_the_demo(tmp_path: Path) -> None:
    (file := tmp_path / "events.jsonl").write_text("{}\n")
    result = CliRunner().invoke(cli, ["dev", "--demo", str(file)], input="SELECT 1")
    assert "choose another name with --into" in result.stderr


def test_kept_data_opens_again(tmp_path: Path) -> None:
    (tmp_path / "a.csv").write_text("n,m\n40,1\n")
    (tmp_path / "b.jsonl").write_text('{"n": 2}\n')
    keep, sql = ["dev", "--keep", str(tmp_path / "data")], "SELECT sum(n) AS n FROM t"
    command = [*ALDER, *keep, "--into", "t", "a.csv", "b.jsonl"]
    assert subprocess.check_output(command, input=sql, cwd=tmp_path, text=True) == "n\n42\n"
    assert "is not empty" in CliRunner().invoke(cli, keep).stderr
    with listening(tmp_path, postgres=False, http=False) as server, server.connect() as db:
        assert db.execute(sql).fetchall() == [(42,)]
