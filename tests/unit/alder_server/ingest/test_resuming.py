"""`alder ingest` resumes an interrupted run, and sends everything in all other cases."""

import os
import signal
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest
from click.testing import CliRunner, Result
from client_fakes import Model
from waiting import WAIT_S_MAX, eventually

from alder.cli.main import cli
from alder.errors import AlderError, Reason
from alder_server.ingest.document_input import DocumentInput

A, B, C = (
    [b'{"%s":%d}' % (key, n) for n in range(count)]
    for key, count in ((b"a", 5), (b"b", 15_000), (b"c", 3))
)
Run = Callable[..., Result]


@pytest.fixture
def run(server: tuple[str, Model], tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Run:
    """Runs the command in a directory with the files a, b and c.

    The server fails after it has accepted ``messages`` append messages.
    """
    address, model = server
    monkeypatch.chdir(tmp_path)
    for name, lines in zip("abc", (A, B, C), strict=True):
        Path(name).write_bytes(b"\n".join(lines) + b"\n")

    def run(*arguments: str, messages: int | None = None, stdin: bytes | None = None) -> Result:
        model.append_error_after = None if messages is None else len(model.appends) + messages
        result = CliRunner().invoke(cli, ["ingest", "--server", address, "gh", *arguments], stdin)
        assert result.exit_code == (messages is not None), result.output
        return result

    return run


def test_ingest_resumes_across_several_files_and_then_appends_again(run: Run, model: Model) -> None:
    said = run("a", "b", "c", messages=2).stderr
    assert "(5 events were stored so far, and perhaps the next batch of b; run the same" in said
    first, second, summary = run("a", "b", "c").stderr.splitlines()
    assert first.startswith("a: resuming after 5 events")
    assert second.startswith("b: resuming after 10,000 events")
    assert summary.startswith("5,003 events into gh")
    assert (model.documents("gh"), model.sequences) == (A + B + C, {})
    assert run("a", "b", "c").stderr.startswith("15,008 events")
    assert model.documents("gh") == (A + B + C) * 2


def test_ingest_resumes_inside_a_batch_of_a_table(
    run: Run, model: Model, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("alder.conversion.documents.MESSAGE_RECORDS_MAX", 2)
    Path("t.csv").write_text("a\n0\n1\n2\n3\n4\n")
    run("t.csv", messages=1)
    assert "resuming after 2 events" in run("t.csv").stderr
    assert model.documents("gh") == A


def test_a_changed_file_is_sent_whole_even_with_its_old_size_and_time(
    run: Run, model: Model
) -> None:
    run("a", "c", "b", messages=2)
    before = os.stat("a")
    Path("a").write_bytes(Path("a").read_bytes().replace(b"a", b"z"))
    os.utime("a", ns=(before.st_atime_ns, before.st_mtime_ns))
    run("a", "c")
    assert model.documents("gh") == A + C + [line.replace(b"a", b"z") for line in A]


def test_the_last_byte_of_a_large_file_changes_its_fingerprint(tmp_path: Path) -> None:
    fingerprints = set()
    for last in b"1", b"2":
        with (tmp_path / "sparse").open("wb") as file:
            file.seek((66 << 20) - 1)
            file.write(last)
        os.utime(file.name, ns=(0, 0))
        fingerprints.add(DocumentInput(file.name).fingerprint())
    assert len(fingerprints) == 2


@pytest.mark.parametrize("option", ["--start-over", "--encoding=latin-1"])
def test_options_that_send_everything(run: Run, model: Model, option: str) -> None:
    run("a", "c", messages=1)
    assert "resuming" not in run("a", "c", option).stderr
    assert model.documents("gh") == A + A + C


def test_start_over_also_applies_to_files_that_the_run_did_not_reach(
    run: Run, model: Model
) -> None:
    run("a", "c", "b", messages=2)
    run("a", "c", "--start-over", messages=0)
    run("a", "c")
    assert model.documents("gh") == (A + C) * 2


def test_a_file_that_is_named_twice_is_stored_twice(run: Run, model: Model) -> None:
    run("a", "./a", messages=1)
    run("a", "./a")
    assert model.documents("gh") == A + A


def test_a_rerun_after_a_failed_wait_only_waits(run: Run, model: Model) -> None:
    model.query_error = AlderError(Reason.UNAVAILABLE, "a leaf is away")
    run("a", "--wait", messages=9)
    model.query_error = None
    run("a", "--wait")
    assert model.documents("gh") == A
    assert model.queries[-1].min_positions[0].positions.positions[0].next_offset == len(A)


def test_stdin_cannot_resume(run: Run, model: Model) -> None:
    lines = Path("a").read_bytes()
    assert "sends all of stdin again" in run("-", "c", messages=1, stdin=lines).stderr
    run("-", stdin=lines)
    assert model.documents("gh") == A * 2


@pytest.mark.slow
@pytest.mark.parametrize("ending", [signal.SIGINT, signal.SIGTERM])
def test_a_run_is_resumed_only_once_it_has_ended(
    run: Run, server: tuple[str, Model], model: Model, ending: int
) -> None:
    # Tests that run as a background job of a shell inherit an ignored SIGINT.
    program = (
        "import signal as s, alder.cli.main as m; s.signal(2, s.default_int_handler); m.main()"
    )
    command = [sys.executable, "-c", program, "ingest", "gh", "a", "--wait", "--server", server[0]]
    model.invisible_answers = 10**9
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as process:
        try:
            eventually(lambda: model.queries, "the wait of the first run")
            assert "another run is sending this file too" in run("a").stderr
        finally:
            process.send_signal(ending)
        said = process.communicate(timeout=WAIT_S_MAX)[1]
    assert process.returncode == 128 + ending
    assert said.startswith("alder: interrupted (5 events were stored so far; run the same")
    assert "resuming after 5 events" in run("a").stderr
    assert model.documents("gh") == A + A
