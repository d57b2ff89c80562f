"""Reads files as byte streams, and decompresses gzip and zstd, detected by their first bytes.

If a compressed file is damaged or truncated, the stream returns every byte that can be decompressed
and then ends; ``broken`` says why. The bytes returned don't depend on the read sizes.
"""

import io
from pathlib import PurePath
from typing import Final

import pyarrow as pa

from tailer.sources.files.compressions import CompressedFile, Opened, gunzip
from tailer.sources.files.storage import StoredFile, is_damage

_GZIP: Final = b"\x1f\x8b"
_ZSTD: Final = b"\x28\xb5\x2f\xfd"
_SUFFIXES: Final = {".gz", ".zst"}
_SKIP_BYTES: Final = 1 << 20
_READ_BYTES_MAX: Final = 16 << 20
_SMALLER: Final = 64


def is_compressed(head: bytes) -> bool:
    """Whether a file that begins with these bytes is decompressed when it is read."""
    return head.startswith((_GZIP, _ZSTD))


def format_suffix(path: str) -> str:
    """Returns the last suffix of a file name, ignoring ``.gz`` or ``.zst``."""
    pure = PurePath(path)
    return (pure.with_suffix("") if pure.suffix.lower() in _SUFFIXES else pure).suffix.lower()


class ByteStream(io.RawIOBase):
    """Reads a file sequentially, and decompresses gzip, zstd and any CompressedFile.

    Raises OSError if the file can't be accessed. Damaged content ends the stream and sets
    ``broken``.
    """

    def __init__(self, file: StoredFile) -> None:
        super().__init__()
        self.broken = ""
        self._file = file
        self._position = 0
        self._step = 0
        # Python calls close() even if the file fails to open, and prints any error of that call.
        self._stream: Opened = io.BytesIO()
        self._stream = self._open()

    def read(self, size: int = -1) -> bytes:
        """Reads ``size`` bytes, or fewer at the end; -1 reads all.

        A parser of damaged data may request an absurd size. So a size below -1 raises ValueError,
        and memory is allocated only for bytes that the file really has.
        """
        if size < -1:
            raise ValueError(f"a size of {size} bytes")
        parts: list[bytes] = []
        missing = size
        while missing and not self.broken:
            data = self._read_part(missing)
            if data is not None and not data:
                break
            if data:
                parts.append(data)
                missing -= len(data) if size >= 0 else 0
        return parts[0] if len(parts) == 1 else b"".join(parts)

    def read_some(self, size: int) -> bytes:
        """Returns up to ``size`` bytes without waiting for more; empty only at the end."""
        data = None
        while data is None and not self.broken:
            data = self._read_part(size)
        return data or b""

    def tell(self) -> int:
        """The number of decompressed bytes read so far."""
        return self._position

    def readable(self) -> bool:
        return True

    def close(self) -> None:
        """Closes the file."""
        if not self.closed:
            self._stream.close()
        super().close()

    def _read_part(self, size: int) -> bytes | None:
        """Reads up to ``size`` bytes; the result is empty at the end of the file.

        Returns None if the read hit damaged data. The caller then retries, and reads get smaller.
        """
        most = self._step or _READ_BYTES_MAX
        wanted = min(size, most) if size >= 0 else most
        try:
            data = self._stream.read(wanted)
        except OSError as error:
            if not is_damage(error):
                raise
            self._narrow(wanted, str(error))
            return None
        self._position += len(data)
        return data

    def _open(self) -> Opened:
        opened = self._file.open()
        if isinstance(self._file, CompressedFile):
            return self._file.decompress(opened)
        head = opened.read(len(_ZSTD))
        opened.seek(0)
        if head.startswith(_GZIP):
            return gunzip(opened)
        if is_compressed(head):
            opened = pa.CompressedInputStream(opened, "zstd")
        stream: Opened = opened
        return stream

    def _narrow(self, failed_size: int, reason: str) -> None:
        """After a read hit damaged data, reopens the file and reduces the read size.

        Repeating this finds the last readable byte. If a one-byte read failed, sets ``broken``.
        """
        if failed_size == 1:
            self.broken = reason
            return
        self._step = max(1, failed_size // _SMALLER)
        self._stream.close()
        self._stream = self._open()
        left = self._position
        while left:
            left -= len(self._stream.read(min(left, _SKIP_BYTES)))
