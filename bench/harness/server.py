"""Runs `alder serve` for a benchmark, on a free loopback port."""

import os
import socket
import subprocess
import sys
import threading
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Final

READY_S_MAX: Final = 300
STOP_S_MAX: Final = 300


def free_port() -> int:
    """Returns a loopback port that is currently unused."""
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        return probe.getsockname()[1]


class Server:
    """A server on the directory ``data``, which keeps its address across restarts.

    ``checkout`` is another checkout to run, with its own .venv. None runs this checkout.
    """

    def __init__(
        self,
        data: Path,
        arguments: Sequence[str] = (),
        checkout: Path | None = None,
    ) -> None:
        self.target = f"127.0.0.1:{free_port()}"
        self._log = data.parent / "server.log"
        self._checkout = checkout
        python = sys.executable if checkout is None else str(checkout / ".venv/bin/python")
        self._command = [python, "-m", "alder.cli.main", "serve"]
        self._command += ["--data", str(data), "--listen", self.target, *arguments]
        self._process: subprocess.Popen[str] | None = None

    def start(self) -> int:
        """Starts the server, waits until it is ready, and returns its root process id."""
        # Two checkouts may share an environment, in which only one of them is installed.
        own_code = {"PYTHONPATH": str(self._checkout)} if self._checkout else {}
        with self._log.open("a") as log:
            self._process = subprocess.Popen(
                self._command,
                cwd=self._checkout,
                env=os.environ | {"ALDER_PG_PORT": "off"} | own_code,
                stdout=subprocess.PIPE,
                stderr=log,
                text=True,
            )
        assert self._process.stdout is not None
        watchdog = threading.Timer(READY_S_MAX, self._process.kill)
        watchdog.start()
        if " ready on " not in self._process.stdout.readline():
            raise RuntimeError("the server did not start:\n" + self._log.read_text()[-2000:])
        watchdog.cancel()
        return self._process.pid

    def stop(self) -> None:
        """Stops the server gracefully. Its supervisor exits after all other processes."""
        if self._process is not None:
            self._process.terminate()
            try:
                self._process.wait(STOP_S_MAX)
            finally:
                self._process.kill()
        self._process = None


@contextmanager
def server(data: Path, arguments: Sequence[str] = ()) -> Iterator[str]:
    """Starts a server on the directory ``data`` and yields its address. Stops it on exit."""
    running = Server(data, arguments)
    try:
        running.start()
        yield running.target
    finally:
        running.stop()
