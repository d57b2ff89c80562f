"""Measures the local machine: disks, memory, open files, the clock, certificates.

``alder status``, ``alder doctor`` and the metrics all use this module. Values that the system does
not report stay 0.
"""

import asyncio
import os
import shutil
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from alder.config import SYSTEM_CA
from alder.runtime.disk_forecast import Sample, full_in_s, with_sample
from alder.runtime.resources import memory
from alder.runtime.supervisor import recent_failures
from alder.v1 import common_pb2

DISK_SAMPLE_INTERVAL_S: Final = 10.0


@dataclass(slots=True)
class Host:
    """The machine that this node runs on: the node's name and version, and the paths to measure.

    A path that is an empty string is not measured.
    """

    node: str = ""
    data: str = ""
    certificates: Sequence[str] = ()
    version: str = ""
    _free_space: Mapping[str, Sequence[Sample]] = field(default_factory=dict, init=False)

    def use(self, node: str, data: str, *certificates: str) -> None:
        """Sets the node's name, data directory and certificate files.

        A server calls this once, before it forks.
        """
        self.node, self.data, self.certificates = node, data, certificates

    def sample_disks(self, now_s: float) -> None:
        """Records the free space of each disk for the forecast. This call blocks."""
        # The mapping is replaced and never changed, because other threads read it.
        self._free_space = {
            disk.path: with_sample(self._free_space.get(disk.path, ()), now_s, disk.free_bytes)
            for disk in _disks(Path(self.data).absolute())
        }

    def measure(self) -> common_pb2.Machine:
        """Measures the machine's resources. Don't call this on the event loop: it reads files."""
        machine = common_pb2.Machine(node=self.node, version=self.version)
        with suppress(ImportError):  # `alder doctor` also runs on Windows, which lacks this module.
            import resource

            machine.open_files_max = max(resource.getrlimit(resource.RLIMIT_NOFILE)[1], 0)
        with suppress(OSError):
            machine.open_files = len(os.listdir("/proc/self/fd"))
        with suppress(OSError, KeyError):
            machine.memory_available_bytes, machine.memory_bytes = memory()
        if self.data:
            machine.disks.extend(_disks(Path(self.data).absolute()))
        for disk in machine.disks:
            if (left_s := full_in_s(self._free_space.get(disk.path, ()))) is not None:
                disk.full_in_s = left_s
        for path in sorted(set(self.certificates) - {"", SYSTEM_CA}):
            machine.certificates.append(_certificate(path))
        machine.time_us = time.time_ns() // 1_000
        machine.loop_failures.extend(recent_failures(machine.time_us))
        return machine


THIS_HOST: Final = Host()


async def sample_disks_forever() -> None:
    """Samples this node's disks, if it has a data directory, until the task is cancelled."""
    while THIS_HOST.data:
        await asyncio.to_thread(THIS_HOST.sample_disks, time.monotonic())
        await asyncio.sleep(DISK_SAMPLE_INTERVAL_S)


async def machine_if(asked: bool) -> common_pb2.Machine | None:
    """Measures this machine's resources if ``asked`` is True; otherwise returns None."""
    return await asyncio.to_thread(THIS_HOST.measure) if asked else None


def clock_ahead_us(read_us: int, asked_us: int, answered_us: int) -> int:
    """Estimates how far a remote clock is ahead of the local clock; negative if it is behind.

    ``read_us`` is the remote clock's reading. ``asked_us`` and ``answered_us`` are the local times
    of the request and the response. The result is the smallest skew that is consistent with these
    times: 0 if the reading lies between them. So a slow response is not mistaken for skew.
    """
    return read_us - min(max(read_us, asked_us), answered_us)


def _disks(data: Path) -> Iterator[common_pb2.Disk]:
    """Yields the usage of each disk that holds the data directory or one of its subdirectories.

    If the data directory does not exist yet, its nearest existing parent is measured.
    """
    places = {data: next(filter(os.path.exists, (data, *data.parents)))}
    with suppress(OSError):
        places |= {one: one for one in sorted(data.iterdir()) if one.is_dir()}
    devices = set()
    for path, existing in places.items():
        with suppress(OSError):
            if (device := existing.stat().st_dev) not in devices:
                devices.add(device)
                usage = shutil.disk_usage(existing)
                yield common_pb2.Disk(
                    path=os.fsencode(path).decode(errors="replace"),
                    free_bytes=usage.free,
                    size_bytes=usage.used + usage.free,
                    writable=existing.is_dir() and os.access(existing, os.W_OK),
                )


def _certificate(path: str) -> common_pb2.Certificate:
    from cryptography import x509  # Imported late: only servers with TLS need it.

    found = common_pb2.Certificate(path=path)
    with suppress(OSError, ValueError):
        inside = x509.load_pem_x509_certificates(Path(path).read_bytes())
        # A chain expires with its earliest certificate. In a bundle of CAs, an old and unused one
        # may expire without harm.
        is_chain = any(one.issuer != one.subject for one in inside)
        ends = (min if is_chain else max)(one.not_valid_after_utc for one in inside)
        found.expires_us = round(ends.timestamp() * 1e6)
    return found
