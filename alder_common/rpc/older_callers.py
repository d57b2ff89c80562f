"""Decides what a caller with an older protocol, or without a number, may do.

Such a caller may be a client, which keeps working, or a node, which is refused
(:mod:`alder.protocol`). The methods that it calls show which of them it is.
"""

from collections.abc import Callable
from functools import partial
from typing import Any, Final

from alder.protocol import protocol_mismatch

HEARTBEAT: Final = "/alder.v1.Catalog/Heartbeat"
"""Served to all protocols, because the controller refuses it itself and notes the node."""
_WATCH: Final = "/alder.v1.Catalog/Watch"
_FOR_CLIENTS: Final = tuple(
    f"/alder.v1.{prefix}"
    for prefix in (
        "Access/", "Appends/", "Cluster/", "Json/", "Query/",
        "Log/Append", "Log/Offsets", "Log/Producer",
        "Catalog/ChangeSources", "Catalog/CreateCollection", "Catalog/DropCollection",
        "Catalog/Mirror", "Catalog/Rebuild",
    )
)  # fmt: skip
Call = Callable[..., Any]


def for_older_callers(path: str, call: Call) -> Call | None:
    """The implementation of a method that older callers get; None if they are refused."""
    if path == _WATCH:
        return partial(_watch_briefly, call)
    return call if path == HEARTBEAT or path.startswith(_FOR_CLIENTS) else None


def _watch_briefly(watch: Call, request: Any, timeout_s: float | None = None) -> Any:
    """A client reads one snapshot. A node follows the catalog, and would act on what it misread."""
    if timeout_s is None:
        raise protocol_mismatch("the caller", None, "the node that it called")
    return watch(request, timeout_s=timeout_s)
