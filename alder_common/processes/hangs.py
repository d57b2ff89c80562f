"""Tells a hung process from one that a busy machine starves, and keeps hangs for ``alder status``.

The event loop of each server process counts beats. While the count stands still, an observer adds
up the time in which the process could have beaten. Time that it waits for a core or for the disk
does not count, because a restart would only add to the load.
"""

import enum
import mmap
import os
import struct
import sys
import time
import zlib
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

from alder.v1.common_pb2 import Hang

CHECK_S: Final = 1.0
"""The time between two beats, and between two looks at them."""
REPORT_S: Final = 5.0
"""A process that is silent for so long is reported as hung."""
RESTART_S: Final = 30.0
"""A process that is silent for so long is restarted."""
_RECENT_US: Final = 15 * 60 * 1_000_000
_SLOTS: Final = 256
_SLOT: Final = struct.Struct("qd?47s")
"""When a hang was last noted, how long it had lasted, whether it is over, and the process."""
_HANGS: Final = mmap.mmap(-1, _SLOTS * _SLOT.size)
"""Shared with forked processes, so that any process of a server can report for all of them."""


class RunState(enum.Enum):
    """What the operating system does with a process."""

    STOPPED = enum.auto()
    """A signal such as SIGSTOP has stopped it."""
    ASLEEP = enum.auto()
    """All its threads wait for something other than a core or the disk."""
    BUSY = enum.auto()
    """A thread runs, or waits for a core, the disk or a debugger."""


class Activity(NamedTuple):
    """The state of a process, and the CPU time that it has used."""

    state: RunState
    cpu_s: float


def activity_of(process_id: int, ignored_thread: int = 0) -> Activity:
    """Looks at a process. Where that is impossible, it seems starved, and so is never killed."""
    if sys.platform == "linux":
        with suppress(OSError, IndexError):
            root = Path(f"/proc/{process_id}")
            fields = _stat_fields(root)
            cpu_s = (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")
            states = set()
            for thread in (root / "task").iterdir():
                with suppress(OSError, IndexError):
                    if int(thread.name) != ignored_thread:
                        states.add(_stat_fields(thread)[0])
            if b"T" in states:
                return Activity(RunState.STOPPED, cpu_s)
            return Activity(RunState.ASLEEP if states == {b"S"} else RunState.BUSY, cpu_s)
    return Activity(RunState.BUSY, 0.0)


def _stat_fields(folder: Path) -> list[bytes]:
    """The fields of a ``stat`` file after the command, which may contain spaces."""
    return (folder / "stat").read_bytes().rpartition(b")")[2].split()


class Silence:
    """For how long a process has not beaten although it could have. Does no I/O."""

    def __init__(self) -> None:
        self.seconds = 0.0
        self._before: tuple[float, Activity] | None = None

    def add(self, now_s: float, activity: Activity, is_starting: bool = False) -> None:
        """Adds the time since the last call.

        A process that ``is_starting`` may block its event loop for any time, as by a recovery.
        """
        before, self._before = self._before, (now_s, activity)
        if before is None:
            return
        # After a longer gap, the observer itself was stopped or starved.
        elapsed_s = min(now_s - before[0], 2 * CHECK_S)
        if activity.state is RunState.STOPPED:
            self.seconds += elapsed_s
        elif is_starting:
            self.seconds = 0.0
        elif activity.state is RunState.ASLEEP:
            self.seconds += elapsed_s
        else:
            self.seconds += max(0.0, min(elapsed_s, activity.cpu_s - before[1].cpu_s))


def note_hang(process: str, silent_s: float, is_over: bool) -> None:
    """Keeps the newest hang of a process for ``alder status``."""
    name = process.encode()
    offset = zlib.crc32(name) % _SLOTS * _SLOT.size
    _SLOT.pack_into(_HANGS, offset, time.time_ns() // 1_000, silent_s, is_over, name)


def recent_hangs(now_us: int) -> Iterator[Hang]:
    """Yields the processes of this server that hang, or did so recently."""
    for last_us, silent_s, is_over, name in _SLOT.iter_unpack(_HANGS[:]):
        if last_us and now_us - last_us < _RECENT_US:
            process = name.rstrip(b"\0").decode(errors="ignore")
            yield Hang(process=process, silent_s=silent_s, last_us=last_us, is_over=is_over)
