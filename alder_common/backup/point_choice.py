"""Chooses the server and the restore points that describe a time. Does no I/O."""

from collections.abc import Mapping, Sequence
from datetime import UTC, datetime
from typing import Final

from alder.common_errors import invalid
from alder.v1.storage_pb2 import OwnerRecord
from alder_common.backup.points import DROPPED, Point

SILENT_US: Final = 120_000_000
"""A server that has not written its record for so long is not running."""


def succession(servers: Mapping[str, OwnerRecord]) -> list[str]:
    """The first server, and each one that began after its predecessor had ended.

    The others ran beside one of these, as the test of a restore does.
    """
    line: list[str] = []
    for name in sorted(servers, key=lambda one: servers[one].created_us):
        if not line or servers[name].created_us > servers[line[-1]].written_us:
            line.append(name)
    return line


def server_at(servers: Mapping[str, OwnerRecord], at_us: int | None, wanted: str) -> str:
    """The server to restore. Raises AlderError(INVALID_ARGUMENT) unless that is clear."""
    known = "; ".join(
        f"{name} ran from {time_text(one.created_us)} to {time_text(one.written_us)}"
        for name, one in servers.items()
    )
    if wanted:
        if wanted not in servers:
            raise invalid(f"the store has no server {wanted}; {known or 'it has none'}")
        return wanted
    begun = {name: one for name, one in servers.items() if at_us is None or one.created_us <= at_us}
    chosen = (succession(begun) or succession(servers))[-1]
    last_us = max(one.written_us for one in (servers[chosen], *begun.values()))
    if min(last_us, at_us or last_us) > servers[chosen].written_us + SILENT_US:
        raise invalid(f"the store has servers that ran side by side: {known}. Choose with --of")
    if servers[chosen].went_back and len(begun) > 1:
        raise invalid(f"{chosen} was restored to an earlier state: {known}. Choose with --of")
    return chosen


def around(points: Sequence[Point], at_us: int | None) -> tuple[Point | None, Point | None]:
    """The last point up to a time, and the first one after it."""
    real = [one for one in points if one.definition != DROPPED]
    earlier = [one for one in real if at_us is None or one.saved_us <= at_us]
    later = [one for one in real if not earlier or one.number > earlier[-1].number]
    return earlier[-1] if earlier else None, later[0] if later else None


def time_text(at_us: int, is_exact: bool = False) -> str:
    """A time in UTC, as commands print and read it."""
    fraction = f".{at_us % 10**6:06}" if is_exact else ""
    return f"{datetime.fromtimestamp(at_us // 10**6, UTC):%Y-%m-%dT%H:%M:%S}{fraction}Z"
