"""Shards need records that the log no longer has. Each refusal names commands, and they work."""

import re
import shutil
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest
from manual import Terminal, terminal
from waiting import eventually

from alder.client import Error, Token
from alder.errors import Reason
from alder_log.storage import LogStorage

SERVE = "alder serve --data data --leaves 2 &"
BATCH = 10
KEPT, GAP, NEWEST = (list(range(n * BATCH, (n + 1) * BATCH)) for n in range(3))


def numbers(shell: Terminal, token: Token) -> list[int]:
    with shell.connect() as connection:
        sql = "SELECT list(n ORDER BY n) FROM t"
        return eventually(
            lambda: connection.execute(sql, min_positions=token).fetchone(), "a result", Error
        )[0]


@pytest.fixture(scope="module")
def stopped(tmp_path_factory) -> tuple[Path, Token]:
    """A server's files. Backup 1 ends before the gap, backup 2 and the shards after it."""
    path = tmp_path_factory.mktemp("gap")
    with terminal(path) as shell:
        shell.run(SERVE)
        shell.run("alder collection create t --key n --shards 2 --partitions 1")
        for batch in (KEPT, GAP, NEWEST):
            with shell.connect() as connection:
                token = connection.append("t", [{"n": n} for n in batch])
            assert numbers(shell, token)[-1] == batch[-1]
            if batch is not NEWEST:
                shell.run("alder backup create backups")
        shell.stop_server()
    with closing(LogStorage(path / "data" / "log")) as log:
        recovered = log.recover()
        log.truncate(recovered.topics[0].spec, 0, NEWEST[0], recovered.next_timestamp_us)
    return path, token


@pytest.fixture
def shell(stopped, tmp_path: Path) -> Iterator[Terminal]:
    shutil.copytree(stopped[0], tmp_path, dirs_exist_ok=True)
    with terminal(tmp_path) as shell:
        yield shell


@pytest.fixture
def token(stopped) -> Token:
    return stopped[1]


def restore_before_gap(shell: Terminal, *leaves: str) -> None:
    for leaf in leaves:
        shell.run(f"rm -r data/{leaf}")
        shell.run(f"alder backup restore backups --data data --only {leaf} --id 1")


def refusal(shell: Terminal, token: Token, shards: int) -> str:
    """Waits until this many shards know of the gap, and returns the error of a query."""
    with shell.connect() as connection:
        eventually(
            lambda: (
                [one.state for one in connection.status().problems] == ["cannot_refill"] * shards
            ),
            "the problems in the status",
        )
        with pytest.raises(Error) as refused:
            connection.execute("FROM t", min_positions=token, timeout_s=3_600).fetchall()
    assert refused.value.reason is Reason.UNAVAILABLE
    return refused.value.message


def named(message: str, beginning: str) -> list[str]:
    """The commands in a message that begin with these words."""
    found = [one for one in re.findall(r"`([^`]+)`", message) if one.startswith(beginning)]
    assert found, message
    return list(dict.fromkeys(found))


def follow(shell: Terminal, message: str, beginning: str) -> str:
    runs = [shell.run(f"echo y | {command}") for command in named(message, beginning)]
    return "".join(one.stdout + one.stderr for one in runs)


def test_restored_shards_keep_their_rows_with_the_named_seek(shell, token) -> None:
    restore_before_gap(shell, "leaf-0", "leaf-1")
    shell.run(SERVE)
    message = refusal(shell, token, shards=2)
    assert "damaged" not in message
    verified, status = shell.run("alder verify t", check=False), shell.run("alder status")
    assert verified.returncode == 1
    for other in (verified.stderr, status.stdout):
        assert named(other, "alder source") == named(message, "alder source")
    assert "skips 10 offsets, 10 to 19" in follow(shell, message, "alder source")
    assert numbers(shell, token) == KEPT + NEWEST
    assert shell.run("alder verify t", check=False).returncode == 4


def test_the_named_seek_works_while_another_shard_is_past_the_gap(shell, token) -> None:
    restore_before_gap(shell, "leaf-0")
    shell.run(SERVE)
    follow(shell, refusal(shell, token, shards=1), "alder source")
    found = numbers(shell, token)
    assert {*KEPT, *NEWEST} < {*found} < {*KEPT, *GAP, *NEWEST}


def test_accept_loss_says_what_it_deletes_and_names_the_seek(shell, token) -> None:
    restore_before_gap(shell, "leaf-0", "leaf-1")
    shell.run(SERVE)
    refusal(shell, token, shards=2)
    declined = shell.run("echo n | alder log accept-loss t", check=False)
    assert declined.returncode
    assert "lacks 20 records" in declined.stderr
    assert named(declined.stderr, "alder source t seek")
    # An operator who began with the seek has left the source paused.
    shell.run("alder source t pause")
    paused = shell.run("alder log accept-loss t --yes", check=False)
    follow(shell, paused.stderr.splitlines()[-1], "alder source")
    said = shell.run("alder log accept-loss t --yes").stdout
    assert "without 20 lost records; it had 10 rows, and now has 10" in said
    with shell.connect() as connection:
        assert connection.execute("SELECT list(n ORDER BY n) FROM t").fetchone() == (NEWEST,)


def test_an_empty_shard_beside_a_full_one_needs_accept_loss(shell, token) -> None:
    shell.run("rm -r data/leaf-0")
    shell.run(SERVE)
    message = refusal(shell, token, shards=1)
    shell.run("alder source t pause")
    sought = shell.run("alder source t seek log earliest --yes", check=False)
    shell.run("alder source t resume")
    rebuilt = shell.run("alder rebuild t", check=False)
    for other in (sought, rebuilt):
        assert other.returncode == 1
        assert named(other.stderr, "alder log") == named(message, "alder log")
    follow(shell, message, "alder log")
    assert numbers(shell, token) == NEWEST


def test_an_empty_shard_gets_all_rows_with_the_named_restore(shell, token) -> None:
    shell.run("rm -r data/leaf-0")
    shell.run(SERVE)
    (restore,) = named(refusal(shell, token, shards=1), "alder backup")
    restore = restore.replace("STORE", "backups").replace("DIR", "data")
    shell.stop_server()
    assert "move the existing data away" in shell.run(restore, check=False).stderr
    shell.run(f"mv data/leaf-0 lost && {restore}")
    shell.run(SERVE)
    assert numbers(shell, token) == KEPT + GAP + NEWEST


def test_a_restore_to_a_position_that_no_shard_can_reach_names_one_that_works(shell) -> None:
    shell.run(SERVE)
    with shell.connect() as connection:
        token = connection.append("t", [{"n": 30}, {"n": 31}])
    everything = numbers(shell, token)
    shell.run("alder backup create later")
    shell.stop_server()
    restore = "alder backup restore later --data restored"
    (position,) = named(shell.run(f"{restore} --to log/0:31", check=False).stderr, "--to")
    shell.run(f"{restore} {position}")
    shell.run(SERVE.replace("data data", "data restored"))
    assert numbers(shell, token) == everything
