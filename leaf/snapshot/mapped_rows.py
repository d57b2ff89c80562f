"""Rows in a temporary file, which the processes of a server map instead of copying them.

The file normally never leaves the operating system's cache, and a process reads only the columns
that it uses. It is not part of a replica: after a crash, it is deleted.
"""

import os
import uuid
import weakref
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

import pyarrow as pa

from alder_common.records.template_hashes import TEMPLATE_HASHES

_PREFIX: Final = "sealing-"


class MappedRows:
    """Owns a file of tables, which is deleted with this object. Existing mappings stay valid."""

    def __init__(self, directory: Path, tables: Sequence[pa.Table]) -> None:
        """Writes the file. Raises OSError."""
        self.path: Final = directory / f"{_PREFIX}{uuid.uuid4().hex}"
        self.remove: Final = weakref.finalize(self, _remove, self.path)
        try:
            self.path.touch(0o600)
            # Don't truncate: ext4 writes a truncated file to disk as soon as it is closed
            # (auto_da_alloc), and the log's next fsync would have to wait for that.
            with pa.OSFile(os.fspath(self.path), "ab") as file:
                for table in tables:
                    with pa.ipc.new_stream(file, table.schema) as writer:
                        writer.write_table(table)
        except OSError:
            self.remove()
            raise


def mapped_tables(path: Path, for_seal: bool = False) -> list[pa.Table]:
    """Maps the tables of a file into memory; only a seal gets template hashes. Raises OSError."""
    tables = []
    with pa.memory_map(os.fspath(path)) as source:
        while source.tell() < source.size():
            with pa.ipc.open_stream(source) as reader:
                table = reader.read_all()
            is_dropped = not for_seal and TEMPLATE_HASHES in table.column_names
            tables.append(table.drop_columns(TEMPLATE_HASHES) if is_dropped else table)
    return tables


def remove_leftovers(directory: Path) -> None:
    """Deletes the files that a killed leaf left behind."""
    for path in directory.glob(f"{_PREFIX}*"):
        path.unlink(missing_ok=True)


def _remove(path: Path) -> None:
    with suppress(OSError):
        path.unlink()
