"""`alder tail` and `alder sql "SUBSCRIBE ..."`, with their output in a pipe."""

import json
import signal
import subprocess
from contextlib import contextmanager

import pytest
from click.testing import CliRunner
from listening_server import listening
from terminal import ALDER
from waiting import WAIT_S_MAX

from alder.cli.main import cli
from alder.client import Connection


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    with listening(tmp_path_factory.mktemp("server"), postgres=False, http=False) as started:
        yield started


@pytest.fixture
def db(server):
    with server.connect() as connection:
        yield connection


@contextmanager
def following(server, *arguments):
    """Runs a command until Ctrl-C. Yields a function that reads lines, and a list for stderr."""
    command, errors = [*ALDER, *arguments, "--server", server.target], []
    pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
    with subprocess.Popen(command, text=True, **pipes) as process:
        try:
            yield lambda count: [process.stdout.readline()[:-1] for _ in range(count)], errors
            process.send_signal(signal.SIGINT)
            assert process.wait(WAIT_S_MAX) == 130
            assert process.stdout.read() == ""
            errors += process.stderr
        finally:
            process.kill()


def append(db, name, documents):
    db.execute(f"SELECT count(*) FROM {name}", min_positions=db.append(name, documents)).fetchall()


def test_tail_prints_the_last_matches_and_then_new_ones(server, db):
    db.create_collection("logs", key_path="n", shards=2)
    logs = [{"n": n, "text": "it's bad" if n % 2 else "fine"} for n in range(60)]
    append(db, "logs", logs[:20])
    with following(server, "tail", "logs", "it's n:>0", "-n", "3") as (read, errors):
        assert list(map(json.loads, read(3))) == logs[15:20:2]
        db.append("logs", logs[20:])
        assert list(map(json.loads, read(20))) == logs[21::2]
        db.append("logs", ['{"n": 1,\n"new": "it\'s"}'])
        assert read(1) == ['{"n": 1, "new": "it\'s"}']
    assert errors == []


@pytest.mark.parametrize(("before", "lines", "shown"), [(0, 5, 0), (3, 0, 0), (3, 2, 2)])
def test_tail_misses_nothing_before_it_subscribes(server, db, monkeypatch, before, lines, shown):
    name, subscribe = f"gap_{before}_{lines}", Connection.subscribe
    db.create_collection(name)
    if before:
        append(db, name, ['{"a":"old"}'] * before)

    @contextmanager
    def late(*arguments, **options):
        append(db, name, ['{"a":"between"}'])
        with subscribe(*arguments, **options) as subscription:
            yield [next(subscription)]

    monkeypatch.setattr(Connection, "subscribe", late)
    command = ["tail", name, "a:old OR between", "-n", lines, "--server", server.target]
    assert CliRunner().invoke(cli, command).output == '{"a":"old"}\n' * shown + '{"a":"between"}\n'


def test_sql_prints_changes_and_a_position_to_resume_from(server, db):
    db.create_collection("t", key_path="k")
    append(db, "t", [{"k": 1, "v": "a"}])
    sql = "SUBSCRIBE (FROM t WHERE k < $most)"
    with following(server, "sql", f"{sql};", "--param", "most=5") as (read, errors):
        assert read(2) == ["k,v,_change", "1,a,added"]
        db.append("t", [{"k": 1, "v": "b"}])
        assert read(2) == ["1,a,removed", "1,b,added"]
        db.append("t", [{"k": 1, "v": "b", "w": 2}])
        assert read(3) == ["k,v,w,_change", ",,,reset", "1,b,2,added"]
    append(db, "t", [{"k": 2}])
    resumed = sql + errors[0].removeprefix("alder: to resume, add")
    with following(server, "sql", resumed, "--param", "most=5", "--format", "jsonl") as (read, _):
        assert read(1) == ['{"k":2,"v":null,"w":null,"_change":"added"}']
    with following(server, "sql", resumed, "--param", "most=2") as (read, _):
        assert read(3) == ["k,v,w,_change", ",,,reset", "1,b,2,added"]


def test_options_of_sql(server, tmp_path):
    def run(*options):
        command = ["sql", "subscribe (SELECT 1)", "--server", server.target, *options]
        return CliRunner().invoke(cli, command)

    assert run("--timeout", "0.1").exit_code == 0
    assert "redirect that output" in run("--format", "json").stderr
    assert "redirect that output" in run("--output", str(tmp_path / "a.csv")).stderr
    assert "remove --policy and --latest" in run("--latest").stderr
