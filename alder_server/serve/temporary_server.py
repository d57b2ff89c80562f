"""A temporary server that stops when its parent process exits, even if the parent is killed.

A small helper process runs this module. The helper starts the server and waits for EOF on its own
stdin. EOF arrives no matter how the parent exits. Then the helper stops the server and removes the
data directory, unless the user asked to keep the data. The helper runs in its own Unix session, so
Ctrl-C at the SQL prompt reaches neither the helper nor the server.
"""

import os
import re
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from alder.cli.errors import CommandError

_LOG: Final = "server.log"
_SETTINGS: Final = "dev.toml"
_STOP_S_MAX: Final = 30.0
_READY: Final = re.compile(r"alder ready on (\S+) .*HTTP on (http://[^\s,)]+)", re.DOTALL)
# With -P, the user's own modules in the working directory are not imported.
_PYTHON: Final = (sys.executable, "-P", "-m")
_SERVE: Final = "alder serve --listen 127.0.0.1:0 --pg-port off --query-processes 0"


@dataclass(frozen=True, slots=True)
class TemporaryServer:
    """The data directory, gRPC address and web console URL of a temporary server."""

    directory: Path
    address: str
    page_url: str


@contextmanager
def temporary_server(kept: Path | None, calls_itself: bool = False) -> Iterator[TemporaryServer]:
    """Starts a temporary server, yields it once it is ready, and stops it afterwards.

    The argument ``kept`` is a data directory that remains after the server stops. If the argument
    is None, the server uses a temporary directory that is removed afterwards. With
    ``calls_itself``, alerts may send to the server's own HTTP port.
    """
    directory = kept or Path(tempfile.mkdtemp(prefix="alder-dev-"))
    directory.mkdir(parents=True, exist_ok=True)
    options = _own_webhook_options(directory) if calls_itself else ["--http-port=0"]
    with (
        (directory / _LOG).open("wb") as log,
        subprocess.Popen(
            [*_PYTHON, __name__, directory, "keep" if kept else "remove", *options],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=log,
            start_new_session=True,
        ) as keeper,
    ):
        assert keeper.stdout is not None
        ready = _READY.match(os.fsdecode(keeper.stdout.readline()))
        if ready is None:
            last_line = (directory / _LOG).read_text(errors="replace").strip().rpartition("\n")[2]
            raise CommandError(f"the server did not start: {last_line.removeprefix('alder: ')}")
        yield TemporaryServer(directory, ready[1], ready[2])


def _own_webhook_options(directory: Path) -> list[str]:
    """The settings must name the port, so it is chosen before the server starts."""
    with socket.create_server(("127.0.0.1", 0)) as probe:
        port = probe.getsockname()[1]
    (directory / _SETTINGS).write_text(f'[aggregator]\nwebhook_hosts = "http://127.0.0.1:{port}"\n')
    return [f"--http-port={port}", f"--config={directory / _SETTINGS}"]


def _keep(directory: str, afterwards: str, *options: str) -> None:
    for number in (signal.SIGTERM, signal.SIGHUP):
        # Ignore these signals. If all of the user's processes are terminated, the parent exits too,
        # and EOF on stdin triggers the cleanup.
        signal.signal(number, lambda *_: None)
    command = [*_PYTHON, *_SERVE.split(), f"--data={directory}", *options]
    server = subprocess.Popen(command, stdin=subprocess.DEVNULL, process_group=0)
    # Only the server holds the pipe open, so the parent notices if the server fails to start.
    os.dup2(sys.stderr.fileno(), sys.stdout.fileno())
    sys.stdin.read()
    server.terminate()
    with suppress(subprocess.TimeoutExpired):
        server.wait(_STOP_S_MAX)
    if server.returncode is None:
        os.killpg(server.pid, signal.SIGKILL)
        server.wait()
    if afterwards == "remove":
        shutil.rmtree(directory, ignore_errors=True)


if __name__ == "__main__":
    _keep(*sys.argv[1:])
