"""Detects and decompresses the formats of compressed files.

Hadoop, Spark and Hive write ``.snappy`` and ``.lz4`` files in Hadoop's own block framing
(``BlockCompressorStream``), and ``.deflate`` files as zlib streams. Every format may have several
concatenated streams.
"""

import bz2
import lzma
import re
import zlib
from collections import deque
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import partial
from pathlib import PurePath
from typing import Any, Final

import cramjam
import pyarrow as pa

from tailer.sources.files.storage import StoredFile, is_damage

ERRORS: Final = (OSError, zlib.error, lzma.LZMAError, cramjam.DecompressionError)
"""What a codec raises for corrupt data, and for a file that can't be reached."""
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


type Codec = Callable[[pa.NativeFile, Callable[[], int]], Iterator[bytes]]
"""Yields a file's content. Unless its format has blocks, each piece has at most the given size."""


def _streams(
    new_engine: Callable[[], Any], opened: pa.NativeFile, size: Callable[[], int]
) -> Iterator[bytes]:
    """Decompresses concatenated streams with zlib, bz2 or lzma.

    pyarrow refuses zeros between streams, and xopen, ``bz2.open`` and ``lzma.open`` silently end at
    them, or at a stream whose start is damaged.
    """
    engine, waiting = new_engine(), b""
    while True:
        if engine.eof:
            while not (waiting := waiting.lstrip(b"\0")):
                if not (waiting := opened.read(_INPUT_BYTES)):
                    return
            engine = new_engine()
        piece = engine.decompress(waiting, size())
        # zlib returns the input that it has not used, whereas the others keep it.
        waiting = engine.unused_data or getattr(engine, "unconsumed_tail", b"")
        if piece:
            yield piece
        elif not (engine.eof or (waiting := waiting or opened.read(_INPUT_BYTES))):
            raise OSError(_CUT_OFF)


def _with_pyarrow(name: str, opened: pa.NativeFile, size: Callable[[], int]) -> Iterator[bytes]:
    stream = pa.CompressedInputStream(opened, name)
    return iter(lambda: stream.read(size()), b"")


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
    decompress: Callable[[bytes, int], bytes], opened: pa.NativeFile, _: object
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


def _snappy_frames(opened: pa.NativeFile, _: object) -> Iterator[bytes]:
    """Each chunk has a type, a length of three bytes and a checksum, and depends on no other."""
    for header in _headers(opened):
        chunk = _read_exactly(opened, int.from_bytes(header[1:], "little"))
        yield bytes(cramjam.snappy.decompress(_SNAPPY + header + chunk))


def _bzip2_blocks(opened: pa.NativeFile, _: object) -> Iterator[bytes]:
    """Holds a block back until its checksum is verified, because damage garbles all of it."""
    held = deque[bytes]()
    for piece in _streams(bz2.BZ2Decompressor, opened, lambda: _BZIP2_PIECE_BYTES):
        held.append(piece)
        # A short piece means that the decompressor has finished its blocks and waits for input.
        while len(held) > (_BZIP2_PIECES_MAX if len(piece) == _BZIP2_PIECE_BYTES else 0):
            yield held.popleft()
    yield from held


ALWAYS_DETECTED: Final[dict[bytes, Codec]] = {
    b"\x1f\x8b": partial(_streams, partial(zlib.decompressobj, wbits=31)),
    b"\x28\xb5\x2f\xfd": partial(_with_pyarrow, "zstd"),
}
"""gzip and zstd, by their first bytes. A file in any other format is a :class:`CompressedFile`."""
_inflate: Final[Codec] = partial(_streams, zlib.decompressobj)
_BY_MAGIC: Final[dict[bytes, Codec]] = {
    rb"BZh[1-9](?:1AY&SY|\x17rE8P\x90)": _bzip2_blocks,
    rb"\xfd7zXZ\x00": partial(
        _streams, partial(lzma.LZMADecompressor, lzma.FORMAT_XZ, _XZ_MEMORY_BYTES_MAX)
    ),
    rb"x[\x01\x9c\xda]": _inflate,
    rb'\x04"M\x18': partial(_with_pyarrow, "lz4"),
    re.escape(_SNAPPY): _snappy_frames,
}
_WITHOUT_MAGIC: Final[dict[str, Codec]] = {
    ".snappy": partial(_hadoop_blocks, _snappy_block),
    ".lz4": partial(_hadoop_blocks, lz4_block),
    ".deflate": _inflate,
}
_SUFFIXES: Final = {*_WITHOUT_MAGIC, ".bz2", ".xz", ".sz", ".zz"}


@dataclass(frozen=True, slots=True)
class CompressedFile:
    """A file that is not gzip or zstd, and how to decompress it. Implements StoredFile."""

    file: StoredFile
    codec: Codec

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
    start = _first_piece(file, lambda opened, _: iter([opened.read(_MAGIC_BYTES)]))
    codecs = [codec for magic, codec in _BY_MAGIC.items() if re.match(magic, start)]
    if not codecs and _lacks_magic(start):
        named = _WITHOUT_MAGIC.get(PurePath(file.name).suffix.lower())
        codecs = [named] if named else [c for c in _WITHOUT_MAGIC.values() if _first_piece(file, c)]
    return CompressedFile(file, codecs[0]) if codecs else None


def _lacks_magic(start: bytes) -> bool:
    return start.startswith(_ZLIB_OR_TEXT) or _HADOOP.match(start) is not None


def _first_piece(file: StoredFile, codec: Codec) -> bytes:
    with file.open() as opened:
        try:
            return next(codec(opened, lambda: _INPUT_BYTES), b"")
        except ERRORS as error:
            if isinstance(error, OSError) and not is_damage(error):
                raise
    return b""
