"""The list of a partition that is a sequence of files.

Every partition costs time in each push, query and status report. So the files of a large source
share a few partitions. A file is counted before it is registered, and takes the next offsets of its
partition. Log times never decrease within a partition, so that a time stands for one offset.

The list is stored in compressed blocks. Only code that needs the names decodes them.
"""

from bisect import bisect_right
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from functools import lru_cache
from itertools import accumulate, islice, repeat
from typing import Final, NamedTuple

from alder.v1 import catalog_pb2

BLOCK_FILES_MAX: Final = 1_024
UNCOUNTED: Final = 0
EARLIER_FORMAT: Final = "earlier"
"""The format of a file that an earlier release has read. It is detected, but only gzip, zstd and
zip are unpacked, because the file's offsets would change otherwise."""
UNDETECTED_FORMAT: Final = "undetected"
"""The format of a file that could not be read when it was registered."""
CSV_WITH_HEADER: Final = "csv-with-header"
"""The format of a CSV file whose header is its first line, whatever that looks like."""


class ListedFile(NamedTuple):
    """A registered file, with its offsets ``[begin, end)`` if it has been counted.

    ``format`` is what the tailer detected when it registered the file; empty if that is unknown.
    ``FileList`` in ``catalog.proto`` describes the fields after ``end``.
    """

    name: str
    identity: str
    format: str = ""
    begin: int = 0
    end: int = UNCOUNTED
    content: str = ""
    found_us: int = 0
    logged_us: int = 0
    stored_rank: int = 0
    first_record: int = 0

    @property
    def size_bytes(self) -> int:
        """The size of the file."""
        return int(self.identity.partition(":")[0])

    @property
    def is_whole(self) -> bool:
        """False if the file's last record was unfinished, and is left out."""
        return not self.content or self.content.startswith(f"{self.size_bytes}:")

    @property
    def time_us(self) -> int:
        """The log time of the file's records."""
        return self.logged_us or time_us_of(self.identity)

    @property
    def rank(self) -> int:
        """Among rows with the same key and version, that of the file with the highest rank wins."""
        return self.stored_rank or time_us_of(self.identity)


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
        contents=[file.content for file in files],
        found_us=[file.found_us for file in files],
        logged_us=[file.logged_us for file in files],
        ranks=[file.stored_rank for file in files],
        first_records=[file.first_record for file in files],
    )


def files_in(
    listed: catalog_pb2.FileList, begins: Iterable[int], ends: Iterable[int]
) -> tuple[ListedFile, ...]:
    """The inverse of :func:`list_of`, given each file's offsets."""
    numbers = listed.found_us, listed.logged_us, listed.ranks, listed.first_records
    formats, contents = (texts or repeat("") for texts in (listed.formats, listed.contents))
    columns = formats, begins, ends, contents, *(one or repeat(0) for one in numbers)
    return tuple(map(ListedFile, listed.names, listed.identities, *columns))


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
    return files_in(listed, bounds, bounds[1:])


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
