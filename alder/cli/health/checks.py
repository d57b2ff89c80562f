"""Checks each node's disks, memory, open files, clock, version, certificates, loops and hangs."""

import enum
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Final

from alder.states.lag import US_PER_S
from alder.v1.common_pb2 import Certificate, Disk, Hang, LoopFailure, Machine

DISK_SHARE_MIN: Final = 0.1
DISK_BYTES_MIN: Final = 256 << 20
"""The free disk space below which leaves stop accepting rows, by default.

The disk check fails below this amount, and warns below twice this amount.
"""
DISK_FULL_IN_S_MIN: Final = 86_400
MEMORY_SHARE_MIN: Final = 0.05
FILES_SHARE_MAX: Final = 0.8
FILES_MIN: Final = 4_096
CLOCK_OFF_S_MAX: Final = 1.0
CERTIFICATE_DAYS_MIN: Final = 14


class Level(enum.IntEnum):
    """The severity of a check's result.

    ``WARNING`` means that a problem will cause harm later. ``FAILED`` means that a problem causes
    harm now.
    """

    OK = 0
    WARNING = 1
    FAILED = 2


@dataclass(frozen=True, slots=True)
class Finding:
    """The result of one check on a node. If there is a problem, ``message`` ends with advice."""

    check: str
    level: Level
    node: str
    message: str

    def __str__(self) -> str:
        return f"{self.node}: {self.message}" if self.node else self.message


def of_machines(machines: Sequence[Machine]) -> Iterator[Finding]:
    """Runs all checks on the machines. Each clock is compared with the first machine's clock."""
    for one in machines:
        yield from (_disk(one.node, disk) for disk in one.disks)
        if one.memory_bytes:
            yield _memory(one)
        if one.open_files_max:
            yield _open_files(one)
        yield from (_certificate(one, certificate) for certificate in one.certificates)
        yield from (_loop_failure(one, failure) for failure in one.loop_failures)
        yield from (_hang(one, hang) for hang in one.hangs)
    for one in machines[1:]:
        yield clock(one.node, one.clock_ahead_us, machines[0].node)
    if machines:
        yield _versions(machines)


def clock(node: str, ahead_us: int, other: str) -> Finding:
    """Checks the clock skew between the machines ``node`` and ``other``.

    The clock of ``node`` is ``ahead_us`` microseconds ahead of the other clock.
    """
    off_s = abs(ahead_us) / US_PER_S
    way = "ahead of" if ahead_us > 0 else "behind"
    is_off = off_s > CLOCK_OFF_S_MAX
    fact = f"its clock {f'is {off_s:,.1f} s {way}' if is_off else 'agrees with'} that of {other}"
    return _finding("clocks", node, fact, "synchronise both clocks with NTP", is_off)


def _finding(
    check: str, node: str, fact: str, remedy: str, warns: bool, fails: bool = False
) -> Finding:
    level = Level.FAILED if fails else Level.WARNING if warns else Level.OK
    return Finding(check, level, node, f"{fact}; {remedy}" if level else fact)


def _disk(node: str, disk: Disk) -> Finding:
    if not disk.writable:
        message = f"{disk.path} is not a writable directory; check its owner and mount options"
        return Finding("disk", Level.FAILED, node, message)
    fact = f"{_size(disk.free_bytes)} of {_size(disk.size_bytes)} free for {disk.path}"
    is_low = disk.free_bytes < max(disk.size_bytes * DISK_SHARE_MIN, 2 * DISK_BYTES_MIN)
    is_full = disk.free_bytes < DISK_BYTES_MIN
    remedy = "free some space, or grow the disk"
    if disk.HasField("full_in_s"):
        fact += f", full in {full_in_text(disk)} at the current rate"
        is_low |= disk.full_in_s < DISK_FULL_IN_S_MIN
    return _finding("disk", node, fact, remedy, is_low, is_full)


def full_in_text(disk: Disk) -> str:
    """Formats the time until a disk is full, such as "about 5 hours"; empty without a forecast."""
    if not disk.HasField("full_in_s"):
        return ""
    for unit, unit_s in (("days", 86_400), ("hours", 3_600), ("minutes", 60)):
        if disk.full_in_s >= 2 * unit_s:
            return f"about {disk.full_in_s / unit_s:,.0f} {unit}"
    return "about a minute"


def _memory(machine: Machine) -> Finding:
    left, whole = machine.memory_available_bytes, machine.memory_bytes
    fact = f"{_size(left)} of {_size(whole)} of memory available"
    remedy = "add memory, or lower the memory limits of caches and queries"
    return _finding("memory", machine.node, fact, remedy, left < whole * MEMORY_SHARE_MIN)


def _open_files(machine: Machine) -> Finding:
    used, limit = machine.open_files, machine.open_files_max
    fact = f"{used:,} of {limit:,} files open"
    remedy = "raise the hard limit (`ulimit -Hn`, LimitNOFILE of systemd): a shard needs about 16"
    is_low = limit < FILES_MIN or used > limit * FILES_SHARE_MAX
    return _finding("open files", machine.node, fact, remedy, is_low)


def _certificate(machine: Machine, certificate: Certificate) -> Finding:
    days = (certificate.expires_us - machine.time_us) / US_PER_S / 86_400
    state = f"expires in {days:,.1f} days" if days > 0 else "has expired"
    fact = f"{certificate.path} {state if certificate.expires_us else 'is unreadable'}"
    remedy = "replace the certificate file; no restart is needed"
    return _finding(
        "certificates", machine.node, fact, remedy, days < CERTIFICATE_DAYS_MIN, days <= 0
    )


def _loop_failure(machine: Machine, failure: LoopFailure) -> Finding:
    process = f" in query process {failure.query_process}" if failure.query_process else ""
    times = f" {failure.count:,} times, most recently" if failure.count > 1 else ""
    ago_s = max(machine.time_us - failure.last_us, 0) / US_PER_S
    message = (
        f"the background loop '{failure.loop}'{process} failed{times} {ago_s:,.0f} s ago "
        f"({failure.error}) and was restarted; see the node's log for the cause"
    )
    return Finding("background loops", Level.WARNING, machine.node, message)


def _hang(machine: Machine, hang: Hang) -> Finding:
    if hang.is_over:
        ago_s = max(machine.time_us - hang.last_us, 0) / US_PER_S
        message = (
            f"the process {hang.process} hung for {hang.silent_s:,.0f} s until {ago_s:,.0f} s ago, "
            "and runs again; see the node's log"
        )
        return Finding("processes", Level.WARNING, machine.node, message)
    message = (
        f"the process {hang.process} has hung for {hang.silent_s:,.0f} s; it is restarted "
        "automatically if that lasts"
    )
    return Finding("processes", Level.FAILED, machine.node, message)


def _versions(machines: Sequence[Machine]) -> Finding:
    nodes = {one.version: one.node for one in machines}
    if len(nodes) == 1:
        return Finding("versions", Level.OK, "", f"Alder {machines[0].version}")
    fact = ", ".join(f"{node} runs {version}" for version, node in sorted(nodes.items()))
    return Finding("versions", Level.WARNING, "", f"{fact}; finish the upgrade")


def _size(size_bytes: int) -> str:
    return f"{size_bytes / 2**30:,.1f} GiB" if size_bytes >> 30 else f"{size_bytes >> 20} MiB"
