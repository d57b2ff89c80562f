"""Sends all log output of a process to one handler, including warnings and uncaught exceptions."""

import asyncio
import logging
import os
import sys
import threading
import time
from typing import Any, Final

from alder.errors import AlderError, Reason
from alder_common.logs.lines import JsonLines, TextLines
from alder_common.logs.queries import add_query_id
from alder_common.logs.repeats import Repeats

logger = logging.getLogger(__name__)
SUMMARY_EVERY_S: Final = 60.0
_OWN_LOGGERS: Final = (
    "alder",
    "alder_common",
    "alder_log",
    "alder_server",
    "aggregator",
    "controller",
    "leaf",
    "tailer",
    "upgrade",
)
_INHERITED: Final = "ALDER_LOGS_OF_PARENT"
_REPEATS: Final = Repeats()


def configure_logs(form: str, level: str, node: str) -> None:
    """Sets up logging. ``form`` is ``"text"`` or ``"json"``.

    Repeated log lines are suppressed, except at the level ``debug``.
    """
    os.environ[_INHERITED] = f"{form} {level} {node}"
    # gRPC's core bypasses `logging`, and only writes what also reaches us as an error.
    os.environ.setdefault("GRPC_VERBOSITY", "NONE")
    handler = logging.StreamHandler()
    handler.setFormatter(JsonLines(node) if form == "json" else TextLines())
    handler.setLevel(level.upper())
    handler.addFilter(add_query_id)
    if level != "debug":
        handler.addFilter(_REPEATS)
    # Below WARNING, libraries log each of their requests.
    logging.basicConfig(level=logging.WARNING, handlers=[handler])
    for name in _OWN_LOGGERS:
        logging.getLogger(name).setLevel(level.upper())
    logging.captureWarnings(True)
    threading.excepthook = lambda lost: logger.error("a thread failed", exc_info=lost.exc_value)
    sys.unraisablehook = lambda lost: logger.error("a clean-up failed", exc_info=lost.exc_value)


def log_like_parent() -> None:
    """Applies the parent's logging settings in a spawned process.

    A forked process does not need this call, because it inherits the settings.
    """
    if inherited := os.environ.get(_INHERITED):
        configure_logs(*inherited.split(" ", 2))


async def summarize_repeats() -> None:
    """Logs a summary of suppressed lines, periodically and when the task is cancelled."""
    while True:
        try:
            await asyncio.sleep(SUMMARY_EVERY_S)
        finally:
            _REPEATS.summarize(time.time())


def log_lost_exception(loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
    """The exception handler for event loops. Logs failures of tasks that nobody awaits."""
    error = context.get("exception")
    if not isinstance(error, AlderError):
        logger.error("%s", context["message"], exc_info=error)
    elif error.reason not in (Reason.DEADLINE, Reason.CANCELLED):
        logger.warning("a background task failed", exc_info=error)
