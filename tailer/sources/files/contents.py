"""Decides which bytes of a local file are complete, and reads exactly those.

A writer may pause in the middle of a record, and may append to a file after it was registered. So a
registered version of a file is its first bytes, with their checksum. It stays readable while the
file begins with these bytes, whatever its size and date.
"""

import errno
import glob
import os
import re
import stat
import time
from contextlib import suppress
from dataclasses import dataclass, field
from functools import cached_property, partial
from typing import Final, NamedTuple

import numpy as np
import orjson
import pyarrow as pa
import xxhash

from alder.catalog.file_blocks import ListedFile, time_us_of
from alder_common.file_identity import identity_of
from tailer.sources.files.links import Links
from tailer.sources.files.range_reader import RangeReader
from tailer.sources.files.storage import LocalFile, StoredFile, stored_file

UNFINISHED_S: Final = 3.0
"""A new file without a final line feed is read after this pause, because many programs omit it."""
GROWING_S: Final = 30.0
"""The same for the last line of a file that has grown."""
_BLOCK_BYTES: Final = 4 << 20
_HEAD_BYTES: Final = 4 << 10
_CHECKED_BYTES_MAX: Final = 256 << 20
"""A larger binary file gets no checksum. Such files don't grow, and a second read would be slow."""
_FIELD_BYTES_MAX: Final = 1 << 20
"""A quote that stays open for longer is taken for plain text, as in a log."""
_CONTROL: Final = re.compile(rb"[\x00-\x08\x0e-\x1a]")


class Content(NamedTuple):
    """The first bytes of a file."""

    size_bytes: int
    checksum: str
    is_text: bool

    @classmethod
    def parse(cls, text: str) -> Content | None:
        """The inverse of :meth:`text`; None for a file without a checksum."""
        if not text:
            return None
        size, checksum, kind = text.split(":")
        return cls(int(size), checksum, kind == "text")

    def text(self) -> str:
        """The form that the catalog stores."""
        return f"{self.size_bytes}:{self.checksum}:{'text' if self.is_text else 'binary'}"

    def begins(self, file: pa.NativeFile) -> bool:
        """True if an open file begins with these bytes."""
        return file.size() >= self.size_bytes and _checksum(file, self.size_bytes) == self.checksum


def registered_file(file: ListedFile, links: Links) -> StoredFile:
    """Opens the version of a file or object that was registered."""
    if content := Content.parse(file.content):
        return _FirstBytes(file.name, file.identity, content, LocalFile(file.name, links))
    return stored_file(file.name, file.identity, links)


@dataclass(slots=True)
class _FirstBytes:
    name: str
    registered: str
    content: Content
    file: LocalFile
    _checked: os.stat_result | None = None

    def identity(self) -> str:
        """The registered identity, as long as the file has the registered bytes."""
        status, checked = os.stat(self.name), self._checked
        if (identity := identity_of(status)) == self.registered:
            return identity
        # A file that keeps growing would otherwise be read again for each batch.
        is_same = checked is not None and (
            identity == identity_of(checked)
            or (status.st_ino == checked.st_ino and status.st_size > checked.st_size)
        )
        if not is_same:
            with self.file.open() as opened:
                if not self.content.begins(opened):
                    return identity
        self._checked = status
        return self.registered

    def open(self) -> pa.NativeFile:
        opened, size_bytes = self.file.open(), self.content.size_bytes
        if self.content.is_text or opened.size() != size_bytes:
            # This hides what has been appended.
            return pa.PythonFile(RangeReader(size_bytes, partial(_read_registered, opened)), "r")
        return opened


def _read_registered(file: pa.NativeFile, size: int, position: int) -> bytes:
    if position + size > file.size():
        raise OSError(errno.ESTALE, "the file has shrunk")
    return bytes(file.read_at(size, position))


class Taken(NamedTuple):
    """What can be read of a file now. ``has_grown``: it begins with its registered bytes."""

    content: str
    has_grown: bool = False


