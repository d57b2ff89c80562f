"""Helpers that read a file as a partition, and collect its rows, quarantine and end offset."""

import asyncio
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pyarrow as pa

from alder.catalog.file_blocks import ListedFile
from alder.catalog.read_options import ReadOptions
from alder_common.file_identity import identity_of
from tailer.sources.files.partition import FileSource
from tailer.sources.files.reader import FileReader
from tailer.sources.model import Quarantined, RawBatch, ReadLimits

LIMITS = ReadLimits(
    size_bytes_max=1_000, rows_max=100, record_size_bytes_max=5_000, prefix_bytes_max=20
)
Row = tuple[int, object]


def source(
    path: Path, pool: ThreadPoolExecutor, limits: ReadLimits = LIMITS, **options: str
) -> FileSource:
    reader = FileReader(limits, ReadOptions.parse(options))
    return FileSource(ListedFile(str(path), identity_of(path.stat())), reader, pool)


def rows_of(batch: RawBatch) -> list[Row]:
    records = (
        batch.records.to_pylist()
        if isinstance(batch.records, pa.Table)
        else [value.decode() for value in batch.records.to_pylist()]
    )
    assert len(records) == len(batch.offsets) == len(batch.log_times_us)
    return list(zip(batch.offsets.tolist(), records, strict=True))


def read_all(subject: FileSource, offset: int = 0) -> tuple[list[Row], list[Quarantined], int]:
    """Rows, quarantine and end; checks that batches follow each other without a gap."""

    async def read() -> tuple[list[Row], list[Quarantined], int]:
        rows: list[Row] = []
        refused: list[Quarantined] = []
        at = offset
        while True:
            batch = await subject.read(at, 10)
            if batch.end == batch.begin:
                return rows, refused, batch.source_end
            assert batch.begin == at
            inside = [*batch.offsets.tolist(), *(entry.offset for entry in batch.quarantined)]
            assert len(set(inside)) == len(inside)
            assert all(batch.begin <= o < batch.end for o in inside)
            rows += rows_of(batch)
            refused += batch.quarantined
            at = batch.end

    return asyncio.run(read())
