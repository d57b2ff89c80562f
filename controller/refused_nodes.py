"""Refuses the heartbeats of nodes with another protocol, and lists them for the status."""

import logging
from collections.abc import Callable
from typing import Final

from alder.catalog.model import Node
from alder.protocol import PROTOCOL, protocol_mismatch
from alder.states.health import State
from alder.v1 import common_pb2
from alder_common.logs.repeats import ALWAYS
from controller.collections.requests import TEXT_CHARACTERS_MAX

logger = logging.getLogger(__name__)
REPORT_S: Final = 10.0
"""How long a node is listed after its last heartbeat. A refused node retries much sooner."""


class RefusedNodes:
    """The running nodes that have another protocol. Use it on one event loop."""

    def __init__(self, nodes_max: int, monotonic_s: Callable[[], float]) -> None:
        self._nodes_max = nodes_max
        self._monotonic_s = monotonic_s
        self._refused: dict[str, tuple[float, str]] = {}
        """The time and message of the last refusal, by node id."""

    def check(self, node: Node) -> None:
        """Raises AlderError(UNAVAILABLE) if a heartbeat comes from a node with another protocol."""
        name = node.node_id[:TEXT_CHARACTERS_MAX]
        if node.protocol == PROTOCOL:
            self._refused.pop(name, None)
            return
        error = protocol_mismatch(name, node.protocol, "the controller")
        self._forget_stopped()
        is_known = name in self._refused
        if is_known or len(self._refused) < self._nodes_max:
            self._refused[name] = self._monotonic_s(), error.message
            if not is_known:
                logger.warning("%s", error.message, extra=ALWAYS)
        raise error

    def problems(self) -> list[common_pb2.Problem]:
        """Returns a problem for each node that was refused recently."""
        self._forget_stopped()
        return [
            common_pb2.Problem(part=name, state=State.UNAVAILABLE, message=message)
            for name, (_, message) in sorted(self._refused.items())
        ]

    def _forget_stopped(self) -> None:
        since_s = self._monotonic_s() - REPORT_S
        self._refused = {name: last for name, last in self._refused.items() if last[0] > since_s}
