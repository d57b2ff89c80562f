"""An open log file, which stays readable when it is renamed or deleted.

Offsets count uncompressed bytes from the first one that is not zero: if a file is truncated under a
writer that does not append, the writer continues at its old offset, and zeros fill the gap.
"""

import errno
import os
from typing import Final

import pyarrow as pa

from tailer.sources.files.links import Links
from tailer.sources.files.logs.detection import HEAD_BYTES
from tailer.sources.files.logs.streams import PAUSE_S
from tailer.sources.followed.positions import TAIL_BYTES

_BLOCK_BYTES: Final = 1 << 16
_CODECS: Final = {b"\x1f\x8b": "gzip", b"\x28\xb5\x2f\xfd": "zstd"}


class OpenFile:
    """Implements ``positions.Text``. Methods raise OSError.

    ``stamp`` has the size and modification time, and ``changed_s`` is when it or the path changed.
    ``settled_bytes`` is a size that the text had at least a pause ago.
    """

    def __init__(self, path: str, links: Links) -> None:
        self._descriptor = links.open(path, os.O_RDONLY | os.O_NONBLOCK)
        self.status = os.fstat(self._descriptor)
        self.inode = self.status.st_ino
        self.path = self.name = self.stamp = ""
        self.last_path = path
        self.changed_s = 0.0
        self.settled_bytes = 0
        self._sample = 0.0, 0
        self._zeros = 0
        self._unpacked: _Unpacked | None = None

    def refresh(self, path: str, now_s: float) -> None:
        """Looks for changes. ``path`` is empty if the source's pattern no longer matches."""
        self.status = os.fstat(self._descriptor)
        stamp = f"{self.status.st_size}:{self.status.st_mtime_ns}"
        if stamp != self.stamp:
            magic = os.pread(self._descriptor, 4, 0)
            codec = _CODECS.get(magic) or _CODECS.get(magic[:2])
            self._unpacked = _Unpacked(self._descriptor, codec) if codec else None
        if (path, stamp) != (self.path, self.stamp):
            self.path, self.stamp, self.changed_s = path, stamp, now_s
            self.last_path = path or self.last_path
            self.name = os.fsencode(os.path.basename(path)).decode(errors="replace") or self.name
        size, (sampled_s, sampled) = self.status.st_size - self._zeros, self._sample
        if size < sampled:
            self.settled_bytes, self._sample = 0, (now_s, size)
        elif now_s - sampled_s >= PAUSE_S:
            self.settled_bytes, self._sample = sampled, (now_s, size)

    @property
    def is_compressed(self) -> bool:
        """True for gzip and zstd."""
        return self._unpacked is not None

    def has_grown(self) -> bool:
        """True if the size has changed since :meth:`refresh`."""
        return os.fstat(self._descriptor).st_size != self.status.st_size

    def size(self) -> int:
        """The current length of the text. Fails if a compressed file is incomplete."""
        if self._unpacked:
            return self._unpacked.size()
        return max(os.fstat(self._descriptor).st_size - self._start(), 0)

    def read(self, offset: int, size: int) -> bytes:
        """Reads ``size`` bytes, or fewer at the end."""
        if self._unpacked:
            return self._unpacked.read(offset, size)
        return os.pread(self._descriptor, size, self._start() + offset)

    def close(self) -> None:
        """Closes the file."""
        self._unpacked = None
        os.close(self._descriptor)

    def _start(self) -> int:
        if os.pread(self._descriptor, 1, 0) != b"\0":
            return 0
        around = os.pread(self._descriptor, 2, max(self._zeros - 1, 0))
        if not (self._zeros and len(around) == 2 and around[0] == 0 < around[1]):
            try:
                self._zeros = os.lseek(self._descriptor, 0, os.SEEK_DATA)
            except OSError as error:
                self._zeros = self.status.st_size if error.errno == errno.ENXIO else 0
            while (block := os.pread(self._descriptor, _BLOCK_BYTES, self._zeros))[:1] == b"\0":
                self._zeros += len(block) - len(block.lstrip(b"\0"))
        return self._zeros


class _Unpacked:
    """A compressed file. Reading before the previous read decompresses it from the start again."""

    def __init__(self, descriptor: int, codec: str) -> None:
        self._descriptor = descriptor
        self._codec = codec
        self._stream: pa.NativeFile | None = None
        self._head = b""
        self._buffer = bytearray()
        self._end = 0
        self._size: int | None = None
        self._damage = ""

    def size(self) -> int:
        while self._size is None:
            self._advance(self._end)
        return self._size

    def read(self, offset: int, size: int) -> bytes:
        end = offset + size if self._size is None else min(offset + size, self._size)
        if end <= len(self._head):
            return self._head[offset:end]
        if offset < self._end - len(self._buffer):
            self._stream, self._buffer, self._end = None, bytearray(), 0
        while self._end < end and self._end != self._size:
            self._advance(offset)
        self._drop_before(offset)
        begin = self._end - len(self._buffer)
        found = bytes(self._buffer[offset - begin : end - begin])
        if end <= HEAD_BYTES:  # Many old files are only compared, and must not keep a decoder.
            self._stream, self._buffer, self._end = None, bytearray(), 0
        return found

    def _advance(self, needed: int) -> None:
        if self._damage:
            raise OSError(self._damage)
        if self._stream is None:
            os.lseek(self._descriptor, 0, os.SEEK_SET)
            raw = os.fdopen(self._descriptor, "rb", buffering=0, closefd=False)
            self._stream = pa.CompressedInputStream(raw, self._codec)
        try:
            block = self._stream.read(_BLOCK_BYTES)
        except OSError as error:
            self._stream, self._buffer, self._end = None, bytearray(), 0
            self._damage = "" if error.errno else str(error)
            raise
        if not block:
            self._size = self._end
        block = block if self._end else block.lstrip(b"\0")
        if self._end == len(self._head) < HEAD_BYTES:
            self._head += block
        self._buffer += block
        self._end += len(block)
        self._drop_before(needed)
        if self._end == self._size:
            self._stream = None

    def _drop_before(self, offset: int) -> None:
        del self._buffer[: -(max(self._end - offset, 0) + TAIL_BYTES)]
