"""Each log record is one well-formed line, and repeated lines are suppressed."""

import errno
import json
import logging
import random
import subprocess
import sys
from pathlib import Path

import pytest
from waiting import WAIT_S_MAX

from alder.errors import AlderError, Reason
from alder_common.logs.lines import JsonLines, TextLines
from alder_common.logs.repeats import ALWAYS, SIMILAR_MAX, Repeats

PROGRAM = """
import asyncio, logging, os, signal, threading, warnings
from pathlib import Path
from alder_server.nodes.process import run_until_signal, server_process
from alder.errors import AlderError, Reason
from leaf.node.worker_processes import WorkerProcesses

async def build(stack):
    for error in AlderError(Reason.DEADLINE, "late"), AlderError(Reason.UNAVAILABLE, "full"):
        asyncio.get_running_loop().create_future().set_exception(error)
    thread = threading.Thread(target=lambda: 1 / 0)
    thread.start()
    thread.join()
    with WorkerProcesses(1, Path()).merging() as compute:
        compute(warnings.warn, "from a worker")
    for _ in range(100):
        logging.getLogger("leaf").warning("again")
    os.kill(os.getpid(), signal.SIGTERM)
    return "ready"

if __name__ == "__main__":
    with server_process("json", "warning", "my node"):
        run_until_signal(build)
"""


def record(message: str, error: Exception | None = None, **extra: object) -> logging.LogRecord:
    fields = {"name": "leaf", "levelno": logging.WARNING, "msg": message}
    return logging.makeLogRecord(
        fields | {"exc_info": error and (type(error), error, None)} | extra
    )


def test_any_text_is_one_line() -> None:
    chance = random.Random(1)
    for _ in range(500):
        text = "".join(chance.choices('a é😀"\\%s\n\r\x00\x1b\x85\u2028\udce9', k=12))
        assert TextLines().format(record(text, sql=text)).isprintable()
        line = JsonLines("n").format(record(text, sql=text))
        assert "\n" not in line
        entry = json.loads(line)
        assert entry["message"] == text.replace("\udce9", "\\udce9")
        assert entry.get("sql", "").split() == entry["message"].split()


@pytest.mark.parametrize(
    ("sql", "logged"),
    [
        ("SELECT a1, 'it''s', e'\\'', $$x$$, -1.5e3 -- x", "SELECT a1, ?, ?, ?, -?"),
        (
            "SELECT $1, $name /* x */ FROM t WHERE a = 'cut of",
            "SELECT $1, $name FROM t WHERE a = ?",
        ),
        ('SELECT 7 AS "f(7, \'x\')", "a b"', 'SELECT ? AS "f(?, ?)", "a b"'),
    ],
)
def test_statements_are_logged_without_their_values(sql, logged) -> None:
    assert json.loads(JsonLines("n").format(record("", sql=sql)))["sql"] == logged


@pytest.mark.parametrize(
    ("error", "has_traceback"),
    [
        (AlderError(Reason.UNAVAILABLE, "why"), False),
        (OSError(errno.ENOSPC, "why"), False),
        (AlderError(Reason.INTERNAL, "why"), True),
        (ValueError("why"), True),
    ],
)
def test_only_a_bug_has_a_traceback(error: Exception, has_traceback: bool) -> None:
    entry = json.loads(JsonLines("n").format(record("it failed", error)))
    assert entry["message"].endswith("why")
    assert ("traceback" in entry) == has_traceback
    assert ("\n" in TextLines().format(record("it failed", error))) == has_traceback


def test_a_line_is_counted_for_as_long_as_it_repeats(caplog: pytest.LogCaptureFixture) -> None:
    repeats, line = Repeats(), record("away", created=50)
    assert [repeats.filter(line) for _ in range(3)] == [True, False, False]
    repeats.summarize(60)
    assert not repeats.filter(line)
    repeats.summarize(120)
    repeats.summarize(180)
    assert [(one.message, one.held_back) for one in caplog.records] == [
        ("repeated, last 10 s ago: away", 2),
        ("repeated, last 70 s ago: away", 1),
    ]
    assert repeats.filter(line)


def test_suppression_hides_neither_other_causes_nor_state_changes() -> None:
    repeats = Repeats()
    assert sum(repeats.filter(record(f"t/{n}: broker down")) for n in range(80)) == SIMILAR_MAX
    assert sum(repeats.filter(record("failed", query_id=str(n))) for n in range(80)) == SIMILAR_MAX
    assert repeats.filter(record("t/80: not allowed"))
    assert all(repeats.filter(record("it is back", **ALWAYS)) for _ in range(3))


@pytest.mark.slow
def test_threads_futures_and_workers_write_json_too(tmp_path: Path) -> None:
    (tmp_path / "program.py").write_text(PROGRAM)
    command = [sys.executable, tmp_path / "program.py"]
    done = subprocess.run(command, capture_output=True, text=True, timeout=WAIT_S_MAX, check=True)
    future, thread, worker, first, summary = map(json.loads, done.stderr.splitlines())
    assert future["message"] == ("a background task failed: full")
    assert "traceback" not in future
    assert "ZeroDivisionError" in thread["traceback"]
    assert "from a worker" in worker["message"]
    assert (worker["node"], worker["pid"] != thread["pid"]) == ("my node", True)
    assert (first["message"], summary["held_back"]) == ("again", 99)
