"""Finds out which rows of an INSERT took effect, in a collection where the highest version wins."""

import time
from typing import Final

import numpy as np

from aggregator.commands.model import Answer, Server
from aggregator.execution.model import Run
from aggregator.statement.names import SYSTEM
from alder.auth.model import UNRESTRICTED
from alder.catalog.field_types import quote
from alder.catalog.model import LOG_SOURCE
from alder.catalog.positions import PositionVector
from alder.conversion.parameters import to_proto
from alder.v1 import query_pb2

_WAIT_SHARE: Final = 0.8
"""How much of its remaining time the statement waits for its rows to be indexed."""
_SOURCE, _PARTITION, _OFFSET = (
    f"{quote(SYSTEM)}.{name}" for name in ("_source", "_partition", "_offset")
)
_IN_RANGE: Final = (
    f"WHERE {_SOURCE} = $1 AND {_PARTITION} = $2 AND {_OFFSET} >= $3 AND {_OFFSET} < $4"
)


async def count_current_rows(
    run: Run, server: Server, name: str, at: PositionVector, rows: int, sets: int
) -> list[int]:
    """For each of the equally large sets of records before ``at``, how many are current rows.

    Waits until they are indexed, unless they are the transaction's own. Raises AlderError.
    """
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


def describe_outdated(name: str, missing: int, rows: int) -> str:
    """The warning of an INSERT of which some rows are not current."""
    return (
        f"{missing:,} of {rows:,} rows are not in {name} and are not counted: their keys have a "
        "higher version or a later row, or they are deletions"
    )
