"""The protocol number, which keeps nodes that don't understand each other apart.

Nodes and the Python client append the number to the path of each gRPC method that they call, as in
``/alder.v1.Leaf/Apply.6``. So the check costs nothing, and holds for every call, even if another
release has taken over the address: a server without that number never runs the method.

The paths without a number serve programs that use gRPC directly, and the clients of protocol 5 and
lower. :mod:`alder_common.rpc.older_callers` says which methods they may call.
"""

from typing import Final

from alder.errors import AlderError, Reason

PROTOCOL: Final = 6
"""Raise it if a node of the last release would misread a message, or must not ignore a field."""
MISMATCH_KEY: Final = "protocol"
"""The metadata key that marks the error of :func:`protocol_mismatch`."""


def numbered_path(path: str) -> str:
    """The path under which this release calls a gRPC method."""
    return f"{path}.{PROTOCOL}"


def split_path(path: str) -> tuple[str, int | None]:
    """The plain path of a gRPC method, and the caller's protocol number if the path has one."""
    plain, _, number = path.rpartition(".")
    if number.isascii() and number.isdigit() and len(number) < 10:
        return plain, int(number)
    return path, None


def protocol_mismatch(peer: str, number: int | None, own: str) -> AlderError:
    """The error for a ``peer`` with another protocol; None stands for any earlier one.

    The reason is UNAVAILABLE, so that nodes keep retrying, and recover once all are upgraded.
    """
    theirs = f"{PROTOCOL - 1} or lower" if number is None else number
    return AlderError(
        Reason.UNAVAILABLE,
        f"{peer} uses protocol {theirs}, but {own} uses protocol {PROTOCOL}; stop all nodes, "
        "upgrade them all to the same release, and start them (see docs/operate/upgrade.md)",
        **{MISMATCH_KEY: str(PROTOCOL)},
    )
