"""Decides what a file that was uploaded before still has to store.

The log skips the records that it already has. That is only right while their rows still exist.
"""

from collections.abc import Sequence
from typing import Final

from alder.catalog.field_types import quote
from alder.catalog.model import LOG_SOURCE
from alder.catalog.paths import system_column
from alder.catalog.positions import PositionVector
from alder.conversion import arrow_ipc
from alder.errors import AlderError, Reason
from alder.v1 import log_pb2, query_pb2
from alder_server.gateways.backend import TIMEOUT_S, Backend
from alder_server.gateways.intake import collections

INDEXING_S: Final = 5.0
"""How long an upload waits for the records of the earlier one to be indexed."""
_SOURCE, _PARTITION, _OFFSET = map(system_column, ("_source", "_partition", "_offset"))


async def count_kept(backend: Backend, name: str, producer: str) -> int:
    """How many records of a file the log will skip; none if all their rows are gone.

    Raises AlderError(CONFLICT) if only some rows are gone, because neither skipping nor storing
    the records would leave one copy of the file.
    """
    request = log_pb2.ProducerRequest(topic=name, producer=producer, with_ranges=True)
    earlier = await backend.log.producer(request, TIMEOUT_S)
    if not earlier.ranges:
        return earlier.next_sequence
    try:
        ends = PositionVector.from_proto(earlier.token)
        await collections.wait_until_visible(backend, name, ends, INDEXING_S)
    except AlderError as error:
        if error.reason is not Reason.DEADLINE:
            raise
        return earlier.next_sequence  # No statement can have deleted rows that are not indexed.
    query = query_pb2.ExecuteRequest(sql=_count_sql(name, earlier.ranges))
    query.min_positions.add(collection=name, positions=earlier.token)
    if not (left := await _count(backend, query)):
        request.forget = True
        await backend.log.producer(request, TIMEOUT_S)
        return 0
    # Keys, quarantine and transformations make the number of rows differ from that of records.
    query.ClearField("min_positions")
    query.as_of.add(collection=name, positions=earlier.token)
    try:
        loaded = await _count(backend, query)
    except AlderError as error:
        if error.reason is not Reason.OUT_OF_RANGE:
            raise
        loaded = earlier.next_sequence
    collection = backend.follower.snapshot.collections.get(name)
    if collection and collection.erasures:  # Erased rows are missing at earlier positions too.
        loaded = max(loaded, earlier.next_sequence)
    if left < loaded:
        raise AlderError(
            Reason.CONFLICT,
            f"nothing was stored: this file was loaded into {name} before, and only some of its "
            "rows have been deleted or replaced since; delete the others too, or send a new "
            "Idempotency-Key to append the whole file again",
            repeated=str(earlier.next_sequence),
        )
    return earlier.next_sequence


def _count_sql(name: str, ranges: Sequence[log_pb2.ProducedRange]) -> str:
    tests = " OR ".join(
        f"({_PARTITION} = {one.partition} AND {_OFFSET} >= {one.begin} AND {_OFFSET} < {one.end})"
        for one in ranges
    )
    return f"SELECT count(*) FROM {quote(name)} WHERE {_SOURCE} = '{LOG_SOURCE}' AND ({tests})"


async def _count(backend: Backend, request: query_pb2.ExecuteRequest) -> int:
    """It counts only the caller's own records, and so needs no privilege."""
    responses = (backend.unguarded_query or backend.query).execute(request, TIMEOUT_S)
    return int(arrow_ipc.join_chunks([one.arrow async for one in responses])[0][0].as_py())
