"""Detects and decompresses the formats of compressed files.

Hadoop, Spark and Hive write ``.snappy`` and ``.lz4`` files in Hadoop's own block framing
(``BlockCompressorStream``), and ``.deflate`` files as zlib streams. Every format may have several
concatenated streams. Corrupt data raises an OSError without an errno.
"""

import bz2
import io
import lzma
import re
import zlib
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import PurePath
from typing import Any, Final, Protocol

import cramjam
import pyarrow as pa

from tailer.sources.files.storage import StoredFile, is_damage

_MAGIC_BYTES: Final = 10
_INPUT_BYTES: Final = 1 << 18
_BLOCK_BYTES_MAX: Final = 64 << 20
"""Limits the memory that a damaged length can claim. Hadoop's blocks have 256 KiB by default."""
_XZ_MEMORY_BYTES_MAX: Final = 256 << 20
_EMPTY_BLOCKS_MAX: Final = 1_000
"""Concatenated files may each end with one. More are the zeros of an interrupted copy."""
_BZIP2_PIECE_BYTES: Final = 1 << 20
_BZIP2_PIECES_MAX: Final = 45
"""No block of bzip2 expands to more."""
_CUT_OFF: Final = "it is cut off"
_SNAPPY: Final = b"\xff\x06\x00\x00sNaPpY"
_HADOOP: Final = re.compile(rb"[\x00-\x08]...[\x00-\x03]|\x00{4}\Z", re.DOTALL)
"""Hadoop's framing has no magic bytes. It begins with two lengths, unless the file is empty."""
_ZLIB_OR_TEXT: Final = b"x^"


class Opened(Protocol):
    """A stream of bytes."""

    def read(self, size: int) -> bytes:
        """Returns up to ``size`` bytes; empty only at the end."""
        ...

    def close(self) -> None:
        """Closes the file."""
        ...


Decompress = Callable[[pa.NativeFile], Opened]


class _Streams:
    """Decompresses concatenated streams with zlib, bz2 or lzma.

    Unlike pyarrow, it accepts zero padding between and after the streams.
    """

    def __init__(self, new_engine: Callable[[], Any], opened: pa.NativeFile) -> None:
        self._new_engine = new_engine
        self._opened = opened
        self._engine = new_engine()
        self._waiting = b""

    def read(self, size: int) -> bytes:
        """Returns up to ``size`` bytes; empty only at the end."""
        while True:
            # zlib returns the input that it has not used, whereas the others keep it.
            has_input = not (self._engine.eof or getattr(self._engine, "needs_input", True))
            waiting = b"" if has_input else self._waiting or self._opened.read(_INPUT_BYTES)
            is_end = not (waiting or has_input)
            if self._engine.eof:
                waiting = waiting.lstrip(b"\0")
                if is_end:
                    return b""
                if waiting:
                    self._engine = self._new_engine()
            self._waiting = waiting
            data = self._decompress(size) if not self._engine.eof else b""
            if data:
                return data
            if is_end and not self._engine.eof:
                raise OSError(_CUT_OFF)

    def close(self) -> None:
        """Closes the file."""
        self._opened.close()

    def _decompress(self, size: int) -> bytes:
        try:
            data: bytes = self._engine.decompress(self._waiting, size)
        except (zlib.error, lzma.LZMAError) as error:
            raise OSError(str(error)) from error
        self._waiting = self._engine.unused_data or getattr(self._engine, "unconsumed_tail", b"")
        return data


class _Blocks:
    """Reads a format whose blocks are decompressed one at a time."""

    def __init__(
        self, blocks: Callable[[pa.NativeFile], Iterator[bytes]], opened: pa.NativeFile
    ) -> None:
        self._opened = opened
        self._blocks = blocks(opened)
        self._block = io.BytesIO()

    def read(self, size: int) -> bytes:
        # The caller makes a batch of each read, and a block is too small for that.
        parts = [self._block.read(size)]
        size -= len(parts[0])
        try:
            while size and (block := next(self._blocks, None)) is not None:
                self._block = io.BytesIO(block)
                parts.append(self._block.read(size))
                size -= len(parts[-1])
        except cramjam.DecompressionError as error:
            raise OSError(str(error)) from error
        return b"".join(parts)

    def close(self) -> None:
        self._opened.close()


def _read_exactly(opened: pa.NativeFile, size: int) -> bytes:
    data: bytes = opened.read(_checked(size))
    if len(data) < size:
        raise OSError(_CUT_OFF)
    return data


def _checked(size: int, size_max: int = _BLOCK_BYTES_MAX) -> int:
    if size > size_max:
        raise OSError(f"a block has the invalid length {size}")
    return size


def _headers(opened: pa.NativeFile) -> Iterator[bytes]:
    while header := opened.read(4):
        yield header + _read_exactly(opened, 4 - len(header))


def _hadoop_blocks(
    decompress: Callable[[bytes, int], bytes], opened: pa.NativeFile
) -> Iterator[bytes]:
    """A block has its uncompressed length, and then chunks that begin with their own length."""
    empty = 0
    for header in _headers(opened):
        left = int.from_bytes(header)
        if (empty := 0 if left else empty + 1) > _EMPTY_BLOCKS_MAX:
            raise OSError("it continues with zeros")
        while left:
            chunk = _read_exactly(opened, int.from_bytes(_read_exactly(opened, 4)))
            if not chunk:
                raise OSError("a block is empty")
            data = decompress(chunk, min(left, _BLOCK_BYTES_MAX))
            left -= len(data)
            yield data


