"""One line in the server's output for each query that failed, was slow, or missed shards."""

import asyncio
import logging
import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from aggregator.execution.model import Run
from alder.errors import AlderError
from alder.runtime.logs.queries import QUERY_ID, level_of
from alder.v1 import query_pb2

logger = logging.getLogger(__name__)
SLOW_S: Final = 10.0
SQL_CHARACTERS_MAX: Final = 200


@contextmanager
def logged(run: Run, client: str) -> Iterator[None]:
    """Logs how a query ends, and puts its id into its error and into all lines of its task."""
    QUERY_ID.set(run.query_id)
    begun_s = time.monotonic()

    def log(level: int, how: str, reason: str = "") -> None:
        if logger.isEnabledFor(level):
            sql = run.sql[:SQL_CHARACTERS_MAX]
            fields = {"query_id": run.query_id, "reason": reason, "client": client, "sql": sql}
            logger.log(level, "after %.3f s a query %s", _since(begun_s), how, extra=fields)

    try:
        yield
    except AlderError as error:
        error.metadata["query_id"] = run.query_id
        log(level_of(error), f"failed: {error}", error.reason.value)
        raise
    except asyncio.CancelledError:
        log(logging.INFO, "ended: its client left or ran out of time")
        raise
    log(logging.INFO if _since(begun_s) >= SLOW_S else logging.DEBUG, "was answered")


def log_missing_shards(trailer: query_pb2.ExecuteTrailer) -> None:
    """The client's policy allowed it, but the operator has something to mend."""
    for read in trailer.collections:
        if read.shards_missing:
            first = read.shards_missing[0]
            logger.warning(
                "a query was answered without %d of the shards of %s; shard %d on %s: %s",
                len(read.shards_missing),
                read.collection,
                first.shard,
                first.leaf,
                first.reason,
            )


def _since(begun_s: float) -> float:
    return time.monotonic() - begun_s
