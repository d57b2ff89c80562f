"""The list of a partition that is a sequence of files.

Every partition costs time in each push, query and status report. So the files of a large source
share a few partitions. A file is counted before it is registered, and takes the next offsets of its
partition. Modification times never decrease within a partition, so the newest file wins a key, as
it does with a partition for each file.

The list is stored in compressed blocks. Only code that needs the names decodes them.
"""

from bisect import bisect_right
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from functools import lru_cache
from itertools import accumulate, islice
from typing import Final, NamedTuple

from alder.v1 import catalog_pb2

BLOCK_FILES_MAX: Final = 1_024
UNCOUNTED: Final = 0
EARLIER_FORMAT: Final = "earlier"
"""The format of a file that an earlier release has read. It is detected, but only gzip, zstd and
zip are unpacked, because the file's offsets would change otherwise."""
CSV_WITH_HEADER: Final = "csv-with-header"
"""The format of a CSV file whose header is its first line, whatever that looks like."""


class ListedFile(NamedTuple):
    """A registered file, with its offsets ``[begin, end)`` if it has been counted.

    ``format`` is what the tailer detected when it registered the file; empty if that is unknown.
    """

    name: str
    identity: str
    format: str = ""
    begin: int = 0
    end: int = UNCOUNTED

    @property
    def size_bytes(self) -> int:
        """The size of the file."""
        return int(self.identity.partition(":")[0])

    @property
    def time_us(self) -> int:
        """The log time of the file's records."""
        return time_us_of(self.identity)


@dataclass(frozen=True, slots=True)
class FileBlock:
    """``count`` files with the offsets ``[begin, end)``. ``time_us`` is the last one's log time."""

    data: bytes
    count: int
    begin: int
    end: int
    time_us: int


def time_us_of(identity: str) -> int:
    """The modification time in a file's identity, in microseconds since 1970 UTC."""
    return int(identity.partition(":")[2].partition(":")[0] or 0) // 1_000


def list_of(files: Sequence[ListedFile]) -> catalog_pb2.FileList:
    """Converts files to a message, which keeps only the lengths of their offset ranges."""
    return catalog_pb2.FileList(
        names=[file.name for file in files],
        identities=[file.identity for file in files],
        formats=[file.format for file in files],
        offsets=[file.end - file.begin for file in files],
    )


def files_from(blocks: Sequence[FileBlock], offset: int) -> Iterator[ListedFile]:
    """Yields the file that has this offset, and all later ones."""
    for block in blocks[bisect_right(blocks, offset, key=lambda block: block.end) :]:
        files = decoded(block)
        yield from islice(files, bisect_right(files, offset, key=lambda file: file.end), None)


@lru_cache(maxsize=32)
def decoded(block: FileBlock) -> tuple[ListedFile, ...]:
    """The files of a block."""
    import zstandard  # Most clients never need it.

    listed = catalog_pb2.FileList.FromString(zstandard.decompress(block.data))
    bounds = list(accumulate(listed.offsets, initial=block.begin))
    formats = listed.formats or [""] * block.count
    return tuple(map(ListedFile, listed.names, listed.identities, formats, bounds, bounds[1:]))


def appended(blocks: Sequence[FileBlock], files: Sequence[ListedFile]) -> tuple[FileBlock, ...]:
    """Gives counted files the next offsets of a partition. Only its last block is encoded again."""
    import zstandard

    result, begin = list(blocks), blocks[-1].end if blocks else 0
    if blocks and blocks[-1].count < BLOCK_FILES_MAX:
        files, begin = [*decoded(blocks[-1]), *files], result.pop().begin
    for first in range(0, len(files), BLOCK_FILES_MAX):
        part = files[first : first + BLOCK_FILES_MAX]
        listed = list_of(part)
        data, end = zstandard.compress(listed.SerializeToString()), begin + sum(listed.offsets)
        result.append(FileBlock(data, len(part), begin, end, part[-1].time_us))
        begin = end
    return tuple(result)


def end_at(blocks: Sequence[FileBlock], time_us: int) -> int:
    """The offset after the last file whose log time is not later than ``time_us``."""
    for block in blocks:
        if block.time_us > time_us:
            return next(file.begin for file in decoded(block) if file.time_us > time_us)
    return blocks[-1].end
