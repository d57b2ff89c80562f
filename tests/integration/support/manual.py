"""Runs the ``bash`` blocks of a page of the manual as a reader would: one command after the other.

    with terminal(tmp_path) as shell:
        shell.run("alder serve --data alder-data &")
        created, listed = shell.follow("docs/operate/backup.md", "Take a backup")
        for command in commands("docs/operate/backup.md", "Restore"):
            print(shell.run(command, check=False).stderr)

All commands share one shell, so variables, ``cd`` and ``kill %1; wait`` work as they are written.
``alder serve`` gets a free port, which the other commands of ``alder`` use.
"""

import os
import re
import shlex
import signal
import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

import fork_server
from deployment import QUERY_PROCESSES
from jvm import free_port
from waiting import eventually

from alder.client import Connection, connect
from alder.defaults import SERVER_VARIABLE

ROOT: Final = Path(__file__).resolve().parents[3]
_HEADING_OR_BLOCK: Final = re.compile(
    r"^#+ (?P<heading>[^\n]+)$|^(?P<indent> *)```(?P<language>\w*)\n(?P<code>.*?)^ *```$",
    re.MULTILINE | re.DOTALL,
)
_STARTS_SERVER: Final = re.compile(r"\balder serve\b.*&\s*(#.*)?$", re.DOTALL)


def commands(page: str, heading: str | None = None) -> list[str]:
    """The commands of a page; with ``heading``, those between it and the next heading."""
    found, section = [], None
    for match in _HEADING_OR_BLOCK.finditer((ROOT / page).read_text()):
        section = match["heading"] or section
        if match["language"] == "bash" and heading in (None, section):
            lines = [line.removeprefix(match["indent"]) for line in match["code"].splitlines()]
            found += _split(lines)
    assert found, f"{page} has no commands under {heading!r}"
    return found


def _split(lines: list[str]) -> Iterator[str]:
    """A command goes on until bash can parse it."""
    command = ""
    for line in lines:
        if command or line.strip()[:1] not in ("", "#"):
            command += line + "\n"
            parsed = subprocess.run(["bash", "-n", "-c", command], capture_output=True)
            if not line.endswith("\\") and not parsed.stderr:
                yield command.strip()
                command = ""
    assert not command, f"this command does not end: {command}"


@dataclass(frozen=True)
class Ran:
    """A command and what it has printed so far: a server goes on printing."""

    command: str
    returncode: int
    files: Path

    @property
    def stdout(self) -> str:
        return self.files.with_suffix(".out").read_text()

    @property
    def stderr(self) -> str:
        return self.files.with_suffix(".err").read_text()


class Terminal:
    """A shell whose server listens at ``target``. Outputs can be read while it is open."""

    def __init__(self, shell: subprocess.Popen[str], scratch: Path, target: str) -> None:
        self.target = target
        self._shell = shell
        self._scratch = scratch
        self._count = 0

    def run(self, command: str, check: bool = True) -> Ran:
        """Runs a command to its end; with ``check`` it has to succeed.

        ``alder serve ... &`` runs until it is ready, or gives the code with which it ended.
        """
        ran = self._typed(command)
        if _STARTS_SERVER.search(command):
            eventually(
                lambda: " ready on " in ran.stdout or self._typed("kill -0 $!").returncode,
                f"the ready line of {command}",
            )
            if " ready on " not in ran.stdout:
                ran = Ran(command, self._typed("wait $!").returncode, ran.files)
        assert not (check and ran.returncode), f"{command} failed: {ran.stdout}{ran.stderr}"
        return ran

    def follow(self, page: str, heading: str | None = None) -> list[Ran]:
        """Runs the :func:`commands` of a page, all of which have to succeed."""
        return [self.run(command) for command in commands(page, heading)]

    def stop_server(self) -> None:
        """SIGTERM for the server that was started last; it has to end well."""
        self.run("kill $! && wait $!")

    def connect(self) -> Connection:
        """A new connection to the server."""
        return connect(self.target)

    def _typed(self, command: str) -> Ran:
        self._count += 1
        files = self._scratch / str(self._count)
        name, code = shlex.quote(str(files)), files.with_suffix(".code")
        line = (
            f"eval {shlex.quote(command)} </dev/null >{name}.out 2>{name}.err; echo $? >{name}.code"
        )
        print(line, file=self._shell.stdin, flush=True)

        def ended() -> str:
            assert self._shell.poll() is None, f"{command} ended the shell"
            return code.read_text()

        return Ran(command, int(eventually(ended, f"the end of {command}", OSError)), files)


@contextmanager
def terminal(
    directory: Path, launcher: Sequence[str] = (), alder: Sequence[str] = ()
) -> Iterator[Terminal]:
    """A shell in a directory, in which ``alder`` is that program. Its processes end with it."""
    target = f"127.0.0.1:{free_port()}"
    if not alder:
        # A forked process would not be in the namespaces that a launcher creates.
        alder = [sys.executable, "-m", "alder.cli.main"] if launcher else fork_server.alder()
    with TemporaryDirectory() as scratch:
        script = Path(scratch, "alder")
        script.write_text(
            "#!/bin/sh\n"
            'if [ "$1" = serve ]; then\n'
            f'  shift; set -- serve --query-processes {QUERY_PROCESSES} "$@" --listen {target}\n'
            "fi\n"
            # Tests send SIGSTOP to a controller, which the fork server's client can't pass on.
            f'[ "$1" = controller ] && exec {shlex.quote(sys.executable)} -m alder.cli.main "$@"\n'
            f'exec {shlex.join(alder)} "$@"\n'
        )
        script.chmod(0o755)
        with subprocess.Popen(
            [*launcher, "bash", "-o", "pipefail"],
            stdin=subprocess.PIPE,
            text=True,
            cwd=directory,
            env={**os.environ, SERVER_VARIABLE: target, "PATH": f"{scratch}:{os.environ['PATH']}"},
            start_new_session=True,
        ) as shell:
            try:
                yield Terminal(shell, Path(scratch), target)
            finally:
                with suppress(ProcessLookupError):
                    os.killpg(shell.pid, signal.SIGKILL)
