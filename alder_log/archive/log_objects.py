"""The format of an object with consecutive blocks of one partition. Does no I/O.

An object has pages, a table of the pages, and a trailer. A page is a compressed run of blocks, each
as the log stores it, so a block's own checksum still covers its topic, partition and offset.

The trailer has random bytes. So a new object never has the name of one that is being deleted.
"""

import hashlib
import secrets
import struct
import zlib
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Final

import numpy as np
import zstandard
from numpy.typing import NDArray

from alder.common_errors import corrupt, unsupported
from alder.v1.storage_pb2 import LogObject
from alder_log import block as blocks

ARCHIVE_FORMAT: Final = 1
OBJECT_BYTES: Final = 32 << 20
"""Objects are cut at this size, and merged up to twice that."""
_PAGE_BYTES: Final = 1 << 20
_MERGED_MIN: Final = 16
_GROWTH_MIN: Final = 4
"""A merge takes an object only with this many times its size, so that little is copied often."""
_BLOCK: Final = struct.Struct("<qI")
"""Before each block of a page: its first offset and its size."""
_PAGE: Final = np.dtype([("offset", "<i8"), ("first_us", "<i8"), ("size", "<i8")])
_TRAILER: Final = struct.Struct("<16sIIB")
"""Random bytes, the number of pages, the checksum of their table, and the format version."""

Stored = tuple[int, bytes]
"""A block's first offset, and its value in the log's store."""
Pages = NDArray[np.void]
Built = tuple[LogObject, bytes]
ReadRange = Callable[[int, int], bytes]


def build(stored: Iterable[Stored], size_bytes_max: float = OBJECT_BYTES) -> Built | None:
    """Makes an object of the first blocks, up to a size or a gap. None if there are no blocks."""
    compressor = zstandard.ZstdCompressor(level=1, write_checksum=True)
    described, table, pages, page = LogObject(), [], list[bytes](), bytearray()
    size_bytes, start = 0, (0, 0)

    def close_page() -> int:
        pages.append(compressor.compress(page))
        table.append((*start, len(pages[-1])))
        page.clear()
        return len(pages[-1])

    for offset, value in stored:
        records, first_us = blocks.header_of(value)
        if not described.end:
            described.begin, described.first_us = offset, first_us
        elif offset != described.end or size_bytes >= size_bytes_max:
            break
        start = start if page else (offset, first_us)
        page += _BLOCK.pack(offset, len(value)) + value
        described.end, described.end_us = offset + records, first_us + records
        size_bytes += close_page() if len(page) >= _PAGE_BYTES else 0
    if page:
        close_page()
    return _finished(described, pages, np.array(table, _PAGE)) if pages else None


def merged(inputs: Sequence[Built]) -> Built:
    """Joins adjacent objects without decompressing them. Raises AlderError(CORRUPT)."""
    pages, tables = [], []
    for one, data in inputs:
        if hashlib.sha256(data).hexdigest() != one.sha256:
            raise corrupt("its checksum is wrong")
        tables.append(pages_of(len(data), lambda begin, end, data=data: data[begin:end]))  # type: ignore[misc]
        pages.append(data[: tables[-1]["size"].sum()])
    first, last = inputs[0][0], inputs[-1][0]
    whole = LogObject(begin=first.begin, end=last.end, first_us=first.first_us, end_us=last.end_us)
    return _finished(whole, pages, np.concatenate(tables))


def to_merge(objects: Sequence[LogObject]) -> Sequence[LogObject]:
    """The newest objects of a partition that are worth merging; empty if there are none."""
    total, count = 0, 0
    for taken, one in enumerate(reversed(objects), 1):
        is_adjacent = taken == 1 or one.end == objects[1 - taken].begin
        if not is_adjacent or total + one.size_bytes > 2 * OBJECT_BYTES:
            break
        is_small = one.size_bytes * _GROWTH_MIN <= total
        total += one.size_bytes
        if (taken >= _MERGED_MIN and is_small) or (
            taken > 1 and total >= OBJECT_BYTES > max(at.size_bytes for at in objects[-taken:])
        ):
            count = taken
    return objects[len(objects) - count :]


def pages_of(size_bytes: int, read: ReadRange) -> Pages:
    """Reads the table of an object's pages. Raises AlderError(CORRUPT, UNSUPPORTED)."""
    end = size_bytes - _TRAILER.size
    _, count, checksum, version = _TRAILER.unpack(read(end, size_bytes))
    table = read(max(0, end - count * _PAGE.itemsize), end)
    if not count or zlib.crc32(table) != checksum:
        raise corrupt("its table of pages is damaged")
    if version > ARCHIVE_FORMAT:
        raise unsupported("a newer version of Alder has written it")
    return np.frombuffer(table, _PAGE)


def blocks_from(pages: Pages, first: int, read: ReadRange) -> Iterator[Stored]:
    """Yields the blocks of the page ``first`` and of all later ones. Raises AlderError(CORRUPT)."""
    position = int(pages["size"][:first].sum())
    for size_bytes in map(int, pages["size"][first:]):
        try:
            page, at = zstandard.decompress(read(position, position + size_bytes)), 0
        except zstandard.ZstdError as error:
            raise corrupt("a page is damaged") from error
        position += size_bytes
        while at < len(page):
            offset, length = _BLOCK.unpack_from(page, at)
            at += _BLOCK.size + length
            yield offset, page[at - length : at]


def _finished(described: LogObject, pages: Sequence[bytes], table: Pages) -> Built:
    listed = table.tobytes()
    trailer = _TRAILER.pack(secrets.token_bytes(16), len(table), zlib.crc32(listed), ARCHIVE_FORMAT)
    data = b"".join((*pages, listed, trailer))
    described.sha256, described.size_bytes = hashlib.sha256(data).hexdigest(), len(data)
    return described, data
