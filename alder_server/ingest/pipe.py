"""Reads bytes from a pipe without waiting for more than has arrived."""

import io
import os
import select
import stat
import time
from typing import Final

BLOCK_BYTES: Final = 4 << 20


class Pipe:
    """A pipe, or whatever else stdin is. Implements StoredFile, but can be opened only once.

    ``head`` has the bytes that were read ahead to detect the format. ``is_live`` is false if all
    input is already there, as when stdin is a file.
    """

    def __init__(self, name: str, stream: io.BufferedReader) -> None:
        self.name = name
        self.head = b""
        self.has_ended = False
        self._stream = stream
        self._position = 0
        try:
            self.is_live = not stat.S_ISREG(os.fstat(stream.fileno()).st_mode)
        except io.UnsupportedOperation:
            self.is_live = False

    def gather(self, duration_s: float, size_max: int = BLOCK_BYTES) -> bytes:
        """Returns the bytes that arrive within this time, or sooner once there are enough."""
        deadline = time.monotonic() + duration_s
        data = bytearray()
        while not self.has_ended and len(data) < size_max:
            left_s = max(0.0, deadline - time.monotonic())
            if self.is_live and not select.select([self._stream], [], [], left_s)[0]:
                break
            data += self.receive()
        return bytes(data)

    def receive(self, size: int = BLOCK_BYTES) -> bytes:
        """Waits for the next bytes. Returns none at the end of the input."""
        data = b"" if self.has_ended else self._stream.read1(size)
        self.has_ended = not data
        return data

    def identity(self) -> str:
        """Returns a constant, because a pipe has no versions."""
        return self.name

    def open(self) -> Pipe:
        """Returns this object, because the pipe is already open."""
        return self

    def read(self, size: int) -> bytes:
        """Like :meth:`receive`, but begins with ``head``."""
        data = self.head[self._position : self._position + size] or self.receive(size)
        self._position += len(data)
        return data

    def seek(self, position: int) -> None:
        """Moves the read position. Works only within ``head``."""
        self._position = position

    def close(self) -> None:
        """Does nothing: the pipe stays open."""
