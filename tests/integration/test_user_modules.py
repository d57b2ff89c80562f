"""Servers work in a folder with the user's own Python files, and never run those files.

The processes start from scratch, because a forked one would already have imported everything.
"""

import os
import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest
from jvm import free_port
from waiting import eventually

import alder

TIERS = ("aggregator", "controller", "leaf", "tailer")
LIBRARIES = ("signal", "random", "click", "numpy")
LAUNCHERS = {
    "script": [str(Path(sys.executable).with_name("alder"))],
    "module": [sys.executable, "-m", "alder"],
}
ROWS = 70_000
"""Enough for a seal, which runs in a worker process."""
launchers = pytest.mark.parametrize("launcher", LAUNCHERS.values(), ids=LAUNCHERS)


@pytest.fixture
def folder(tmp_path: Path) -> Iterator[Path]:
    yield tmp_path
    assert [path.name for path in tmp_path.glob("ran-*")] == []


def write_modules(folder: Path, names: Sequence[str], pattern: str = "{}.py") -> None:
    for name in names:
        path = folder / pattern.format(name)
        path.parent.mkdir(exist_ok=True)
        path.write_text(f"open({str(folder / f'ran-{name}')!r}, 'w').close()\n")


@contextmanager
def running(folder: Path, *command: str, **environment: str) -> Iterator[None]:
    with subprocess.Popen(
        command, cwd=folder, env=os.environ | environment, stdout=subprocess.PIPE, text=True
    ) as process:
        try:
            assert " ready on " in process.stdout.readline()
            yield
        finally:
            process.terminate()


def serve(launcher: Sequence[str], target: str) -> list[str]:
    return [*launcher, "serve", f"--listen={target}", "--pg-port=off", "--query-processes=1"]


def load_seal_and_query(folder: Path, target: str) -> None:
    with alder.connect(target) as connection:
        connection.create_collection("events", shards=1)
        token = connection.append("events", [{"n": n} for n in range(ROWS)])

        def has_ended() -> bool:
            shards = connection.status().shards("events")
            return any(shard.segments for shard in shards) or any(folder.glob("ran-*"))

        eventually(has_ended, "a seal")
        rows = connection.execute("SELECT sum(n) FROM events", min_positions=token).fetchall()
    assert rows == [(sum(range(ROWS)),)]


@launchers
@pytest.mark.parametrize("pattern", ["{}.py", "{}/__init__.py"])
def test_serve_ignores_modules_and_packages(folder, launcher, pattern):
    write_modules(folder, TIERS + LIBRARIES, pattern)
    target = f"127.0.0.1:{free_port()}"
    with running(folder, *serve(launcher, target)):
        load_seal_and_query(folder, target)


def test_workers_ignore_files_that_appear_after_the_start(folder):
    target = f"127.0.0.1:{free_port()}"
    with running(folder, *serve(LAUNCHERS["module"], target)):
        write_modules(folder, TIERS)
        load_seal_and_query(folder, target)


@launchers
def test_the_tiers_take_precedence_over_pythonpath(folder, launcher):
    write_modules(folder, TIERS)
    target = f"127.0.0.1:{free_port()}"
    path = os.pathsep.join(filter(None, [str(folder), os.environ.get("PYTHONPATH")]))
    with running(folder, *serve(launcher, target), PYTHONPATH=path):
        load_seal_and_query(folder, target)


@launchers
def test_dev_ignores_modules(folder, launcher):
    write_modules(folder, TIERS + LIBRARIES)
    ran = subprocess.run(
        [*launcher, "dev"], cwd=folder, input="SELECT 6 * 7 AS n;", capture_output=True, text=True
    )
    assert (ran.returncode, ran.stdout) == (0, "n\n42\n"), ran.stderr


@launchers
def test_every_role_of_a_cluster_ignores_modules(folder, launcher):
    write_modules(folder, TIERS + LIBRARIES)
    roles = ("controller", "leaf", "tailer", "aggregator")
    addresses = {role: f"127.0.0.1:{free_port()}" for role in roles}
    with ExitStack() as stack:
        for role, address in addresses.items():
            config = f'node_id = "{role}"\nlisten = "{address}"\ndata = "{role}-data"\n'
            if role != "controller":
                config += f'controller = "{addresses["controller"]}"\n'
            (folder / f"{role}.toml").write_text(config)
            stack.enter_context(running(folder, *launcher, role, "--config", f"{role}.toml"))
        load_seal_and_query(folder, addresses["aggregator"])
