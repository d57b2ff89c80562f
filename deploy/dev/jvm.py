"""Downloads Java servers with Maven and runs them on loopback.

The jars are downloaded once per version with this machine's Maven configuration, and are kept in
the user's cache directory.
"""

import fcntl
import os
import random
import shutil
import socket
import subprocess
import tempfile
import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Final

FETCH_S_MAX: Final = 1_800.0
READY_S_MAX: Final = 300.0
_PORTS: Final = range(20_000, 32_000)
"""Ports below the ephemeral range, which the system uses for clients and for port 0."""
_CLAIMS: Final[list[ExitStack]] = []
"""UDP sockets bound to the most recently allocated ports, so that other callers skip them."""
_CLAIMS_MAX: Final = 100
_PLUGIN: Final = "org.apache.maven.plugins:maven-dependency-plugin:3.8.1:copy-dependencies"


class ServerError(Exception):
    """A server could not be installed or started. The message gives the reason."""


class ToolsMissing(ServerError):
    """A tool that is needed to download or run a server is not installed."""


def prepared(
    name: str, artifacts: Sequence[str], further: Callable[[Path], None] = lambda home: None
) -> Path:
    """Returns the cache directory ``name``, downloading jars into its ``lib`` on first use.

    ``artifacts`` are ``group:artifact:version``, and their dependencies are included. ``further``
    can add files to the new directory. Raises ToolsMissing without Java or Maven, and ServerError
    for other failures.
    """
    missing = [tool for tool in ("java", "mvn") if shutil.which(tool) is None]
    if missing:
        raise ToolsMissing(f"{' and '.join(missing)} not found on the PATH")

    def make(home: Path) -> None:
        _fetch(home, artifacts)
        further(home)

    return cached(name, make)


def cached(name: str, make: Callable[[Path], None]) -> Path:
    """Returns the cache directory ``name``. ``make`` builds it once, at a temporary path."""
    home = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "alder" / name
    home.parent.mkdir(parents=True, exist_ok=True)
    with home.with_suffix(".lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not (home / "complete").exists():
            with tempfile.TemporaryDirectory(dir=home.parent) as scratch:
                made = Path(scratch) / "made"
                make(made)
                (made / "complete").touch()
                shutil.rmtree(home, ignore_errors=True)
                made.rename(home)
    return home


def command(home: Path, options: Sequence[str], main: str, *arguments: str) -> list[str]:
    """The command line that runs a main class, tuned for fast startup and little memory."""
    quick = ["-Xmx256m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xshare:auto"]
    return ["java", *quick, *options, "-cp", f"{home}/lib/*", main, *arguments]


def run(line: Sequence[str], directory: Path, what: str) -> None:
    """Runs a command to completion. On failure, raises ServerError prefixed with ``what``."""
    try:
        done = subprocess.run(
            line, cwd=directory, capture_output=True, text=True, timeout=FETCH_S_MAX, check=False
        )
    except (OSError, subprocess.TimeoutExpired) as error:
        raise ServerError(f"{what}: {error}") from error
    if done.returncode:
        raise ServerError(f"{what}: {(done.stdout + done.stderr)[-2000:]}")


def start(line: Sequence[str], port: int, output: Path) -> subprocess.Popen[bytes]:
    """Starts a server and waits until it accepts connections. Raises ServerError."""
    with output.open("ab") as written:
        process = subprocess.Popen(
            line,
            stdin=subprocess.DEVNULL,
            stdout=written,
            stderr=written,
            start_new_session=True,
        )
    deadline = time.monotonic() + READY_S_MAX
    while not _takes_connections(port):
        code = process.poll()
        if code is not None or time.monotonic() > deadline:
            process.kill()
            process.wait()
            said = output.read_text(errors="replace")[-2000:]
            raise ServerError(f"the server did not start (exit code {code}): {said}")
        time.sleep(0.05)
    return process


def free_port() -> int:
    """Reserves a free port, which other callers won't get while its server starts or restarts."""
    for port in random.SystemRandom().sample(_PORTS, 100):
        with suppress(OSError), ExitStack() as unless_free, socket.socket() as probe:
            claim = unless_free.enter_context(socket.socket(type=socket.SOCK_DGRAM))
            claim.bind(("127.0.0.1", port))
            probe.bind(("127.0.0.1", port))
            _CLAIMS.append(unless_free.pop_all())
            if len(_CLAIMS) > _CLAIMS_MAX:
                _CLAIMS.pop(0).close()
            return port
    raise ServerError(f"no port from {_PORTS.start} to {_PORTS.stop} is free")


def _fetch(home: Path, artifacts: Sequence[str]) -> None:
    home.mkdir()
    dependencies = ""
    for artifact in artifacts:
        group, name, version = artifact.split(":")
        dependencies += (
            f"<dependency><groupId>{group}</groupId><artifactId>{name}</artifactId>"
            f"<version>{version}</version></dependency>"
        )
    (home / "pom.xml").write_text(
        '<project xmlns="http://maven.apache.org/POM/4.0.0"><modelVersion>4.0.0</modelVersion>'
        "<groupId>alder.dev</groupId><artifactId>server</artifactId><version>1</version>"
        f"<dependencies>{dependencies}</dependencies></project>"
    )
    line = ["mvn", "-q", "-B", _PLUGIN, "-DincludeScope=runtime", "-DoutputDirectory=lib"]
    run(line, home, "Maven could not fetch the server; is it configured for a registry?")


def _takes_connections(port: int) -> bool:
    with socket.socket() as probe:
        probe.settimeout(0.2)
        return probe.connect_ex(("127.0.0.1", port)) == 0
