"""Closes an idle store's database to free its file descriptors, and reopens it on the next use."""

import fcntl
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import BinaryIO, Final

_IDLE_FACTOR_MAX: Final = 128


class Suspension:
    """Counts the uses of a database, and closes it only between them. Thread-safe.

    While the database is closed, this object locks ``lock_file`` in the way that RocksDB does, so
    other processes still see the store as being in use.
    """

    def __init__(self, lock_file: Path) -> None:
        self.is_suspended = False
        self._lock_file = lock_file
        self._held: BinaryIO | None = None
        # Reentrant, because closing uses the database, and a collected scan ends at any time.
        self.lock = threading.RLock()
        self._users = 0
        self._used_s = time.monotonic()
        self._idle_factor = 1

    def begin_use(self, reopen: Callable[[], None]) -> None:
        """Keeps the database open until :meth:`end_use`. Raises the errors of ``reopen``."""
        with self.lock:
            if self.is_suspended:
                self.unlock()
                reopen()
                self.is_suspended = False
                self._idle_factor = min(2 * self._idle_factor, _IDLE_FACTOR_MAX)
            self._users += 1

    def end_use(self) -> None:
        """Ends one use of the database."""
        with self.lock:
            self._users -= 1
            self._used_s = time.monotonic()

    def is_idle(self, idle_s: float) -> bool:
        """True if the database is open, and was not used for ``idle_s``. Never blocks.

        The time doubles with each reopening, so a store that is used regularly stays open.
        """
        is_unused = not self.is_suspended and not self._users
        return is_unused and time.monotonic() - self._used_s >= idle_s * self._idle_factor

    def suspend(self, idle_s: float, flush: Callable[[], None], close: Callable[[], None]) -> bool:
        """Closes the database if it is idle; else False. If ``flush`` fails, it stays open."""
        with self.lock:
            if not self.is_idle(idle_s):
                return self.is_suspended
            flush()
            self.is_suspended = True
            close()
            self._hold_lock_file()  # Reopening reports a lasting problem.
            return True

    def start_suspended(self) -> bool:
        """Begins with a closed database. Returns False if another process may be using it."""
        self.is_suspended = self._hold_lock_file()
        return self.is_suspended

    def _hold_lock_file(self) -> bool:
        with suppress(OSError):
            self._held = self._lock_file.open("r+b")
            fcntl.lockf(self._held, fcntl.LOCK_EX | fcntl.LOCK_NB)
            return True
        self.unlock()
        return False

    def unlock(self) -> None:
        """Releases the lock file, if this object holds it."""
        held, self._held = self._held, None
        if held is not None:
            held.close()
