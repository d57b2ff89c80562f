"""Stores the prompt's history. Statements may hold secrets, so only the owner can read the file."""

import os
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

from prompt_toolkit.history import FileHistory


def history_file() -> Path:
    """The path of the user's history file."""
    folder = os.environ.get("XDG_STATE_HOME") or os.path.expanduser("~/.local/state")
    return Path(folder, "alder", "history")


class PrivateHistory(FileHistory):
    """Prompt history in a file that only its owner can read.

    If the file can't be read or written, the history is kept only in memory.
    """

    def __init__(self, path: Path) -> None:
        super().__init__(path)
        self._path = path

    def load_history_strings(self) -> Iterable[str]:
        """Returns the entries of the history file, the newest first."""
        try:
            return super().load_history_strings()
        except OSError:
            return ()

    def store_string(self, string: str) -> None:
        """Saves an input to the history file, unless the input begins with a space."""
        if string.startswith(" "):
            return
        with suppress(OSError, UnicodeEncodeError):
            self._path.parent.mkdir(0o700, parents=True, exist_ok=True)
            self._path.touch(0o600)
            if self._path.is_file():  # It may be a link to /dev/null.
                self._path.chmod(0o600)
                super().store_string(string)
