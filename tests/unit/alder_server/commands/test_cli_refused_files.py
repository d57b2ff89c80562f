"""`alder ingest` reports files whose records were partly or entirely rejected."""

from pathlib import Path

import pytest
from click.testing import CliRunner, Result
from client_fakes import Model

from alder.cli.main import cli
from alder.client import Connection
from alder.conversion.documents import DOCUMENT_BYTES_MAX, MESSAGE_RECORDS_MAX
from alder.errors import AlderError, Reason

NOT_TAKEN = {
    "numbers.json": (b"[1,\n 2]\n", 2, "--dry-run"),
    "page.txt": (b"<html>\nno table, and no JSON</html>\n", 2, "--format"),
    "long.json": (b'{"a": "' + b"x" * DOCUMENT_BYTES_MAX + b'"}', 1, "exceeds the limit"),
}


def run(server: tuple[str, Model], *arguments: str, stdin: bytes | None = None) -> Result:
    command = ["ingest", "--server", server[0], "gh", *arguments]
    return CliRunner().invoke(cli, command, input=stdin)


def written(folder: Path, **contents: bytes) -> list[str]:
    """Writes files with these names and contents, and returns their paths."""
    for name, content in contents.items():
        (folder / name).write_bytes(content)
    return [str(folder / name) for name in contents]


@pytest.mark.slow
@pytest.mark.parametrize("wait", [[], ["--wait"]], ids=["", "wait"])
@pytest.mark.parametrize("name", NOT_TAKEN)
def test_a_file_of_another_format_is_a_failure(
    server: tuple[str, Model], tmp_path: Path, name: str, wait: list[str]
) -> None:
    content, records, advice = NOT_TAKEN[name]
    [path] = written(tmp_path, **{name: content})
    result = run(server, path, *wait)
    assert result.exit_code == 1
    count = "its only record is" if records == 1 else f"its {records} records are"
    summary, failure = result.stderr.splitlines()
    assert summary.startswith("0 events into gh")
    assert failure.startswith(f"alder: nothing from {path} was ingested, {count} in quarantine")
    assert "alder quarantine gh list" in failure
    assert advice in failure
    piped = run(server, "-", *wait, stdin=content)
    assert piped.exit_code == 1
    assert "nothing from stdin was ingested" in piped.stderr


def test_each_file_is_counted_separately(server: tuple[str, Model], tmp_path: Path) -> None:
    good, bad, part, empty = written(
        tmp_path, good=b'{"a": 1}\n', bad=b"1\n2\n", part=b'x\n {"a": 1} \r\n[1]', empty=b"\n"
    )
    result = run(server, good, bad, part, empty)
    assert result.exit_code == 1
    summary, notice, failure = result.stderr.splitlines()
    assert summary.startswith("2 events into gh")
    assert notice.startswith(
        f"2 of 3 records of {part} are in quarantine: alder quarantine gh list; record 1: not valid"
    )
    assert failure.count("nothing from") == 1
    assert f"nothing from {bad} was ingested" in failure
    assert run(server, good, part, empty).exit_code == 0


@pytest.mark.parametrize(
    ("content", "documents", "why"),
    [
        (b"PAR1\x15\x04\nPAR1", 0, "Parquet"),
        (b'[{"a": 1}, {"a": 2}', 2, "the list has no end"),
        (b'[{"a": 1},\n {"a": [2', 1, "the document on line 2 has no end"),
    ],
)
def test_a_truncated_file_is_a_failure(
    server: tuple[str, Model], tmp_path: Path, content: bytes, documents: int, why: str
) -> None:
    [path] = written(tmp_path, rows=content)
    for arguments, stdin, name in (([path], None, path), (["-"], content, "stdin")):
        result = run(server, *arguments, stdin=stdin)
        assert result.exit_code == 1
        assert result.stderr.startswith(f"{documents} events into gh")
        failure = result.stderr.splitlines()[-1]
        assert failure.startswith(f"alder: {name} can't be read from here on (")
        assert why in failure
        assert (
            "everything before that was ingested"
            if documents
            else "nothing from this file was ingested"
        ) in failure


def test_a_rejected_record_is_reported_with_its_line(
    server: tuple[str, Model], tmp_path: Path
) -> None:
    [path] = written(tmp_path, rows=b'[{"a": 1},\n {"a": 2},\n]')
    result = run(server, path)
    assert result.exit_code == 0
    assert result.stderr.splitlines()[1] == (
        f"1 of 3 records of {path} is in quarantine: alder quarantine gh list; line 2 of {path}: "
        "there is a comma before the end of the list; remove it"
    )


def test_records_that_the_server_rejects_are_reported_with_wait(
    server: tuple[str, Model], tmp_path: Path
) -> None:
    model = server[1]
    model.refuses = b"bad"
    good, bad, part = written(
        tmp_path, good=b'{"a": 1}\n', bad=b'{"bad": 1}\n' * 5, part=b'{"bad": 1}\n{"a": 1}\n'
    )
    assert run(server, bad, part).exit_code == 0
    result = run(server, good, part, bad, good, "--wait")
    assert result.exit_code == 1
    summary, notice, failure = result.stderr.splitlines()
    assert summary.startswith("3 events into gh")
    assert notice == f"1 of 2 records of {part} is in quarantine: alder quarantine gh list"
    assert failure.startswith(f"alder: nothing from {bad} was ingested, its 5 records are")
    assert "that list shows why" in failure
    later = run(server, good, "--wait")
    assert later.exit_code == 0
    assert "quarantine" not in later.stderr


def test_the_quarantine_is_not_listed_if_all_rejections_are_already_known(
    server: tuple[str, Model], tmp_path: Path
) -> None:
    model = server[1]
    model.refuses = b"["
    [path] = written(tmp_path, lists=b"[1]\n" * MESSAGE_RECORDS_MAX)
    assert run(server, path, "--wait").exit_code == 1
    assert len(model.quarantined) == MESSAGE_RECORDS_MAX
    assert model.requests == []


def test_earlier_records_are_not_blamed_on_a_user_who_may_not_list_the_quarantine(
    server: tuple[str, Model], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def forbidden(*_, **__):
        raise AlderError(Reason.FORBIDDEN, "the user lacks the privilege")

    def catch_up():
        model.quarantined += backlog
        backlog.clear()

    monkeypatch.setattr(Connection, "quarantine", forbidden)
    model = server[1]
    model.refuses = b"bad"
    [path] = written(tmp_path, part=b'{"bad": 1}\n{"a": 1}\n')
    assert run(server, path).exit_code == 0
    # The server has not yet processed these records when the next command starts.
    backlog, model.quarantined, model.after_message = model.quarantined, [], catch_up
    result = run(server, path, "--wait")
    assert result.exit_code == 0, result.output
    assert f"1 of 2 records of {path} is in quarantine" in result.stderr


def test_wait_stores_the_documents_although_earlier_records_are_stalled(
    server: tuple[str, Model], tmp_path: Path
) -> None:
    model = server[1]
    [path] = written(tmp_path, good=b'{"a": 1}\n')
    assert run(server, path).exit_code == 0
    model.invisible_answers = 10**9
    result = run(server, path, "--wait", "--timeout", "0.05")
    assert "the events are stored, but" in result.stderr
    assert len(model.documents("gh")) == 2
