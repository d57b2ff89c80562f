"""Removes leftover files after a RocksDB store has failed to open.

When RocksDB opens a store, it writes the data from its write-ahead log to new files. If opening
then fails, RocksDB does not remove those files, so retrying every few seconds would fill the disk.
This module also prevents RocksDB from creating an empty store over an existing store whose CURRENT
file is missing.
"""

import fcntl
import os
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import BinaryIO, Final

from alder_common.store.failures import FIRST_FILE, damaged, is_locked

_DATA: Final = (".sst", ".blob", ".log")
LOCK_FILE: Final = "LOCK"
_MESSAGES: Final = "LOG"
_OLD_MESSAGES: Final = "LOG.old."


@contextmanager
def unchanged_on_failure(path: Path) -> Iterator[None]:
    """Wraps an attempt to open a store. If the attempt fails, removes the files that it created.

    Raises OSError if the directory can't be read, AlderError(CORRUPT) if the store has lost its
    CURRENT file.
    """
    files = frozenset(os.listdir(path))
    named = _named(path, files)
    if named is None and any(name.endswith(_DATA) for name in files):
        raise damaged(path, f"its file {FIRST_FILE} is lost")
    try:
        yield
    except Exception as error:
        # If the store is open elsewhere, its files must stay. Even opening and closing its lock
        # file here would unlock it.
        if not is_locked(error):
            with suppress(OSError):
                _restore(path, files, named)
        raise


def open_manifest(store: Path) -> BinaryIO:
    """Opens the current manifest of a store that may be in use. Raises OSError."""
    try:
        return _manifest_path(store).open("rb")
    except FileNotFoundError:
        # RocksDB may have switched to a new manifest after we read the name.
        return _manifest_path(store).open("rb")


def _manifest_path(store: Path) -> Path:
    return store / os.fsdecode((store / FIRST_FILE).read_bytes()).strip()


def _restore(path: Path, files: frozenset[str], named: tuple[bytes, int] | None) -> None:
    with (path / LOCK_FILE).open("r+b") as lock:
        fcntl.lockf(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        found = frozenset(os.listdir(path))
        # If CURRENT or the manifest changed, the new files already belong to the store.
        if _named(path, found) != named:
            return
        for name in sorted(found - files - {LOCK_FILE}):
            if name.startswith(_OLD_MESSAGES):
                (path / name).replace(path / _MESSAGES)
            else:
                (path / name).unlink()


def _named(path: Path, files: frozenset[str]) -> tuple[bytes, int] | None:
    """Returns the content of RocksDB's CURRENT file and the size of the current manifest.

    If two calls return the same result, the set of files that belong to the store has not changed
    between the calls. Returns None if there is no CURRENT file. Raises OSError if that file can't
    be read.
    """
    if FIRST_FILE not in files:
        return None
    first = (path / FIRST_FILE).read_bytes()
    try:
        return first, (path / os.fsdecode(first).strip()).stat().st_size
    except OSError, ValueError:
        return first, 0
