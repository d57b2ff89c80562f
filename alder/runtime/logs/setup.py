"""Sends all that a process has to say through one handler: also warnings and lost exceptions."""

import asyncio
import logging
import os
import sys
import threading
import time
from typing import Any, Final

from alder.errors import AlderError, Reason
from alder.runtime.logs.lines import JsonLines, TextLines
from alder.runtime.logs.queries import add_query_id
from alder.runtime.logs.repeats import Repeats

logger = logging.getLogger(__name__)
SUMMARY_EVERY_S: Final = 60.0
_OWN_LOGGERS: Final = (
    "alder",
    "alder_log",
    "alder_server",
    "aggregator",
    "controller",
    "leaf",
    "tailer",
)
_INHERITED: Final = "ALDER_LOGS_OF_PARENT"
_REPEATS: Final = Repeats()


def configure_logs(form: str, level: str, node: str) -> None:
    """``form``: text or json. At the level debug no line is held back."""
    os.environ[_INHERITED] = f"{form} {level} {node}"
    # gRPC's core writes past `logging`, and only what also reaches us as an error.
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
    """For a process that was spawned. One that was forked has its parent's handler already."""
    if inherited := os.environ.get(_INHERITED):
        configure_logs(*inherited.split(" ", 2))


async def summarize_repeats() -> None:
    """Says what was held back, regularly and when it is cancelled."""
    while True:
        try:
            await asyncio.sleep(SUMMARY_EVERY_S)
        finally:
            _REPEATS.summarize(time.time())


def log_lost_exception(loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
    """The exception handler of event loops. Work may fail after its caller has given up."""
    error = context.get("exception")
    if not isinstance(error, AlderError):
        logger.error("%s", context["message"], exc_info=error)
    elif error.reason not in (Reason.DEADLINE, Reason.CANCELLED):
        logger.warning("work that nobody waits for failed", exc_info=error)
