"""The machine that this node runs on, with what only a running node knows about it."""

import asyncio
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from alder.system.machine import Host, measure_disks
from alder.v1 import common_pb2
from alder_common.host.disk_forecast import Sample, full_in_s, with_sample
from alder_common.processes.hangs import recent_hangs
from alder_common.tasks.supervisor import recent_failures

DISK_SAMPLE_INTERVAL_S: Final = 10.0


@dataclass
class NodeHost(Host):
    """Adds a forecast for each disk, failed background loops and hangs to the measurements."""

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
            for disk in measure_disks(Path(self.data).absolute())
        }

    def measure(self) -> common_pb2.Machine:
        """Measures the machine's resources. Don't call this on the event loop: it reads files."""
        machine = super().measure()
        for disk in machine.disks:
            if (left_s := full_in_s(self._free_space.get(disk.path, ()))) is not None:
                disk.full_in_s = left_s
        machine.loop_failures.extend(recent_failures(machine.time_us))
        machine.hangs.extend(recent_hangs(machine.time_us))
        return machine


THIS_HOST: Final = NodeHost()


async def sample_disks_forever() -> None:
    """Samples this node's disks, if it has a data directory, until the task is cancelled."""
    while THIS_HOST.data:
        await asyncio.to_thread(THIS_HOST.sample_disks, time.monotonic())
        await asyncio.sleep(DISK_SAMPLE_INTERVAL_S)


async def machine_if(asked: bool) -> common_pb2.Machine | None:
    """Measures this machine's resources if ``asked`` is True; otherwise returns None."""
    return await asyncio.to_thread(THIS_HOST.measure) if asked else None