@dataclass(eq=False)
class Intake:
    """Examines the new and changed files of one search.

    ``since_s`` has the monotonic time at which each file was first listed with its identity.
    """

    links: Links
    since_s: dict[str, float] = field(default_factory=dict)

    def take(self, name: str, identity: str, is_settled: bool, earlier: str = "") -> Taken | None:
        """The complete part of a file; None if it has to be examined again. Raises OSError.

        ``is_settled``: two listings gave its identity. ``earlier`` is its registered content.
        """
        if not name.startswith("/"):  # An object appears whole.
            return Taken("") if is_settled else None
        size_bytes, known = int(identity.partition(":")[0]), Content.parse(earlier)
        with LocalFile(name, self.links).open() as file:
            if file.size() < size_bytes:
                return None
            head = file.read_at(_HEAD_BYTES, 0)
            is_text = not _CONTROL.search(head)
            is_written = not is_settled or self._has_writer(file)
            has_grown = known is not None and known.begins(file)
            if known and has_grown and known.size_bytes >= size_bytes:
                return Taken(earlier, True)
            if is_written and not (is_text and (has_grown or not earlier)):
                return None
            if not is_text and size_bytes > _CHECKED_BYTES_MAX:
                return Taken("")
            quiet_s = self._quiet_s(name, identity)
            if is_text and (is_written or (has_grown and quiet_s < GROWING_S)):
                size_bytes = _records_end(file, head, size_bytes)
                if size_bytes <= (known.size_bytes if known else 0):
                    return None
            elif is_text and quiet_s < UNFINISHED_S and not _ends_record(file, head, size_bytes):
                return None
            content = Content(size_bytes, _checksum(file, size_bytes), is_text)
        return Taken(content.text(), has_grown)

    def _quiet_s(self, name: str, identity: str) -> float:
        """A date in the future must not hold a file back, so the time of listing counts too."""
        now_s = time.monotonic()
        return max(time.time() - time_us_of(identity) / 1e6, now_s - self.since_s.get(name, now_s))

    def _has_writer(self, file: pa.NativeFile) -> bool:
        status = os.fstat(file.fileno())
        return (status.st_dev, status.st_ino) in self._written

    @cached_property
    def _written(self) -> set[tuple[int, int]]:
        """The files that are open for writing, as far as Linux shows that to this process."""
        written = set()
        for descriptor in glob.iglob("/proc/[0-9]*/fd/*"):
            with suppress(OSError):
                if os.lstat(descriptor).st_mode & stat.S_IWUSR:
                    status = os.stat(descriptor)
                    written.add((status.st_dev, status.st_ino))
        return written


def _checksum(file: pa.NativeFile, size_bytes: int) -> str:
    hasher = xxhash.xxh3_64()
    for begin in range(0, size_bytes, _BLOCK_BYTES):
        hasher.update(file.read_at(min(_BLOCK_BYTES, size_bytes - begin), begin))
    return hasher.hexdigest()


def _is_json(head: bytes) -> bool:
    return head.lstrip().startswith((b"{", b"["))


def _ends_record(file: pa.NativeFile, head: bytes, size_bytes: int) -> bool:
    last = file.read_at(1, size_bytes - 1) if size_bytes else b"\n"
    return last in (b"\r\n}]" if _is_json(head) else b"\r\n")


def _records_end(file: pa.NativeFile, head: bytes, size_bytes: int) -> int:
    """The end of the last complete line, unless that ends inside a quoted field."""
    end, last_end, is_quoted, has_fields = 0, 0, False, not _is_json(head)
    for begin in range(0, size_bytes, _BLOCK_BYTES):
        block = np.frombuffer(file.read_at(min(_BLOCK_BYTES, size_bytes - begin), begin), np.uint8)
        feeds = np.flatnonzero(block == ord("\n"))
        last_end = begin + int(feeds[-1]) + 1 if len(feeds) else last_end
        quotes = np.flatnonzero(block == ord('"')) if has_fields else feeds[:0]
        if len(feeds := feeds[quotes.searchsorted(feeds) % 2 == is_quoted]):
            end = begin + int(feeds[-1]) + 1
        is_quoted ^= len(quotes) % 2 == 1
    if last_end - end > _FIELD_BYTES_MAX:
        return last_end
    if not has_fields and size_bytes - end <= _BLOCK_BYTES:
        with suppress(orjson.JSONDecodeError):
            if isinstance(orjson.loads(file.read_at(size_bytes - end, end)), dict | list):
                return size_bytes
    return end
