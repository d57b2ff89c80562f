"""A real terminal for tests: tmux, with a socket of its own."""

import os
import re
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from waiting import eventually

ALDER = (sys.executable, "-m", "alder")
_CONFIG = "set -g status off\nset -g remain-on-exit on\n"


class Terminal:
    def __init__(self, socket: Path) -> None:
        self._socket = socket

    def tmux(self, *arguments: object, **options) -> str:
        command = ["tmux", "-u", "-S", self._socket, *map(str, arguments)]
        return subprocess.check_output(command, encoding="utf-8", **options)

    def fact(self, name: str) -> str:
        return self.tmux("display-message", "-p", f"#{{{name}}}").strip()

    def type(self, text: str) -> None:
        self.tmux("send-keys", "-H", *text.encode().hex(" ").split())

    def shows(self, pattern: str, *flags: str) -> re.Match[str]:
        """Waits for a pattern on the screen, in which a dot matches line ends too."""

        def look() -> re.Match[str]:
            screen = self.tmux("capture-pane", "-p", *flags).rstrip()
            found = re.search(pattern, screen, re.DOTALL)
            assert found, screen
            return found

        return eventually(look, pattern, AssertionError)

    def clear(self) -> None:
        self.shows(r"alder>\Z")
        self.type("\x0c")
        self.shows(r"\Aalder>\Z")

    def enter(self, text: str) -> str:
        """What the prompt answers."""
        self.clear()
        self.type(text + "\r")
        return self.shows(r"\Aalder>[^\n]*\n(?:  \.\.\.>[^\n]*\n)*(.*)alder>\Z")[1].rstrip()

    def exit_code(self) -> int:
        def status() -> str:
            # tmux may miss the signal that the program has ended. Another child makes it look.
            self.tmux("run-shell", "true")
            return self.fact("pane_dead_status")

        return int(eventually(status, "the end of the program"))


@contextmanager
def terminal(folder: Path, *command: object, **variables: str) -> Iterator[Terminal]:
    """Runs a command on a screen of 100 by 30, with the folder as its home."""
    if not shutil.which("tmux"):
        pytest.skip("TERMINAL TESTS SKIPPED: there is no tmux")
    personal = ("PAGER", "LESS", "NO_COLOR", "COLUMNS", "LINES", "XDG_", "TMUX", "VISUAL")
    environment = {name: text for name, text in os.environ.items() if not name.startswith(personal)}
    # Otherwise each server would compile the loops again.
    environment["XDG_CACHE_HOME"] = os.environ.get("XDG_CACHE_HOME") or str(Path.home() / ".cache")
    environment |= {"HOME": str(folder), "LC_ALL": "C.UTF-8", **variables}
    with tempfile.TemporaryDirectory() as own:
        Path(own, "config").write_text(_CONFIG)
        screen = Terminal(Path(own, "socket"))
        start = ("-f", Path(own, "config"), "new-session", "-d", "-x", 100, "-y", 30)
        screen.tmux(*start, *command, cwd=folder, env=environment)
        try:
            yield screen
        finally:
            screen.tmux("kill-server")
