"""The private directory for the Unix sockets between the processes of a server."""

import fcntl
import os
import shutil
import socket
import tempfile
from pathlib import Path
from typing import Final

_PATH_BYTES_MAX: Final = 70
"""The path of a socket may have about 100 bytes, so a longer ``TMPDIR`` is not used."""
_MARKER: Final = "supervisor"


class SocketDirectory:
    """A temporary directory that notices when a cleaner of old files has removed its sockets."""

    def __init__(self) -> None:
        is_short = len(os.fsencode(tempfile.gettempdir())) <= _PATH_BYTES_MAX
        parent = None if is_short else "/tmp"
        self.path = Path(tempfile.mkdtemp(prefix="alder-", dir=parent))
        self._descriptor: int | None = None
        self._mark()

    def is_intact(self) -> bool:
        """False once the sockets are gone. The marker is the oldest of them."""
        return (self.path / _MARKER).is_socket()

    def renew(self) -> None:
        """Creates the directory again. Raises OSError, also if another user has taken its name."""
        self.close()
        self.path.mkdir(0o700, parents=True)
        self._mark()

    def close(self) -> None:
        """Removes the directory."""
        if self._descriptor is not None:
            os.close(self._descriptor)
        self._descriptor = None
        shutil.rmtree(self.path, ignore_errors=True)

    def _mark(self) -> None:
        self._descriptor = os.open(self.path, os.O_RDONLY)
        fcntl.flock(self._descriptor, fcntl.LOCK_SH)  # systemd does not clean a locked directory.
        with socket.socket(socket.AF_UNIX) as marker:
            marker.bind(str(self.path / _MARKER))
