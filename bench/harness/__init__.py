"""Starts the systems under test, generates load, and measures their resource usage."""

import os
from contextlib import suppress
from typing import Any, Final

from alder.client.channel import Channel
from alder.dbapi_errors import NotSupportedError
from alder.rpc.methods import Method

_PLAIN_PATHS: Final = "BENCH_PLAIN_PATHS"
_NUMBERED, _ON_STREAM = Method.numbered, Channel.query


def call_plain_paths() -> None:
    """Makes the clients of this process and of its children omit the protocol number.

    Otherwise the server of an earlier release would refuse them. Queries use open streams where
    the server has them, so each release is measured as its own client calls it.
    """
    os.environ[_PLAIN_PATHS] = "1"
    Method.numbered = _numbered_if_repeated  # type: ignore[method-assign]
    Channel.query = _query  # type: ignore[method-assign]


def _numbered_if_repeated(self: Method) -> Method:
    return _NUMBERED(self) if self.path.endswith("Many") else self


def _query(self: Channel, request: Any, timeout_s: float | None) -> Any:
    if (has_streams := vars(self).get("has_streams")) is None:
        has_streams = False
        with suppress(NotSupportedError):
            has_streams = bool([*_ON_STREAM(self, type(request)(sql="SELECT 1"), timeout_s)])
        vars(self)["has_streams"] = has_streams
    if has_streams:
        return _ON_STREAM(self, request, timeout_s)
    return self.stream("Query.execute", request, timeout_s)


if _PLAIN_PATHS in os.environ:
    call_plain_paths()
