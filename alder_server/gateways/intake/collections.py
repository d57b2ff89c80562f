"""Finds, creates and appends to collections, with the privileges and quotas of the caller."""

import logging
from collections.abc import Awaitable, Callable, Sequence
from typing import Final

import numpy as np
import pyarrow as pa

from alder.auth.model import Identity, Right
from alder.catalog.field_types import quote
from alder.catalog.model import Collection
from alder.catalog.positions import PositionVector
from alder.common_errors import unavailable
from alder.conversion import arrow_ipc, log_records
from alder.conversion.documents import MESSAGE_RECORDS_MAX, SMALL_BYTES_MAX
from alder.conversion.rejections import Rejections
from alder.errors import AlderError, Reason
from alder.system.terminal import one_line
from alder.v1 import log_pb2, query_pb2
from alder_common.rpc.uploads import as_stream
from alder_server.gateways.backend import TIMEOUT_S, Backend
from alder_server.gateways.intake.first_use import new_collection
from alder_server.ingest.event_times import TimeOptions, describe_time

logger = logging.getLogger(__name__)

RECORDS_MAX: Final = 200_000
"""The limit for a request that is converted as a whole."""
MESSAGE_BYTES: Final = 8 << 20
"""Large enough that nearly every request of a shipper is stored entirely or not at all."""
_PERMANENT: Final = frozenset(
    {
        Reason.UNAUTHENTICATED,
        Reason.FORBIDDEN,
        Reason.UNKNOWN_COLLECTION,
        Reason.ALREADY_EXISTS,
        Reason.INVALID_ARGUMENT,
        Reason.UNSUPPORTED,
        Reason.LIMIT,
        Reason.INTERNAL,
        Reason.CONFLICT,
    }
)


def is_temporary(error: AlderError) -> bool:
    """True if a shipper should keep its events and send them again."""
    return error.reason not in _PERMANENT


def for_shippers(error: AlderError) -> AlderError:
    """Shippers retry only a few statuses, so every temporary error gets one of those.

    They take 409 to mean that the document is already stored, so no refusal may have it.
    """
    if error.reason in (Reason.CONFLICT, Reason.ALREADY_EXISTS):
        return AlderError(Reason.INVALID_ARGUMENT, error.message)
    if is_temporary(error) and error.reason is not Reason.OVERLOADED:
        return AlderError(Reason.UNAVAILABLE, error.message, error.retry_s)
    return error


async def check_may_append(backend: Backend, caller: Identity, name: str) -> None:
    """Refuses a caller before the body is read. The guard refuses, so that it is audited."""
    if not caller.may(Right.APPEND, name):
        await backend.log.producer(log_pb2.ProducerRequest(topic=name), TIMEOUT_S)


async def exists(backend: Backend, name: str) -> bool:
    """Asks the log, because this process may not have seen the newest catalog yet."""
    try:
        await backend.log.offsets(log_pb2.OffsetsRequest(topic=name), TIMEOUT_S)
    except AlderError as error:
        if error.reason is not Reason.UNKNOWN_COLLECTION:
            raise
        return False
    return True


async def must_create(backend: Backend, caller: Identity, name: str, creates: bool = True) -> bool:
    """True if the collection is missing. Refuses a caller who could not append to it."""
    await check_may_append(backend, caller, name)
    if name in backend.follower.snapshot.collections or await exists(backend, name):
        return False
    if not (creates and caller.may(Right.DEFINE, name)):
        advice = f", or grant {caller.user} the privilege define on it" if creates else ""
        message = f"there is no collection {name!r}; create it{advice}"
        raise AlderError(Reason.UNKNOWN_COLLECTION, message)
    return True


async def create(
    backend: Backend, name: str, time: TimeOptions, found_path: str, has_ids: bool, index_name: str
) -> None:
    """Creates a collection as :func:`new_collection` defines it, and logs its event time."""
    wanted = new_collection(
        name, backend.index_rules.rule_of(name, index_name), time, found_path, has_ids
    )
    if index_name and not backend.index_rules.is_shared(index_name):
        wanted.settings.index_name = index_name
    created = await backend.catalog.create_collection(wanted, TIMEOUT_S)
    description = describe_time(Collection.from_proto(created.collection))
    logger.info("created %s on first use: %s", name, one_line(description))


async def opened(
    backend: Backend,
    caller: Identity,
    name: str,
    time: TimeOptions,
    find_time_path: Callable[[], Awaitable[str]] | str,
    *,
    has_ids: bool = False,
    creates: bool = True,
    index_name: str = "",
) -> Collection:
    """Returns the collection to append to, and creates it if it is missing.

    ``find_time_path`` is the time path of the request's documents, or a function that finds it.
    Raises AlderError(CONFLICT) if ``time`` differs from that of the collection.
    """
    follower = backend.follower
    if await must_create(backend, caller, name, creates):
        path = find_time_path if isinstance(find_time_path, str) else await find_time_path()
        try:
            await create(backend, name, time, path, has_ids, index_name)
        except AlderError:
            if not await exists(backend, name):  # Another request may have been faster.
                raise
    if not await follower.wait_until(lambda known: name in known.collections, TIMEOUT_S):
        raise unavailable(f"the collection {name!r} is not ready yet; retry shortly")
    collection = follower.snapshot.collections[name]
    time.check(collection)
    return collection


def messages(
    collection: Collection, values: Sequence[bytes], keys: Sequence[str | None] = ()
) -> list[tuple[log_pb2.AppendRequest, int]]:
    """Packs records into messages, each with its number of records. Deletions have ``keys``."""
    # The changes of a key are ordered only within one partition.
    partition = 0 if collection.key_path else -1
    is_small = sum(map(len, values)) <= min(SMALL_BYTES_MAX, MESSAGE_BYTES)
    if is_small and 0 < len(values) <= MESSAGE_RECORDS_MAX and not any(keys):
        plain = log_pb2.AppendRequest(topic=collection.name, partition=partition, documents=values)
        return [(plain, len(values))]
    table = pa.table({log_records.VALUE: pa.array(values, pa.binary())})
    sizes = np.fromiter(map(len, values), np.int64, len(values))
    if any(keys):
        table = table.append_column(log_records.KEY, pa.array(keys, pa.binary()))
        sizes = log_records.sizes_bytes(table)
    packed, begin = [], 0
    for count in np.unique(sizes.cumsum() // MESSAGE_BYTES, return_counts=True)[1].tolist():
        data = arrow_ipc.to_bytes(table.slice(begin, count))
        message = log_pb2.AppendRequest(topic=collection.name, partition=partition, records=data)
        packed.append((message, count))
        begin += count
    return packed


async def append(
    backend: Backend,
    message: log_pb2.AppendRequest,
    rejections: Rejections | None = None,
    first: int = 0,
) -> PositionVector:
    """Returns when the message is on disk.

    Adds its rejected records to ``rejections``, in which its first record has the index ``first``.
    """
    response = await backend.log.append(as_stream(message), TIMEOUT_S)
    if rejections is not None:
        rejections.add_response(first, response)
    return PositionVector.from_proto(response.token)


async def wait_until_visible(
    backend: Backend, name: str, positions: PositionVector, timeout_s: float | None = None
) -> None:
    """Waits until queries include ``positions``. It reveals no data, so it needs no privilege."""
    request = query_pb2.ExecuteRequest(sql=f"SELECT 1 FROM {quote(name)} LIMIT 1")
    request.min_positions.add(collection=name, positions=positions.to_proto())
    async for _ in (backend.unguarded_query or backend.query).execute(
        request, timeout_s or TIMEOUT_S
    ):
        pass
