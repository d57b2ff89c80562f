"""Reports how each query ended: in the server's log, in the metrics and in the query's trace."""

import asyncio
import logging
import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from aggregator.execution.model import Run
from alder.common_errors import level_of
from alder.errors import AlderError, Reason
from alder.rpc.plan_classes import PlanClass
from alder.v1 import query_pb2
from alder_common.logs.queries import QUERY_ID
from alder_common.rpc.caller import CALLER, IDENTITY
from alder_common.telemetry import metrics
from alder_common.telemetry.latency import LATENCIES, Timed
from alder_common.traces import server_span

logger = logging.getLogger(__name__)
SQL_CHARACTERS_MAX: Final = 200
ANSWERED: Final = "answered"
_OUTCOMES: Final = {
    Reason.CANCELLED: "cancelled",
    Reason.DEADLINE: "timeout",
    **dict.fromkeys((Reason.OVERLOADED, Reason.QUARANTINED), "refused"),
    **dict.fromkeys((Reason.UNAVAILABLE, Reason.CORRUPT, Reason.INTERNAL), "failed"),
    **dict.fromkeys((Reason.NOT_OWNER, Reason.SCHEMA_CHANGED, Reason.IDENTITY_CHANGED), "failed"),
}
"""Maps error reasons to outcome labels.

A reason that is not listed gets the label `invalid`, which needs no alert.
"""
_CLASSES: Final[dict[PlanClass | None, tuple[str, Timed]]] = {
    None: ("none", Timed.ANSWER_NONE),
    **{one: (one.label, Timed[f"ANSWER_{one.name}"]) for one in PlanClass},
}


@contextmanager
def observed(run: Run) -> Iterator[None]:
    """Wraps a whole query to log and measure it. Adds the query id to its errors and log lines."""
    QUERY_ID.set(run.query_id)
    outcome = ANSWERED  # also if the client closes the result stream early
    with server_span("alder.query", run.request.traceparent, run.query_id) as span:
        metrics.ACTIVE_QUERIES.add(1)
        try:
            yield
            _log(run, logging.DEBUG, "was answered")
        except asyncio.CancelledError:
            outcome = "timeout" if time.monotonic() >= run.deadline_s else "cancelled"
            _log(run, logging.INFO, "ended: its client disconnected or timed out")
            raise
        except Exception as error:
            outcome = _failed(run, error)
            raise
        finally:
            plan_class, timed = _CLASSES[run.prepared.outline.plan_class if run.prepared else None]
            metrics.ACTIVE_QUERIES.add(-1)
            metrics.QUERIES.add(1, outcome, plan_class)
            if outcome == ANSWERED:
                LATENCIES.observe(timed, _since(run.begun_s))
            if span is not None:
                span.set_attributes(_attributes(run, outcome, plan_class))


def fields_of(run: Run, sql_characters_max: int = SQL_CHARACTERS_MAX) -> dict[str, object]:
    """The structured fields that identify a query in a log line."""
    return {
        "query_id": run.query_id,
        "user": IDENTITY.get().user,
        "client": CALLER.get(),
        "sql": run.sql[:sql_characters_max],
    }


def log_missing_shards(trailer: query_pb2.ExecuteTrailer) -> None:
    """Logs a warning if a query's result lacks shards.

    The client allowed an incomplete result, but an operator should still find out why shards are
    missing.
    """
    if incomplete := [read for read in trailer.collections if read.shards_missing]:
        metrics.PARTIAL_ANSWERS.add(1)
        for read in incomplete:
            first = read.shards_missing[0]
            logger.warning(
                "a query returned an incomplete result: %d shards of %s are missing; the first "
                "is shard %d on %s: %s",
                len(read.shards_missing),
                read.collection,
                first.shard,
                first.leaf,
                first.reason,
            )


def _failed(run: Run, error: Exception) -> str:
    """Logs and counts a failure, and returns its outcome label.

    An exception other than AlderError is not logged here, because the server that accepted the call
    logs it.
    """
    reason = Reason.INTERNAL
    if isinstance(error, AlderError):
        reason = error.reason
        error.metadata["query_id"] = run.query_id
        level = level_of(error)
        # The message for a mistake in the statement often quotes a value, and the client has it.
        _log(run, level, f"failed: {error}" if level > logging.DEBUG else "failed", reason.value)
    metrics.QUERY_ERRORS.add(1, reason)
    return _OUTCOMES.get(reason, "invalid")


def _log(run: Run, level: int, how: str, reason: str = "") -> None:
    if logger.isEnabledFor(level):
        fields = {**fields_of(run), "reason": reason}
        logger.log(level, "after %.3f s a query %s", _since(run.begun_s), how, extra=fields)


def _attributes(run: Run, outcome: str, plan_class: str) -> dict[str, str | int]:
    return {
        "alder.outcome": outcome,
        "alder.plan_class": plan_class,
        "alder.plan_us": run.plan_us,
        "alder.leaves_us": run.scatter_us,
        "alder.finish_us": run.finish_us,
    }


def _since(begun_s: float) -> float:
    return time.monotonic() - begun_s
