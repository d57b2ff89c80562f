"""Causes each failure that docs/operate/recovery.md describes, and runs its commands."""

import json
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path
from urllib.request import urlopen

import pytest
from jvm import free_port
from manual import Terminal, commands, terminal
from waiting import eventually

from alder.client import Error
from alder.errors import Reason

SERVE = "alder serve --data alder-data &"
OWN_MOUNTS = ("unshare", "--mount", "--map-root-user")
PAGE = "docs/operate/recovery.md"


def append(shell: Terminal, *numbers: int) -> None:
    with shell.connect() as connection:
        token = connection.append("events", [{"n": n} for n in numbers])
        eventually(
            lambda: connection.execute("FROM events", min_positions=token).fetchall(), "rows", Error
        )


def numbers(shell: Terminal) -> list[int]:
    """The numbers in the first successful query result."""
    with shell.connect() as connection:
        ask = "SELECT list(n ORDER BY n) FROM events"
        return eventually(lambda: connection.execute(ask).fetchone(), "an answer", Error)[0]


def states(shell: Terminal) -> list[tuple[str, str]]:
    with shell.connect() as connection:
        return [(one.part, one.state) for one in connection.status().problems]


def change(file: Path, near: bytes = b"") -> None:
    content = bytearray(file.read_bytes())
    content[content.rindex(near) if near else len(content) // 2] ^= 1
    file.write_bytes(content)


@pytest.fixture(scope="module")
def killed(tmp_path_factory) -> Path:
    """A server's files after kill -9. The server has the numbers 1 to 5, its backup 1 to 3."""
    path = tmp_path_factory.mktemp("killed")
    with terminal(path) as shell:
        shell.run(SERVE)
        with shell.connect() as connection:
            connection.create_collection("events", shards=1, log_partitions=1)
        append(shell, 1, 2, 3)
        shell.run("alder backup create backups")
        append(shell, 4, 5)
        shell.run("kill -9 $!; wait")
    return path


@pytest.fixture
def shell(killed: Path, tmp_path: Path) -> Iterator[Terminal]:
    shutil.copytree(killed, tmp_path, dirs_exist_ok=True)
    with terminal(tmp_path) as shell:
        yield shell


def test_lost_leaf(shell: Terminal) -> None:
    shell.run("rm -r alder-data/leaf-0")
    for heading in ("Fill it from the sources", "Start it from a backup"):
        shell.follow(PAGE, heading)
        assert numbers(shell) == [1, 2, 3, 4, 5]


def test_lost_leaf_whose_file_is_gone(shell: Terminal, tmp_path: Path) -> None:
    (tmp_path / "old.jsonl").write_text('{"n": 6}\n')
    shell.run(SERVE)
    with shell.connect() as connection:
        connection.change_sources("events", add_urls=[f"file://{tmp_path}/*.jsonl"])
    eventually(lambda: 6 in numbers(shell), "the row of the file")
    shell.run("alder backup create backups && rm old.jsonl")
    for command in commands(PAGE, "Start it from a backup")[:-1]:
        shell.run(command.replace("--only", "--as-of-backup --only"))
    shell.run("alder source events set removed=keep")
    assert numbers(shell) == [1, 2, 3, 4, 5, 6]


def test_lost_log(shell: Terminal) -> None:
    shell.run("rm -r alder-data/log")
    *_, status = shell.follow(PAGE, "Restore the newest copy of the log")
    assert "ends at offset 3, and was read up to 5" in status.stdout
    assert states(shell) == [("log", "went_back")]
    with pytest.raises(Error, match="alder log new-generation events") as refused:
        append(shell, 6)
    assert refused.value.reason is Reason.IDENTITY_CHANGED
    assert "was rolled back" in shell.run("alder verify events", check=False).stderr
    assert numbers(shell) == [1, 2, 3, 4, 5]

    shell.follow(PAGE, "Keep the rows of the shards")
    append(shell, 6)
    assert (numbers(shell), states(shell)) == ([1, 2, 3, 4, 5, 6], [])
    assert shell.run("alder verify events", check=False).returncode == 4
    assert "lost offsets 3 to 4" in shell.run("alder rebuild events", check=False).stderr

    shell.follow(PAGE, "Keep only what the log has")
    append(shell, 7)
    assert numbers(shell) == [1, 2, 3, 6, 7]
    (topic,) = json.loads(shell.run("alder log status --format json").stdout)
    assert (topic["state"], topic["partitions"][0]["lost"]) == ("well", [[3, 5]])


def test_damaged_shard(shell: Terminal, tmp_path: Path) -> None:
    for file in tmp_path.glob("alder-data/leaf-0/*/*/MANIFEST-*"):
        change(file)
    server, _ = shell.follow(PAGE, "Damaged shard")
    assert "built again" in server.stderr
    assert numbers(shell) == [1, 2, 3, 4, 5]


def test_damaged_log(shell: Terminal, tmp_path: Path) -> None:
    change(max(tmp_path.glob("alder-data/log/*.log")))
    said = shell.run(SERVE, check=False).stderr
    assert commands(PAGE, "Damaged log")[0] in said
    assert "Traceback" not in said
    *_, status = shell.follow(PAGE, "Damaged log")
    assert "3 to 4" in status.stdout
    assert "another process" in shell.run(commands(PAGE, "Damaged log")[0], check=False).stderr
    append(shell, 6)
    assert numbers(shell) == [1, 2, 3, 4, 5, 6]


def test_damaged_catalog(shell: Terminal, tmp_path: Path) -> None:
    change(tmp_path / "alder-data" / "catalog.sqlite", near=b"events")
    assert "alder-data/catalog.sqlite is damaged" in shell.run(SERVE, check=False).stderr
    shell.follow(PAGE, "Damaged catalog")
    assert numbers(shell) == [1, 2, 3, 4, 5]
    shell.stop_server()
    shell.follow(PAGE, "Lost catalog without a backup")
    append(shell, 6)
    assert numbers(shell) == [1, 2, 3, 4, 5, 6]


def test_full_disk(killed: Path, tmp_path: Path) -> None:
    mount = "mount -t tmpfs -o size=1200m tmpfs alder-data"
    (tmp_path / "alder-data").mkdir()
    if subprocess.run(f"{' '.join(OWN_MOUNTS)} {mount}", shell=True, cwd=tmp_path).returncode:
        pytest.skip("this system allows no mounts of one's own")
    with terminal(tmp_path, OWN_MOUNTS) as shell:
        shell.run(f"{mount} && cp -r {killed}/alder-data .")
        server = shell.run(SERVE.replace("&", f"--metrics-port {(port := free_port())} &"))
        shell.follow(PAGE, "Before it happens")
        shell.run("cat /dev/zero > alder-data/other", check=False)
        eventually(lambda: ("log", "unavailable") in states(shell), "the log's refusal")
        with urlopen(f"http://127.0.0.1:{port}/metrics") as metrics:
            assert b'{collection="events",part="log",state="unavailable"} 1' in metrics.read()
        with shell.connect() as connection, pytest.raises(Error):
            connection.append("events", [{"n": 0}], timeout_s=1)
        assert numbers(shell) == [1, 2, 3, 4, 5]
        status, *_ = shell.follow(PAGE, "Free some space")
        assert "alder-data/log; free some space" in status.stdout
        append(shell, 6)
        assert (numbers(shell), states(shell)) == ([1, 2, 3, 4, 5, 6], [])
        assert "Traceback" not in server.stderr


def test_wrong_clock(shell: Terminal, tmp_path: Path) -> None:
    (tmp_path / "ahead").mkdir()
    (tmp_path / "ahead" / "sitecustomize.py").write_text(
        "import os, time\nreal = time.time_ns\n"
        "time.time_ns = lambda: real() + os.path.exists('ahead') * 10**17\n"
    )
    shell.run(f'PYTHONPATH="$PWD/ahead:$PYTHONPATH" {SERVE}')
    append(shell, 6)
    shell.run("rm -r ahead")
    append(shell, 7)
    status, restored, *_ = shell.follow(PAGE, "Wrong clock")
    assert "ahead of this machine's clock" in status.stdout
    assert "log/0:3" in restored.stdout
    assert (numbers(shell), states(shell)) == ([1, 2, 3, 4, 5, 6, 7], [])
