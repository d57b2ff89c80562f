"""Polls the files of one source: finds out which is which, and reads what is new. Blocks."""

import os
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import replace
from typing import Final

import pyarrow as pa

from alder.common_errors import over_limit
from alder.errors import AlderError
from tailer.sources.files.links import Links
from tailer.sources.files.listing import list_files
from tailer.sources.files.logs.model import GUESS, LogFormat
from tailer.sources.files.logs.streams import PAUSE_S
from tailer.sources.followed import positions
from tailer.sources.followed.batches import Batches, Writer
from tailer.sources.followed.held_lines import HeldLines
from tailer.sources.followed.open_file import OpenFile
from tailer.sources.followed.positions import Position

FILES_MAX: Final = 1_000
"""Each file is kept open, and each append stores the positions of all."""
REOPEN_S: Final = 30.0
"""A writer has switched to the new file if the rotated one has not changed for this long."""
FORGET_S: Final = 3_600.0
"""A position is kept for this long after its text has disappeared."""
_FileId = tuple[int, int]


class Follower:
    """Not thread-safe. If a result of :meth:`poll` can't be stored, start a new follower.

    ``problems``, ``warning`` and ``is_current`` describe the last poll.
    """

    def __init__(
        self,
        url: str,
        batches: Batches,
        state: bytes,
        clock: Callable[[], float] = time.monotonic,
        links: Links | None = None,
    ) -> None:
        self._url = url
        self._links = links or Links(url)
        self._batches = batches
        self._clock = clock
        self._started_s = self._now_s = clock()
        self._open: dict[_FileId, OpenFile] = {}
        self._known: dict[OpenFile, Position] = {}
        self._lost = dict.fromkeys(positions.decode(state), self._now_s)
        self._drained: dict[OpenFile, tuple[str, Writer]] = {}
        self._held: dict[OpenFile, HeldLines] = {}
        self.problems: list[str] = []
        self.warning = ""
        self.is_current = False
        self._has_moves = False

    def poll(self) -> Iterator[tuple[pa.Table | None, bytes]]:
        """Yields new records, each time with the state to store. Raises AlderError, OSError."""
        self._now_s, self.problems, self.is_current = self._clock(), [], False
        listed = self._list()
        self._refresh(listed)
        for file in list(filter(self._has_lost_lines, self._held)):
            with self._reporting(file.name):
                yield from self._read_held(file)
        new = self._identify(listed)
        for file in sorted([*self._known, *new], key=lambda one: one.status.st_mtime_ns):
            with self._reporting(file.name):
                if file not in new or file.read(0, len(new[file])) == new[file]:
                    yield from self._read(file)
        self.warning = self.warning or self._guess()
        if self._has_moves:
            yield None, self._state()
        self._release()

    def unread_bytes(self) -> int:
        """What the uncompressed files had beyond their positions at the last poll."""
        return sum(
            max(file.status.st_size - position.offset, 0)
            for file, position in self._known.items()
            if not file.is_compressed
        )

    def close(self) -> None:
        """Closes all files."""
        while self._open:
            self._open.popitem()[1].close()

    def _guess(self) -> str:
        options = self._batches.options
        warnings = (
            (one.name, LogFormat.restored(one.format, options).warning)
            for one in self._known.values()
            if GUESS in one.format
        )
        return next((f"in {name!r}, {warning}" for name, warning in warnings if warning), "")

    def _list(self) -> dict[_FileId, str]:
        listing = list_files(self._url, FILES_MAX, self._links, is_growing=True)
        self.warning = listing.warning
        if listing.is_cut:
            raise over_limit(
                f"{self._url} matches more than {FILES_MAX} files, so none is followed; "
                "remove old files, or use several sources"
            )
        found: dict[_FileId, str] = {}
        for path in listing.files:
            with suppress(FileNotFoundError):
                found.setdefault(_id(os.stat(path)), path)
        return found

    def _refresh(self, listed: dict[_FileId, str]) -> None:
        if not (listed or self._open):
            self.problems.append(f"no file matches {self._url} yet, or none is accessible")
        for key in listed.keys() - self._open.keys():
            with self._reporting(listed[key]), suppress(FileNotFoundError):
                file = OpenFile(listed[key], self._links)
                if _id(file.status) == key:
                    self._open[key] = file
                else:
                    file.close()
        for key, file in self._open.items():
            file.refresh(listed.get(key, ""), self._now_s)

    def _identify(self, listed: dict[_FileId, str]) -> dict[OpenFile, bytes]:
        """Gives each position to the file with its text. Returns new texts, with their starts."""
        unknown = [one for one in self._unknown() if self._is_complete(one)]
        moved = positions.relocated(self._lost, unknown)
        known = self._known | dict(moved.values())
        lost = {one: at_s for one, at_s in self._lost.items() if one not in moved}
        new = positions.originals([one for one in unknown if one not in known], known)
        # If a rotation has interfered, a copy may pass for a new text. The next poll tries again.
        if (new or moved) and (
            self._list() != listed
            or not all(map(_has, known, known.values(), strict=True))
            or any(map(self._has_lost_lines, self._held))
            or positions.relocated(lost, new)
        ):
            return {}
        self._known, self._lost, self._has_moves, self.is_current = known, lost, bool(moved), True
        return new

    def _unknown(self) -> list[OpenFile]:
        """Takes the positions from truncated files, and returns the files that have none."""
        for file, position in list(self._known.items()):
            # The next poll needs the position of a file that was truncated during this one.
            if not (self._is_drained(file) or _has(file, position) or file in self._held):
                self._lost[self._known.pop(file)] = self._now_s
            elif position.name != file.name:
                self._known[file] = position.in_file(file)
        finished = {(one.inode, one.stamp): one for one in self._lost}
        for file in self._open.values():
            if file not in self._known and (same := finished.pop((file.inode, file.stamp), None)):
                self._known[file] = same
                del self._lost[same]
        return [one for one in self._open.values() if one not in self._known]

    def _is_complete(self, file: OpenFile) -> bool:
        """False while a file is being compressed. Finding that out takes a pass over it."""
        if file.is_compressed and file.changed_s == self._now_s > self._started_s + PAUSE_S:
            return False
        with self._reporting(file.name):
            file.size()
            return True
        return False

    def _read(self, file: OpenFile) -> Iterator[tuple[pa.Table, bytes]]:
        position = self._known.get(file) or Position(file.name, file.inode)
        if position.stamp == file.stamp or self._is_drained(file):
            return
        writer, size = self._writer(file), file.size()
        written_us = _written_us(file)
        self._hold(file, position)
        while position.offset < size:
            # The file may have grown while others were read.
            writer = Writer.ACTIVE if file.has_grown() else writer
            try:
                found = self._batches.after(position, file, writer, written_us, file.settled_bytes)
            except AlderError:
                self._held.pop(file, None)  # It is no log, and there may be many such files.
                raise
            if found is None or not found[1].is_in(file):
                break
            records, position = found
            position = self._known[file] = _stamped(position, file)
            yield records, self._state()
        if file in self._known:
            self._known[file] = _stamped(position, file)
            self._drained[file] = file.stamp, writer
        self._hold(file, position)

    def _hold(self, file: OpenFile, position: Position) -> None:
        """Keeps the lines after a position. If the file is truncated, the earlier copy stays."""
        held = None if file.is_compressed else HeldLines.after(position, file, _written_us(file))
        if self._has_lost_lines(file):
            return
        if held:
            self._held[file] = held
        else:
            self._held.pop(file, None)

    def _has_lost_lines(self, file: OpenFile) -> bool:
        with self._reporting(file.name):
            return file in self._held and not self._held[file].end.is_in(file)
        return False

    def _read_held(self, file: OpenFile) -> Iterator[tuple[pa.Table, bytes]]:
        """Reads the held lines of a truncated file, unless a copy of the file has them."""
        held = self._held.pop(file)
        position = self._known.get(file) or Position(file.name, file.inode)
        # A file that has lost only these lines continues at its position.
        if not held.follow(position) or (position.offset and position.is_in(file)):
            return
        others = (one for one in self._open.values() if one not in self._known)
        if any(not one.is_compressed and held.end.is_in(one) for one in others):
            return
        while found := self._batches.after(position, held, Writer.PAUSED, held.written_us):
            records, position = found
            self._known[file] = position
            yield records, self._state()

    def _writer(self, file: OpenFile) -> Writer:
        idle_s = self._now_s - file.changed_s
        is_rotated = not file.path or (file in self._known and self._known[file].is_rotated)
        if file.is_compressed or (is_rotated and idle_s >= REOPEN_S):
            return Writer.DONE
        return Writer.PAUSED if idle_s >= PAUSE_S else Writer.ACTIVE

    def _is_drained(self, file: OpenFile) -> bool:
        """True if reading again would find nothing. A recent stamp may hide a further change."""
        writer = self._writer(file)
        return writer > Writer.ACTIVE and self._drained.get(file) == (file.stamp, writer)

    def _release(self) -> None:
        for key, file in list(self._open.items()):
            if not file.path and self._now_s - file.changed_s >= REOPEN_S:
                self._open.pop(key).close()
                self._drained.pop(file, None)
                self._held.pop(file, None)
                if file in self._known:
                    self._lost[self._known.pop(file)] = self._now_s
        # A text may only seem to be gone, because its file or folder can't be read.
        since_s = float("-inf") if self.problems else self._now_s - FORGET_S
        kept = [(one, at_s) for one, at_s in self._lost.items() if at_s > since_s]
        self._lost = dict(kept[-FILES_MAX:])

    def _state(self) -> bytes:
        self._has_moves = False
        return positions.encode([*self._lost, *self._known.values()])

    @contextmanager
    def _reporting(self, name: str) -> Iterator[None]:
        """One bad file must not stop the others."""
        try:
            yield
        except OSError as error:
            self.problems.append(f"{name!r} can't be read: {error.strerror or error}")
        except AlderError as error:
            self.problems.append(f"{name!r} is not read: {error.message}")


def _id(status: os.stat_result) -> _FileId:
    return status.st_dev, status.st_ino


def _written_us(file: OpenFile) -> int:
    return file.status.st_mtime_ns // 1_000


def _has(file: OpenFile, position: Position) -> bool:
    return position.stamp == file.stamp or position.is_in(file)


def _stamped(position: Position, file: OpenFile) -> Position:
    is_finished = file.is_compressed and position.offset == file.size()
    return replace(position, stamp=file.stamp if is_finished else "")
