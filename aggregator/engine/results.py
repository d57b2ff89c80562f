"""Collects a DuckDB result within limits on memory and total size.

Small results stay in memory. A larger one is written to a file, which is unlinked at once but stays
memory-mapped, so that the operating system can evict its pages. A result above the size limit is an
error.
"""

import tempfile
from collections.abc import Iterable, Iterator
from pathlib import Path

import pyarrow as pa

from alder.common_errors import over_limit


def collected(
    schema: pa.Schema,
    batches: Iterable[pa.RecordBatch],
    memory_bytes_max: int,
    size_bytes_max: int,
    directory: Path | None,
) -> pa.Table:
    """Combines the batches into one table. Raises AlderError(LIMIT) if the table is too large.

    A table larger than ``memory_bytes_max`` is stored in a file in ``directory``. If ``directory``
    is None, such a table is too large.
    """
    bound = memory_bytes_max if directory is None else size_bytes_max
    source = _bounded(batches, bound)
    kept: list[pa.RecordBatch] = []
    size_bytes = 0
    for batch in source:
        kept.append(batch)
        size_bytes += batch.nbytes
        if directory is not None and size_bytes > memory_bytes_max:
            return in_file(schema, kept, source, directory)
    return pa.Table.from_batches(kept, schema=schema)


def in_file(
    schema: pa.Schema,
    begun: list[pa.RecordBatch],
    rest: Iterator[pa.RecordBatch],
    directory: Path,
) -> pa.Table:
    """Writes batches to a file, and returns them as a memory-mapped table. Empties ``begun``."""
    with tempfile.NamedTemporaryFile(prefix="result-", dir=directory) as file:
        with pa.ipc.new_stream(file.name, schema) as writer:
            for batch in begun:
                writer.write_batch(batch)
            begun.clear()
            for batch in rest:
                writer.write_batch(batch)
        return pa.ipc.open_stream(pa.memory_map(file.name)).read_all()


def _bounded(batches: Iterable[pa.RecordBatch], size_bytes_max: int) -> Iterator[pa.RecordBatch]:
    size_bytes = 0
    for batch in batches:
        size_bytes += batch.nbytes
        if size_bytes > size_bytes_max:
            raise over_limit(
                f"the result has more than {size_bytes_max >> 20} MiB, the server's limit; filter "
                "more, aggregate, or add a LIMIT"
            )
        yield batch
