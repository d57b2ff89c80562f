"""Reads files as byte streams, and decompresses them.

If a compressed file is damaged or truncated, the stream returns every byte that can be decompressed
and then ends; ``broken`` says why. The bytes returned don't depend on the read sizes.
"""

import io
from collections.abc import Generator, Iterator
from contextlib import closing
from pathlib import PurePath
from typing import Final

import pyarrow as pa

from tailer.sources.files.compressions import ALWAYS_DETECTED, ERRORS, CompressedFile
from tailer.sources.files.storage import StoredFile, is_damage

_SUFFIXES: Final = {".gz", ".zst"}
_PIECE_BYTES: Final = (16 << 20, 1 << 18, 1 << 12, 1 << 6, 1)
"""The limit on one read. A read that meets damage returns nothing, so smaller ones repeat it."""


def is_compressed(head: bytes) -> bool:
    """Whether a file that begins with these bytes is gzip or zstd."""
    return head.startswith(tuple(ALWAYS_DETECTED))


def format_suffix(path: str) -> str:
    """Returns the last suffix of a file name, ignoring ``.gz`` or ``.zst``."""
    pure = PurePath(path)
    return (pure.with_suffix("") if pure.suffix.lower() in _SUFFIXES else pure).suffix.lower()


class ByteStream(io.RawIOBase):
    """Reads a file sequentially. Raises OSError if the file can't be accessed."""

    def __init__(self, file: StoredFile) -> None:
        self.broken = ""
        self._position = self._wanted = self._size_max = self._passed = 0
        self._has_blocks = isinstance(file, CompressedFile)
        self._piece = io.BytesIO()
        self._pieces = self._read_pieces(file)

    def read(self, size: int = -1) -> bytes:
        """Reads ``size`` bytes, or fewer at the end; -1 reads all.

        A parser of damaged data may request an absurd size. So a size below -1 raises ValueError,
        and memory is allocated only for bytes that the file really has.
        """
        if size < -1:
            raise ValueError(f"a size of {size} bytes")
        parts = []
        while size and (data := self._read_piece(size if size > 0 else _PIECE_BYTES[0])):
            parts.append(data)
            size -= len(data) if size > 0 else 0
        return b"".join(parts)

    def read_some(self, size: int) -> bytes:
        """Returns up to ``size`` bytes without waiting for more; empty only at the end."""
        # The caller makes a batch of each read, and a block of Hadoop is too small for that.
        return self.read(size) if self._has_blocks else self._read_piece(size)

    def _read_piece(self, size: int) -> bytes:
        self._wanted = size
        while not (data := self._piece.read(size)) and (piece := next(self._pieces, None)):
            self._piece = io.BytesIO(piece)
        self._position += len(data)
        return data

    def tell(self) -> int:
        """The number of decompressed bytes read so far."""
        return self._position

    def readable(self) -> bool:
        return True

    def close(self) -> None:
        """Closes the file."""
        self._pieces.close()
        super().close()

    def _read_pieces(self, file: StoredFile) -> Generator[bytes]:
        for self._size_max in _PIECE_BYTES:
            self._passed = 0
            try:
                with closing(file.open()) as opened:
                    for piece in self._decompress(file, opened):
                        self._passed += len(piece)
                        if (new := self._passed - self._position) > 0:
                            yield piece[-new:]
                return
            except ERRORS as error:
                if isinstance(error, OSError) and not is_damage(error):
                    raise
                reason = str(error)
        self.broken = reason

    def _decompress(self, file: StoredFile, opened: pa.NativeFile) -> Iterator[bytes]:
        if isinstance(file, CompressedFile):
            return file.codec(opened, self._next_size)
        head = opened.read(4)
        opened.seek(0)
        for magic, codec in ALWAYS_DETECTED.items():
            if head.startswith(magic):
                return codec(opened, self._next_size)
        return iter(lambda: opened.read(self._next_size()), b"")

    def _next_size(self) -> int:
        """After damage, the bytes that were already returned are passed in large pieces."""
        behind = min(self._position - self._passed, _PIECE_BYTES[0])
        return behind or min(self._wanted, self._size_max)
