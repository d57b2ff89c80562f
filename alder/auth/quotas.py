"""Quotas: limits that are set on a role, and apply to each of its users separately."""

from collections.abc import Iterable
from dataclasses import asdict, astuple, dataclass, fields
from typing import Final

from alder.common_errors import invalid
from alder.errors import AlderError, Reason
from alder.v1 import access_pb2

QUOTA_KEY: Final = "quota"
"""The key in an error's metadata that names the exceeded quota, as a field of :class:`Quotas`."""
_RANGES: Final = {
    "concurrent_queries": (1, 1_000_000),
    "query_time_s": (0.1, 1_000_000_000),
    # With less memory DuckDB fails even on small joins.
    "query_memory_bytes": (32 << 20, 1 << 50),
    "append_bytes_per_s": (1_000, 1 << 50),
    "collections": (1, 1_000_000),
    "alerts": (1, 1_000_000),
    "stored_bytes": (1_000_000, 1 << 60),
}


@dataclass(frozen=True, slots=True)
class Quotas:
    """The quotas of a role or a user. 0 means no quota."""

    concurrent_queries: int = 0
    query_time_s: float = 0.0
    query_memory_bytes: int = 0
    append_bytes_per_s: int = 0
    collections: int = 0
    alerts: int = 0
    stored_bytes: int = 0

    @classmethod
    def from_proto(cls, message: access_pb2.Quotas) -> "Quotas":
        return cls(*(getattr(message, one.name) for one in fields(cls)))

    def to_proto(self) -> access_pb2.Quotas:
        return access_pb2.Quotas(**asdict(self))


NO_QUOTAS: Final = Quotas()


def combined(of_roles: Iterable[Quotas]) -> Quotas:
    """The quotas of a user with several roles: for each quota, the largest value that one sets.

    A role without the quota does not lift it. Otherwise granting a privilege through a new role
    would remove the user's limits.
    """
    return Quotas(*map(max, zip(*map(astuple, of_roles), strict=True)))


def quota_reached(user: str, quotas: Quotas, name: str, usage: str, advice: str) -> AlderError:
    """The error for a quota that a retry does not help with. ``usage`` follows the user's name."""
    message = (
        f"{user} {usage}, and so has reached the quota {name} ({getattr(quotas, name):,}); "
        f"{advice}, or ask an admin to raise the quota"
    )
    return AlderError(Reason.LIMIT, message, None, **{QUOTA_KEY: name})


def check_quota(name: str, value: float) -> None:
    """Raises AlderError(INVALID_ARGUMENT) unless the quota can be set to this value."""
    low, high = _RANGES[name]
    if value != 0 and not low <= value <= high:
        raise invalid(
            f"the quota {name} can't be {value:,}; use {low:,} to {high:,}, or 0 for no quota"
        )
