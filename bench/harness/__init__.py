"""Starts the systems under test, generates load, and measures their resource usage."""

import os
from typing import Final

from alder.rpc.methods import Method

_PLAIN_PATHS: Final = "BENCH_PLAIN_PATHS"


def call_plain_paths() -> None:
    """Makes the clients of this process and of its children omit the protocol number.

    Otherwise the server of an earlier release would refuse them.
    """
    os.environ[_PLAIN_PATHS] = "1"
    Method.numbered = lambda self: self  # type: ignore[method-assign]


if _PLAIN_PATHS in os.environ:
    call_plain_paths()
