"""Finds the records that caused a transition, with DIFF."""

import asyncio
from collections.abc import AsyncGenerator, Callable
from contextlib import aclosing
from typing import Final

import numpy as np
import pyarrow as pa

from aggregator.alerts.notifications import DETAILS_MAX, Causes
from aggregator.alerts.query import rows_of
from aggregator.alerts.transitions import ROWS_MAX, Transition
from aggregator.execution.queries import Queries
from aggregator.planning.diff_plan import only_table
from aggregator.subscriptions.feed import TEMPORARY
from aggregator.subscriptions.position import OPAQUE, Position
from alder.catalog.positions import vectors_text
from alder.common_errors import over_limit
from alder.conversion.arrow_ipc import from_bytes
from alder.errors import AlderError
from alder.v1.alert_pb2 import AlertDefinition
from alder.v1.query_pb2 import ExecuteRequest, ExecuteResponse
from alder_common.sql.postgres_dialect import without_prefix

Execute = Callable[[ExecuteRequest, float], AsyncGenerator[ExecuteResponse]]
OFFSETS_MAX: Final = 20
_TIMEOUT_S: Final = 10.0
_RETRY_S: Final = 1.0
_BYTES_MAX: Final = 64 << 20


async def causes_of(
    change: Transition,
    definition: AlertDefinition,
    positions: tuple[str, str],
    execute: Execute,
    queries: Queries,
    slots: asyncio.Semaphore,
) -> Causes | None:
    """The causes between two positions; None if they are unknown. That must not stop an alert."""
    is_hidden = any(one.startswith(OPAQUE) for one in positions)
    if is_hidden or not all(positions) or without_prefix(definition.sql) is not None:
        return None
    earlier, later = map(Position.from_text, positions)
    if earlier.origin not in ("", later.origin):
        return None  # A collection or view was replaced.
    if earlier.cut == later.cut:
        return {}
    parsed = await queries.statement(definition.sql)
    if not only_table(parsed.statement.node) or await queries.views(parsed.tables):
        return None  # DIFF would run the query twice, and list no records.
    between = f"POSITION '{vectors_text(earlier.cut)}' AND '{vectors_text(later.cut)}'"
    sql = f"DIFF ({definition.sql}\n) BETWEEN {between} OFFSETS {OFFSETS_MAX}"
    try:
        async with asyncio.timeout(_TIMEOUT_S), slots:
            table = await _result(execute, ExecuteRequest(sql=sql, time_zone=definition.time_zone))
        offsets = table.column(table.num_columns - 1)
        if offsets.null_count or table.num_rows > 2 * ROWS_MAX:
            return None
        keys = (await rows_of(queries, definition, table.select(range(table.num_columns - 2)))).keys
    except AlderError, TimeoutError:
        return None  # The statement's failure has been logged like that of any query.
    found = {}
    for changes in change.fired, change.resolved:
        for key in changes.rows.keys[:DETAILS_MAX]:
            lists = [offsets[at].values for at in np.flatnonzero(keys == key)[:OFFSETS_MAX]]
            records = (one for own in lists for one in own.to_pylist())
            found[int(key)] = list(dict.fromkeys(records))[:OFFSETS_MAX]
    return found


async def _result(execute: Execute, request: ExecuteRequest) -> pa.Table:
    """Runs a statement like a client, and retries it during an outage. Raises AlderError."""
    while True:
        data = bytearray()
        try:
            async with aclosing(execute(request, _TIMEOUT_S)) as responses:
                async for response in responses:
                    data += response.arrow
                    if len(data) > _BYTES_MAX:
                        raise over_limit("the difference is too large")
            return from_bytes(bytes(data))
        except AlderError as error:
            if error.reason not in TEMPORARY:
                raise
        await asyncio.sleep(_RETRY_S)