def _snappy_block(chunk: bytes, size_max: int) -> bytes:
    _checked(cramjam.snappy.decompress_raw_len(chunk), size_max)
    return bytes(cramjam.snappy.decompress_raw(chunk))


def lz4_block(chunk: bytes, size_max: int = _BLOCK_BYTES_MAX) -> bytes:
    """Decompresses LZ4 without a frame. Raises cramjam.DecompressionError."""
    output = bytearray(min(size_max, 255 * len(chunk)))  # LZ4 can't compress by more.
    size = cramjam.lz4.decompress_block_into(chunk, output, output_len=len(output))
    return bytes(memoryview(output)[:size])


def _snappy_frames(opened: pa.NativeFile) -> Iterator[bytes]:
    """Each chunk has a type, a length of three bytes and a checksum, and depends on no other."""
    for header in _headers(opened):
        chunk = _read_exactly(opened, int.from_bytes(header[1:], "little"))
        yield bytes(cramjam.snappy.decompress(_SNAPPY + header + chunk))


def _bzip2_blocks(opened: pa.NativeFile) -> Iterator[bytes]:
    """Holds a block back until its checksum is verified, because damage garbles all of it."""
    streams, held = _Streams(bz2.BZ2Decompressor, opened), deque[bytes]()
    while piece := streams.read(_BZIP2_PIECE_BYTES):
        held.append(piece)
        # A short piece means that the decompressor has finished its blocks and waits for input.
        while len(held) > _BZIP2_PIECES_MAX * (len(piece) == _BZIP2_PIECE_BYTES):
            yield held.popleft()
    yield from held


gunzip: Final[Decompress] = partial(_Streams, partial(zlib.decompressobj, wbits=31))
_inflate: Final[Decompress] = partial(_Streams, zlib.decompressobj)
_BY_MAGIC: Final[dict[bytes, Decompress]] = {
    rb"BZh[1-9](?:1AY&SY|\x17rE8P\x90)": partial(_Blocks, _bzip2_blocks),
    rb"\xfd7zXZ\x00": partial(
        _Streams, partial(lzma.LZMADecompressor, lzma.FORMAT_XZ, _XZ_MEMORY_BYTES_MAX)
    ),
    rb"x[\x01\x9c\xda]": _inflate,
    rb'\x04"M\x18': partial(pa.CompressedInputStream, compression="lz4"),
    re.escape(_SNAPPY): partial(_Blocks, _snappy_frames),
}
_WITHOUT_MAGIC: Final[dict[str, Decompress]] = {
    ".snappy": partial(_Blocks, partial(_hadoop_blocks, _snappy_block)),
    ".lz4": partial(_Blocks, partial(_hadoop_blocks, lz4_block)),
    ".deflate": _inflate,
}
_SUFFIXES: Final = {*_WITHOUT_MAGIC, ".bz2", ".xz", ".sz", ".zz"}


@dataclass(frozen=True, slots=True)
class CompressedFile:
    """A file that is not gzip or zstd, and how to decompress it. Implements StoredFile."""

    file: StoredFile
    decompress: Decompress

    @property
    def name(self) -> str:
        """Names the content like a file in an archive, because its suffix decides the format."""
        path = PurePath(self.file.name)
        return (
            f"{self.file.name}/{path.stem}" if path.suffix.lower() in _SUFFIXES else self.file.name
        )

    def identity(self) -> str:
        """Identifies the file's version. Raises OSError."""
        return self.file.identity()

    def open(self) -> pa.NativeFile:
        """Opens the compressed bytes. Raises OSError."""
        return self.file.open()


def may_be_compressed(start: bytes) -> bool:
    """Whether :func:`compressed_file` may find a format in a file that begins with these bytes."""
    return _lacks_magic(start) or any(re.match(magic, start) for magic in _BY_MAGIC)


def compressed_file(file: StoredFile) -> CompressedFile | None:
    """Detects bzip2, xz, zlib, LZ4 and Snappy. Raises OSError.

    The name alone decides nothing, because Parquet files also have names such as ``a.snappy``.
    """
    with file.open() as opened:
        start = b""
        with _ignoring_damage():
            start = opened.read(_MAGIC_BYTES)
    for magic, decompress in _BY_MAGIC.items():
        if re.match(magic, start):
            return CompressedFile(file, decompress)
    if not _lacks_magic(start):
        return None
    if named := _WITHOUT_MAGIC.get(PurePath(file.name).suffix.lower()):
        return CompressedFile(file, named)
    for decompress in _WITHOUT_MAGIC.values():
        with file.open() as opened, _ignoring_damage():
            if decompress(opened).read(_INPUT_BYTES):
                return CompressedFile(file, decompress)
    return None


def _lacks_magic(start: bytes) -> bool:
    return start.startswith(_ZLIB_OR_TEXT) or _HADOOP.match(start) is not None


@contextmanager
def _ignoring_damage() -> Iterator[None]:
    try:
        yield
    except OSError as error:
        if not is_damage(error):
            raise
