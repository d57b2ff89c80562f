"""Measures the files of a store, which RocksDB may remove at any time."""

import os
import stat
from pathlib import Path


def file_bytes(path: Path | os.DirEntry[str]) -> int:
    """The size of a file; 0 if it does not exist."""
    try:
        found = path.stat()
    except FileNotFoundError:
        return 0
    return found.st_size if stat.S_ISREG(found.st_mode) else 0


def directory_bytes(path: Path) -> int:
    """The total file size of an open or closed store; 0 if the files can't be listed."""
    try:
        # Building a Path for each file would take longer than measuring the file.
        with os.scandir(path) as entries:
            return sum(map(file_bytes, entries))
    except OSError:
        return 0
