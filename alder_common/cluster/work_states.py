"""The states of alerts and erasures, as reported by statements, status and metrics."""

import enum
from typing import Final

from alder.v1.alert_pb2 import Alert

ALERT_PART: Final = "alert "
SINK_PART: Final = "sink "
ERASURE_PART: Final = "erasure "
"""A problem's ``part`` is one of these, followed by a name or the erasure's number."""
ALERT_STATES: Final = ("starting", "ok", "firing", "failed")


class WorkState(enum.StrEnum):
    """The ways in which an alert, a sink or an erasure can be unhealthy."""

    FAILED = "failed"
    """An alert's query fails."""
    STUCK = "stuck"
    """An alert is not being evaluated."""
    UNDELIVERABLE = "undeliverable"
    """An alert's webhook or a sink's target does not accept what it sends."""
    WAITING = "waiting"
    """An erasure has not finished, so the erased data may still be on disk."""


def is_sink(alert: Alert) -> bool:
    """True unless its target is a webhook."""
    return alert.definition.HasField("sink")


def sink_state(sink: Alert) -> str:
    """Returns starting, ok, paused, waiting (for its target) or failed."""
    if sink.is_paused:
        return "paused"
    if sink.state.error:
        return "waiting" if sink.state.is_target_down else "failed"
    return "ok" if sink.HasField("state") else "starting"


def alert_state(alert: Alert) -> str:
    """Returns one of :data:`ALERT_STATES`."""
    if not alert.HasField("state"):
        return "starting"
    return "failed" if alert.state.error else "firing" if alert.state.firing else "ok"
