"""Decides which alerts can't notify anybody. Does no I/O."""

from collections.abc import Iterator
from typing import Final

from alder.v1.alert_pb2 import Alert
from alder.v1.common_pb2 import Problem
from alder_common.cluster.work_states import ALERT_PART, SINK_PART, WorkState, is_sink

START_S_MAX: Final = 15.0
SILENT_S_MAX: Final = 180.0
"""How long an alert may go without a result. A slow query pauses for minutes between its runs."""


def problems_of(alert: Alert, silent_s: float) -> Iterator[Problem]:
    """The problems of an alert that was last created or evaluated ``silent_s`` seconds ago.

    Messages leave out the alert's errors, which can quote its data.
    """

    def problem(state: WorkState, message: str) -> Problem:
        return Problem(part=f"{ALERT_PART}{alert.name}", state=state, message=message)

    if is_sink(alert):
        yield from _problems_of_sink(alert, silent_s)
        return
    if alert.state.error:
        yield problem(
            WorkState.FAILED, "its query fails, so it can't fire; SHOW ALERTS has the error"
        )
    if alert.delivery_error:
        message = "its notifications can't be delivered, and are retried; SHOW ALERTS has the error"
        yield problem(WorkState.UNDELIVERABLE, message)
    limit_s = SILENT_S_MAX if alert.HasField("state") else START_S_MAX
    if silent_s > limit_s and not (alert.state.error or alert.delivery_error):
        message = (
            f"its query has had no result for over {limit_s:g} s, so it can't fire; check that an "
            "aggregator is running, and that the query works"
        )
        yield problem(WorkState.STUCK, message)


def _problems_of_sink(sink: Alert, silent_s: float) -> Iterator[Problem]:
    if sink.is_paused:
        return
    if sink.state.is_target_down:
        state, why = WorkState.UNDELIVERABLE, "it waits for its target"
    elif sink.state.error:
        state, why = WorkState.FAILED, "its query fails"
    elif silent_s > SILENT_S_MAX:
        state, why = WorkState.STUCK, f"it has had no result for over {SILENT_S_MAX:g} s"
    else:
        return
    message = f"{why}, and keeps the history of its collections meanwhile; see SHOW SINKS"
    yield Problem(part=f"{SINK_PART}{sink.name}", state=state, message=message)
