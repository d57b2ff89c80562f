"""Finds and runs the server programs of the peers of `live-mix`."""

import os
import socket
import subprocess
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

import psutil

from bench.peers.base import MissingError

LOOPBACK: Final = "127.0.0.1"
_READY_S_MAX: Final = 300
_POLL_S: Final = 0.2


def find_home(variable: str, pattern: str) -> Path:
    """Returns the directory that an environment variable names.

    Raises MissingError unless it has a file that matches ``pattern``.
    """
    if not (value := os.environ.get(variable)):
        raise MissingError(f"{variable} is not set; set it to a directory that has {pattern}")
    home = Path(value).absolute()
    if not any(home.glob(pattern)):
        raise MissingError(f"{variable} is {value}, which has no {pattern}")
    return home


def accepts_connections(port: int) -> bool:
    """True if a server listens on this loopback port."""
    with socket.socket() as probe:
        return probe.connect_ex((LOOPBACK, port)) == 0


@contextmanager
def run_server(
    name: str, command: Sequence[str], folder: Path, is_ready: Callable[[], bool]
) -> Iterator[int]:
    """Starts a server in ``folder``, and yields its process id once it is ready.

    Raises RuntimeError with the end of the server's output if it does not start.
    """
    log = folder / f"{name}.log"
    with log.open("wb") as output:
        process = subprocess.Popen(
            command, cwd=folder, stdin=subprocess.DEVNULL, stdout=output, stderr=output
        )
    try:
        deadline_s = time.monotonic() + _READY_S_MAX
        while not is_ready():
            if process.poll() is not None or time.monotonic() > deadline_s:
                raise RuntimeError(
                    f"{name} did not start: {log.read_text(errors='replace')[-2000:]}"
                )
            time.sleep(_POLL_S)
        yield process.pid
    finally:
        _kill_tree(process)


def _kill_tree(process: subprocess.Popen[bytes]) -> None:
    """Kills a server and its descendants. Nobody reads their data afterwards."""
    if process.poll() is not None:
        return
    descendants = psutil.Process(process.pid).children(recursive=True)
    for descendant in descendants:
        with suppress(psutil.NoSuchProcess):
            descendant.kill()
    process.kill()
    process.wait()
    # The caller deletes the folder next, so nothing may still write to it.
    psutil.wait_procs(descendants, timeout=5)
