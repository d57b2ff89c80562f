"""Hard links to the files of a store that another process writes: a copy that never changes.

RocksDB's own ways to read beside a writer fail once the writer removes a blob file, and its
checkpoints stop the writer. This copy needs nothing of the writer. It has all that was flushed,
and nothing of the write-ahead log.

Data files never change, and RocksDB removes one only after its manifest says so. If the manifest is
the same before and after the files were linked, the copy has all files that it names.
"""

import os
from contextlib import suppress
from pathlib import Path
from typing import Final

from alder.runtime.store.failures import FIRST_FILE

ATTEMPTS: Final = 20


def link_files(source: Path, target: Path) -> None:
    """Fills an empty directory on the same file system. Raises OSError."""
    for _ in range(ATTEMPTS):
        name, manifest = before = _manifest(source)
        for file in set(os.listdir(source)) - set(os.listdir(target)):
            if file.endswith((".sst", ".blob")):
                with suppress(FileNotFoundError):
                    os.link(source / file, target / file)
        if _manifest(source) == before:
            (target / name).write_bytes(manifest)
            (target / FIRST_FILE).write_text(f"{name}\n")
            return
    raise OSError(f"the files of {source} change all the time")


def _manifest(store: Path) -> tuple[str, bytes]:
    name = (store / FIRST_FILE).read_text().strip()
    return name, (store / name).read_bytes()
