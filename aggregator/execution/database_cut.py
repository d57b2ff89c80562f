"""``min_lsn``: finds one point in a database's history for all collections that follow it.

Each table has its own log, so the collections advance independently. Their connectors first report
the newest points. Those that are behind then wait for the LSN of the one that is ahead.
"""

import asyncio
import time
from collections.abc import Callable, Iterable, Mapping
from typing import Final

from aggregator.execution.staleness import LagSources
from aggregator.gather.leaf_calls import gather
from alder.catalog.model import LOG_SOURCE, Collection
from alder.catalog.positions import PositionVector
from alder.catalog.postgres_url import lsn_text
from alder.common_errors import invalid
from alder.errors import AlderError, Reason
from alder.v1.tailer_pb2 import FindCommitRequest, FindCommitResponse
from alder_common.cluster.connectors import connector_id, connector_owner, target_id

_LOG: Final = LOG_SOURCE, 0
_RETRY_S: Final = 0.05
_CALL_S_MAX: Final = 5.0


async def database_cut(
    lsn: int,
    is_exact: bool,
    collections: Iterable[Collection],
    least: Mapping[int, PositionVector],
    nodes: Callable[[], LagSources],
    deadline_s: float,
) -> dict[int, PositionVector]:
    """The positions to read, by the id of each collection that follows a database.

    They are not before ``least``. With ``is_exact``, they are those of ``lsn`` itself. Raises
    AlderError(DEADLINE, OUT_OF_RANGE, SCHEMA_CHANGED), or INVALID_ARGUMENT if the collections
    follow different servers.
    """
    followed = {
        one.collection_id: (one, source.name)
        for one in collections
        for source in one.sources
        if source.kind.is_database
    }
    points: dict[int, FindCommitResponse] = {}

    async def find(number: int, lsn: int) -> None:
        collection, source = followed[number]
        key, why = connector_id(collection, source), "its tailer did not respond"
        request = FindCommitRequest(
            topic_id=target_id(collection, source)[0],
            source=source,
            lsn=lsn,
            next_offset=least[number][_LOG],
            earliest=is_exact or number in points,
        )
        while (left_s := deadline_s - time.monotonic()) > _RETRY_S:
            try:
                live = nodes()
                tailer = live.directory.tailer(connector_owner(key, live.tailers))
                points[number] = await tailer.find_commit(request, min(left_s, _CALL_S_MAX))
                return
            except AlderError as error:
                why = why if error.reason is Reason.DEADLINE else error.message
            await asyncio.sleep(_RETRY_S)
        raise AlderError(
            Reason.DEADLINE,
            f"the source of {collection.name} did not reach the LSN {lsn_text(lsn)} in time: {why}",
        )

    behind = list(followed)
    while behind:
        await gather([find(number, lsn) for number in behind])
        if len({one.server for one in points.values()}) > 1:
            raise invalid(
                "min_lsn applies to one PostgreSQL server, but the query reads tables of several"
            )
        if is_exact and any(one.lsn != lsn for one in points.values()):
            raise AlderError(Reason.OUT_OF_RANGE, f"the rows at {lsn_text(lsn)} are not known")
        lsn = max(one.lsn for one in points.values())
        behind = [number for number, one in points.items() if one.lsn < lsn]
    for number, (collection, _) in followed.items():
        if points[number].table_version != (collection.table.version if collection.table else 0):
            raise AlderError(
                Reason.SCHEMA_CHANGED, f"the table of {collection.name} has changed; try again"
            )
    return {number: PositionVector({_LOG: one.next_offset}) for number, one in points.items()}
