"""Sends a commit to the log, and makes later queries on this server see it."""

import asyncio
import time
from collections.abc import AsyncIterator, Iterable, Iterator, Mapping
from typing import Final

from aggregator.execution.model import Run
from aggregator.execution.queries import Queries
from alder.auth.model import UNRESTRICTED
from alder.catalog.field_types import quote
from alder.catalog.model import Collection
from alder.catalog.positions import PositionVector
from alder.errors import AlderError, Reason
from alder.v1 import query_pb2
from alder.v1.catalog_pb2 import CatalogEdit, EditCatalogRequest
from alder.v1.log_pb2 import AppendRequest, AppendResponse
from alder_common.interfaces.tiers import CatalogClient, LogClient
from alder_common.rpc.uploads import as_stream

NOT_VISIBLE: Final = "the rows are stored, but queries may not see them yet"
WAIT_SHARE: Final = 0.8
"""How much of its remaining time a write waits for its rows to become visible."""
UNAWAITED_ROWS: Final = 20_000
"""One write in so many records of a partition waits, so that writes can't outrun indexing."""
_UNCLEAR: Final = frozenset({Reason.UNAVAILABLE, Reason.DEADLINE, Reason.INTERNAL, Reason.CORRUPT})


def addressed(message: AppendRequest, collection: Collection) -> AppendRequest:
    """Makes a message one of a commit to a collection, and returns it."""
    message.topic, message.topic_id = collection.log_topic, collection.topic_id
    message.commit.SetInParent()
    return message


async def on_thread[T](items: Iterator[T]) -> AsyncIterator[T]:
    """Yields the items of an iterator that blocks."""
    while (item := await asyncio.to_thread(next, items, None)) is not None:
        yield item


async def from_memory[T](items: Iterable[T]) -> AsyncIterator[T]:
    """Yields the items of an iterator that does not block."""
    for item in items:
        yield item


async def send_commit(
    log: LogClient, messages: AsyncIterator[AppendRequest], timeout_s: float
) -> AppendResponse:
    """Commits one or more messages.

    An error has ``outcome`` in its metadata unless it is certain that nothing was stored.
    """
    first, second = await anext(messages), await anext(messages, None)
    if second is None:
        return await send_only(log, first, timeout_s)
    is_sent = False

    async def with_end(held: AppendRequest) -> AsyncIterator[AppendRequest]:
        nonlocal is_sent
        yield first
        async for message in messages:
            yield held
            held = message
        held.commit.last = is_sent = True
        yield held

    try:
        return await log.append(with_end(second), timeout_s)
    except AlderError as error:
        if is_sent:
            _raise_if_unclear(error)
        raise


async def send_only(log: LogClient, message: AppendRequest, timeout_s: float) -> AppendResponse:
    """Like :func:`send_commit` for a single message, which needs no call of its own."""
    message.commit.last = True
    try:
        return await log.append(as_stream(message), timeout_s)
    except AlderError as error:
        _raise_if_unclear(error)
        raise


async def send_edits(catalog: CatalogClient, edits: Iterable[CatalogEdit], timeout_s: float) -> int:
    """Like :func:`send_commit` for changes of the catalog alone. Returns their revision."""
    try:
        return (await catalog.edit_catalog(EditCatalogRequest(edits=edits), timeout_s)).revision
    except AlderError as error:
        _raise_if_unclear(error)
        raise


def _raise_if_unclear(error: AlderError) -> None:
    if error.reason in _UNCLEAR and error.metadata.get("stored") != "no":
        raise AlderError(
            error.reason,
            f"{error.message}; either all of the change was committed or none of it, so check "
            "before you repeat it",
            outcome="unknown",
        ) from error


def committed_position(response: AppendResponse, collection: Collection) -> PositionVector:
    """The position after the records that a commit has stored in a collection."""
    ends = response.committed.get(collection.topic_id)
    return PositionVector.from_proto(ends) if ends else PositionVector()


def is_due_to_wait(at: PositionVector, records: int) -> bool:
    """True if the records before a position include one for which their writer must wait."""
    return any(end % UNAWAITED_ROWS < records for end in at.offsets.values())


async def await_visible(
    queries: Queries, query_id: str, positions: Mapping[str, PositionVector], left_s: float
) -> list[str]:
    """Waits until queries see some positions, by collection name. Returns warnings."""
    deadline_s = time.monotonic() + left_s * WAIT_SHARE
    for name, at in positions.items():
        request = query_pb2.ExecuteRequest(sql=f"SELECT 1 FROM {quote(name)}")
        request.min_positions.add(collection=name, positions=at.to_proto())
        try:
            await queries.prepare(
                Run(query_id, request, request.sql, deadline_s, rights=UNRESTRICTED)
            )
        except AlderError:
            # An error would make the client repeat a change that has succeeded.
            return [NOT_VISIBLE]
    return []


def paused_warning(collection: Collection) -> str:
    """The warning for a commit that queries can't see because its log is paused."""
    warning = (
        f"the change is committed, but the log of {collection.name} is paused, so queries may not "
        f"see it until you run `alder source {collection.name} resume`"
    )
    if collection.settings.version_path:
        warning += "; rows with a lower version than their key will be ignored"
    return warning
