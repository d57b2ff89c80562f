"""Reads files as byte streams, and decompresses gzip and zstd, detected by their first bytes.

If a compressed file is damaged or truncated, the stream returns every byte that can be decompressed
and then ends; ``broken`` says why. The bytes returned don't depend on the read sizes.
"""

import io
import zlib
from pathlib import PurePath
from typing import Final, Protocol

import pyarrow as pa

from tailer.sources.files.storage import StoredFile, is_damage

_GZIP: Final = b"\x1f\x8b"
_ZSTD: Final = b"\x28\xb5\x2f\xfd"
_SUFFIXES: Final = {".gz", ".zst"}
_SKIP_BYTES: Final = 1 << 20
_READ_BYTES_MAX: Final = 16 << 20
_SMALLER: Final = 64
_COMPRESSED_BYTES: Final = 1 << 18


def is_compressed(head: bytes) -> bool:
    """Whether a file that begins with these bytes is decompressed when it is read."""
    return head.startswith((_GZIP, _ZSTD))


def format_suffix(path: str) -> str:
    """Returns the last suffix of a file name, ignoring ``.gz`` or ``.zst``."""
    pure = PurePath(path)
    return (pure.with_suffix("") if pure.suffix.lower() in _SUFFIXES else pure).suffix.lower()


class _Opened(Protocol):
    def read(self, size: int) -> bytes: ...
    def close(self) -> None: ...


class ByteStream(io.RawIOBase):
    """Reads a file sequentially, and decompresses gzip and zstd.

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
        self._stream: _Opened = io.BytesIO()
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

    def _open(self) -> _Opened:
        opened = self._file.open()
        head = opened.read(len(_ZSTD))
        opened.seek(0)
        self._is_compressed = is_compressed(head)
        if head.startswith(_GZIP):
            return _Gunzipped(opened)
        if self._is_compressed:
            opened = pa.CompressedInputStream(opened, "zstd")
        stream: _Opened = opened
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


class _Gunzipped:
    """Decompresses gzip data.

    Unlike pyarrow, it accepts files that have several gzip members with zero padding. Corrupt data
    raises an OSError without an errno.
    """

    def __init__(self, opened: pa.NativeFile) -> None:
        self._opened = opened
        self._engine = zlib.decompressobj(wbits=31)
        self._waiting = b""

    def read(self, size: int) -> bytes:
        """Returns up to ``size`` bytes; empty only at the end."""
        while True:
            waiting = self._waiting or self._opened.read(_COMPRESSED_BYTES)
            is_end = not waiting
            if self._engine.eof:
                waiting = waiting.lstrip(b"\0")
                if is_end:
                    return b""
                if waiting:
                    self._engine = zlib.decompressobj(wbits=31)
            self._waiting = waiting
            data = self._decompressed(size) if not self._engine.eof else b""
            if data:
                return data
            if is_end and not self._engine.eof:
                raise OSError("it is cut off")

    def close(self) -> None:
        """Closes the file."""
        self._opened.close()

    def _decompressed(self, size: int) -> bytes:
        try:
            data = self._engine.decompress(self._waiting, size)
        except zlib.error as error:
            raise OSError(str(error)) from error
        self._waiting = self._engine.unused_data or self._engine.unconsumed_tail
        return data
