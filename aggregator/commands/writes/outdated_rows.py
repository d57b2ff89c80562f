"""Finds out which rows of an INSERT took effect, in a collection where the highest version wins."""

import time
from typing import Final

import numpy as np

from aggregator.commands.model import Answer, Server
from aggregator.execution.model import Run
from aggregator.gather.own_changes import OWN_CHANGES
from aggregator.statement.names import SYSTEM
from aggregator.transactions.committing import NOT_VISIBLE
from alder.auth.model import UNRESTRICTED
from alder.catalog.field_types import quote
from alder.catalog.model import LOG_SOURCE
from alder.catalog.positions import PositionVector
from alder.conversion.parameters import to_proto
from alder.errors import AlderError
from alder.v1 import query_pb2
from alder_common.records.row_deletions import UNCOMMITTED

_MAY_BE_OUTDATED: Final = (
    f"{NOT_VISIBLE}; those with a lower version than their key will be ignored"
)
_WAIT_SHARE: Final = 0.8
"""How much of its remaining time the statement waits for its rows to be indexed."""
_SOURCE, _PARTITION, _OFFSET = (
    f"{quote(SYSTEM)}.{name}" for name in ("_source", "_partition", "_offset")
)
_IN_RANGE: Final = (
    f"WHERE {_SOURCE} = $1 AND {_PARTITION} = $2 AND {_OFFSET} >= $3 AND {_OFFSET} < $4"
)


async def current_rows(
    run: Run, server: Server, name: str, at: PositionVector, rows: int, sets: int = 1
) -> tuple[list[int], list[str]]:
    """How many of a statement's rows are current, for each equally large set; and warnings.

    The records end at ``at``. If that is empty, they are the last that the transaction has staged.
    """
    try:
        if not at.offsets:
            key = (await server.queries.collection(name)).collection_id
            at = PositionVector({UNCOMMITTED: OWN_CHANGES.get()[key].records})
        counts = await _count(run, server, name, at, rows, sets)
    except AlderError:
        # An error would make the client repeat a statement that has succeeded.
        return [rows // sets] * sets, [_MAY_BE_OUTDATED]
    missing = rows - sum(counts)
    return counts, [_describe_outdated(name, missing, rows)] if missing else []


async def _count(
    run: Run, server: Server, name: str, at: PositionVector, rows: int, sets: int
) -> list[int]:
    """Waits until the records are indexed, unless they are staged. Raises AlderError."""
    [((source, partition), end)] = at.offsets.items()
    sql = f"SELECT DISTINCT {_OFFSET} FROM {quote(name)} {_IN_RANGE}"
    request = query_pb2.ExecuteRequest(
        sql=sql, parameters=to_proto([source, partition, end - rows, end])
    )
    if source == LOG_SOURCE:
        request.min_positions.add(collection=name, positions=at.to_proto())
    deadline_s = time.monotonic() + server.queries.left_s(run) * _WAIT_SHARE
    probe = Run(run.query_id, request, sql, deadline_s, rights=UNRESTRICTED)
    offsets = Answer.of_query(await server.queries.answer(probe)).rows[0].to_numpy()
    counts: list[int] = np.bincount(
        (offsets - end + rows) // (rows // sets), minlength=sets
    ).tolist()
    return counts


def _describe_outdated(name: str, missing: int, rows: int) -> str:
    """The warning of an INSERT of which some rows are not current."""
    return (
        f"{missing:,} of {rows:,} rows are not in {name} and are not counted: their keys have a "
        "higher version or a later row, or they are deletions"
    )
