"""Closes the data directories and stores of earlier releases to the other users of the machine.

New files are private because the server's commands set the umask (:mod:`alder.cli.main`).
"""

import logging
import os
import stat
from pathlib import Path
from typing import Final

logger = logging.getLogger(__name__)
_OTHERS: Final = stat.S_IRWXG | stat.S_IRWXO
_DATA: Final = (
    "catalog.sqlite*", "log", "log.*", "leaf-*", "spill", "node-secret", "STORE",
    # A leaf of a cluster has these at the top.
    "[0-9]*-*", "cache", "checkpoints", "links", "pinned", "query-spill", "staging",
)  # fmt: skip
_STORE: Final = (
    "STORAGE", "catalog", "chunks", "claims", "deleted", "deletions", "dropped", "log", "manifests",
    "pins", "points", "segments", "servers", "shards",
)  # fmt: skip


def close_data_directory(data: Path) -> None:
    """Makes a data directory private, if it exists."""
    _close(data, _DATA)


def close_store(location: str) -> None:
    """Makes a store of backups or checkpoints private, if it is an existing directory."""
    if location and "://" not in location:
        _close(Path(location), _STORE)


def _close(directory: Path, patterns: tuple[str, ...]) -> None:
    """Changes only the entries that Alder creates, since the user may keep others there."""
    if not directory.is_dir():
        return
    # A directory with the sticky bit, such as /tmp, is meant to be shared.
    if not directory.stat().st_mode & stat.S_ISVTX:
        _close_entry(directory)
    for entry in {entry for pattern in patterns for entry in directory.glob(pattern)}:
        # An entry is changed after its contents, so a private one needs no second walk.
        if entry.exists() and entry.stat().st_mode & _OTHERS:
            for folder, folders, files in os.walk(entry, topdown=False):
                for path in (Path(folder, name) for name in (*files, *folders)):
                    if not path.is_symlink():
                        _close_entry(path)
            _close_entry(entry)


def _close_entry(path: Path) -> None:
    try:
        found = path.stat()
        # A volume's root often belongs to another user. What Alder writes into it is still private.
        if found.st_mode & _OTHERS and found.st_uid == os.geteuid():
            path.chmod(stat.S_IMODE(found.st_mode) & ~_OTHERS)
    except FileNotFoundError:
        pass  # A running server has deleted it.
    except OSError as error:
        logger.warning("other users may read %s, whose mode can't be set: %s", path, error.strerror)
