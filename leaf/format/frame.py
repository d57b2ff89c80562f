"""The frame around every stored block: a header with a format version and a checksum.

The data in a frame is compressed with zstd, unless compression does not make it smaller. The
checksum is verified before anything is decoded, so a damaged block causes an error and never a
wrong result. Each thread reuses its own zstd contexts, because creating a context takes longer than
decompressing a small page.
"""

import struct
import threading
from collections.abc import Sequence
from contextlib import suppress
from itertools import accumulate, pairwise
from typing import Final

import numpy as np
import pyarrow as pa
import zstandard
from numpy.typing import NDArray
from zlib_ng.zlib_ng import crc32

from alder.common_errors import corrupt, unsupported
from alder.errors import AlderError
from leaf.compiled.frame_source import crc_product, open_frames
from leaf.compiled.page_loops import Malformed, integers, run

FRAME_FORMAT: Final = 8
"""The newest frame version. All versions from BASE_VERSION on have the same header.

A segment's metadata has it, so a release that can't read the segment refuses it as a whole.
"""
BASE_VERSION: Final = 4
"""The version of the other blocks of a segment."""
_HEADER: Final = struct.Struct(">BII")
CHECKSUM: Final = slice(_HEADER.size - 4, _HEADER.size)
"""Where a framed block has its checksum."""
_LEVEL: Final = 1
"""The zstd level. Higher levels are several times slower and do not make columns smaller."""


class _Contexts(threading.local):
    """The zstd contexts of one thread."""

    def __init__(self) -> None:
        self.compressor = zstandard.ZstdCompressor(level=_LEVEL)
        self.decompressor = zstandard.ZstdDecompressor()


_CONTEXTS: Final = _Contexts()
_ZSTD: Final = pa.Codec("zstd")
_ONE_BYTE: Final = 1 << 23
"""The polynomial x**8, by which a CRC-32 is multiplied when a byte is appended."""
_POWERS: Final = integers(accumulate(range(31), lambda x, _: crc_product(x, x), initial=_ONE_BYTE))
_TOGETHER_MIN: Final = 4


class Frames:
    """Blocks that are verified and decompressed together.

    Checking a block by itself takes about as long as decompressing it, because each call hands the
    interpreter lock to another thread. None stands for an empty content. Methods raise Malformed,
    after which :func:`unframed` reads the blocks or reports their damage.
    """

    def __init__(self, blocks: Sequence[bytes | None]) -> None:
        if b"" in blocks:
            raise Malformed
        stored = [one or b"" for one in blocks]
        self._data = bytearray().join(stored)
        self.ends: Final = integers(accumulate(map(len, stored)))
        """Where the content of each block ends."""
        if self._data:
            found, versions = crc32(self._data), (BASE_VERSION, FRAME_FORMAT)
            if found != run(open_frames, self._data, self.ends, _POWERS, len(stored), *versions):
                raise Malformed
        self.size_bytes: Final = self.ends[-1]

    def contents(self) -> NDArray[np.uint8]:
        """The contents of all blocks, one after the other."""
        if not self.size_bytes:
            return np.empty(0, np.uint8)
        try:
            return np.frombuffer(_ZSTD.decompress(self._data, self.size_bytes), np.uint8)
        except MemoryError:
            raise  # It may be an ArrowException too, but is no sign of damage.
        except pa.ArrowException, OSError:
            raise Malformed from None


def framed(payload: bytes, version: int = BASE_VERSION) -> bytes:
    """Adds a header with a checksum to data, and compresses the data if that saves space."""
    body = _CONTEXTS.compressor.compress(payload) if payload else b""
    return _with_head(version, payload, body if len(body) < len(payload) else payload)


def framed_plain(payload: bytes) -> bytes:
    """Adds a header with a checksum to data, without trying to compress the data."""
    return _with_head(BASE_VERSION, payload, payload)


def unframed(data: bytes, what: str) -> bytes:
    """Verifies a stored block's checksum and returns its data, decompressed.

    ``what`` names the block in error messages. Raises AlderError: CORRUPT if the block is damaged,
    UNSUPPORTED if it has an unknown format version.
    """
    check_frame(data, what)
    size_bytes = payload_bytes(data)
    body = memoryview(data)[_HEADER.size :]
    if len(body) == size_bytes:
        return bytes(body)
    try:
        if zstandard.frame_content_size(body) != size_bytes:
            raise corrupt(f"{what} can't be decompressed: its size does not match its header")
        return _CONTEXTS.decompressor.decompress(body)
    except zstandard.ZstdError as error:
        raise corrupt(f"{what} can't be decompressed: {error}") from error


def all_unframed(blocks: Sequence[bytes], what: str) -> list[memoryview]:
    """Like :func:`unframed` for each block, but one call decompresses them all."""
    if len(blocks) >= _TOGETHER_MIN:
        with suppress(Malformed):
            together = Frames(blocks)
            contents = together.contents().data
            return [contents[begin:end] for begin, end in pairwise([0, *together.ends])]
    return [memoryview(unframed(data, what)) for data in blocks]


def check_frame(data: bytes, what: str) -> None:
    """Verifies a stored block's format version and checksum without decompressing the block.

    Raises the same errors as :func:`unframed`.
    """
    if len(data) < _HEADER.size:
        raise _corrupt(what)
    version, _, checksum = _HEADER.unpack_from(data)
    if not BASE_VERSION <= version <= FRAME_FORMAT:
        raise unsupported(
            f"{what} is stored in format {version}, but this version of Alder supports format "
            f"{FRAME_FORMAT}; run the version that wrote it"
        )
    body = memoryview(data)[_HEADER.size :]
    if crc32(body, crc32(data[: _HEADER.size - 4])) != checksum:
        raise _corrupt(what)


def is_intact(data: bytes, checksum: int) -> bool:
    """True if a block of any format version has this checksum, in its header and by its bytes."""
    if len(data) < _HEADER.size or _HEADER.unpack_from(data)[2] != checksum:
        return False
    return crc32(memoryview(data)[_HEADER.size :], crc32(data[: _HEADER.size - 4])) == checksum


def payload_bytes(data: bytes) -> int:
    """Reads a block's uncompressed size from its header; 0 if the header is truncated."""
    return int(_HEADER.unpack_from(data)[1]) if len(data) >= _HEADER.size else 0


def _with_head(version: int, payload: bytes, body: bytes) -> bytes:
    head = _HEADER.pack(version, len(payload), 0)[:-4]
    return head + crc32(body, crc32(head)).to_bytes(4, "big") + body


def _corrupt(what: str) -> AlderError:
    return corrupt(
        f"{what} is damaged on disk; the leaf will rebuild the replica if the source still has "
        "its records"
    )
