"""Appends the documents in a request body to the log while the body is still arriving."""

import asyncio
import re
from collections.abc import AsyncIterator, Callable, Sequence
from functools import partial
from typing import Final

from alder.catalog.positions import PositionVector
from alder.client.token import Token
from alder.common_errors import invalid, unsupported
from alder.conversion.documents import DOCUMENT_BYTES_MAX, Target, batches, small_message
from alder.conversion.rejections import Rejections
from alder.errors import AlderError
from alder.v1 import log_pb2
from alder_server.gateways.backend import sized_work
from alder_server.gateways.http.call import Call, media_type
from alder_server.gateways.http.errors import JSON
from alder_server.gateways.http.layouts import AnyLayout, Record, json_documents
from alder_server.gateways.intake import collections, idempotency
from alder_server.ingest.event_times import choose_time_path, describe_time

_FORM: Final = "application/x-www-form-urlencoded"
_MEDIA_TYPES: Final = re.compile(rf"|text/plain|.*json.*|application/octet-stream|{_FORM}")
"""Includes the defaults of curl and of HTTP libraries."""
_Messages = list[tuple[log_pb2.AppendRequest, int]]
_Parser = Callable[[], list[Record]]
"""Returns the records of a piece of the body."""


def _pack(target: Target, records: Sequence[Record]) -> _Messages:
    """Returns the messages, each with its number of documents."""
    return [(small_message(target, batch), len(batch.values)) for batch in batches(records)]


async def append(call: Call) -> None:
    """Appends the documents in the request body to a collection.

    Each batch is a separate call to the log, and each call is authenticated again. Revoking the
    access token therefore also stops an upload that is in progress.
    """
    backend, target = call.backend, _target(call)
    producer = idempotency.producer_of(call.identity, call.headers)
    body = _Body(call)
    if not _MEDIA_TYPES.fullmatch(body.kind):
        raise unsupported(
            "unsupported Content-Type; send application/x-ndjson or application/json, or use "
            "`alder ingest` for other formats"
        )
    creates = call.option("create", "true", "false") == "true"
    collection = await collections.opened(
        backend, call.identity, call.name, call.time, body.find_time_path, creates=creates
    )
    before, count = await idempotency.count_stored(backend, call.name, producer), 0
    ends, rejections = PositionVector(), Rejections()
    try:
        async for messages in body.messages(target):
            for request, documents in messages:
                request.producer, request.sequence = producer, count
                ends = ends.merged(await collections.append(backend, request, rejections, count))
                count += documents
    except AlderError as error:
        details = {**error.metadata, "documents": str(count)}
        raise AlderError(error.reason, error.message, error.retry_s, **details) from error
    if count == 0:
        raise invalid("the body has no documents; send a JSON object on each line")
    idempotency.check_not_shorter(count, before)
    positions = str(Token({call.name: ends}))
    result = {"documents": count, "repeated": before, "positions": positions}
    if rejections.count:
        result |= {
            "quarantined": rejections.count,
            "reasons": rejections.explain("document"),
            "quarantined_indexes": [rejection.index for rejection in rejections.listed],
        }
    if body.is_sampled:
        result["event_time"] = describe_time(collection)
    await call.reply(result)


def _target(call: Call) -> Target:
    partition = call.parameters.get("partition")
    if partition is not None and not re.fullmatch(r"[0-9]{1,9}", partition):
        raise invalid("the URL parameter partition must be a non-negative integer")
    return Target(call.name, None if partition is None else int(partition))


class _Body:
    """The records in a request body. The first ones can be read before the collection exists."""

    def __init__(self, call: Call) -> None:
        self._call = call
        self.kind = media_type(call.headers)
        self._pieces = self._parsers()
        self._sample: list[Record] = []
        self.is_sampled = False

    async def find_time_path(self) -> str:
        """Chooses the time path for a new collection from the first records that arrive."""
        self.is_sampled = True
        while not self._sample and (piece := await anext(self._pieces, None)):
            self._sample = await sized_work(*piece)
        return await asyncio.to_thread(choose_time_path, self._sample)

    async def messages(self, target: Target) -> AsyncIterator[_Messages]:
        """Yields the messages for each piece of the body."""

        def pack(parse: _Parser) -> _Messages:
            return _pack(target, parse())

        if self._sample:
            yield await asyncio.to_thread(_pack, target, self._sample)
            self._sample = []
        async for size_bytes, parse in self._pieces:
            yield await sized_work(size_bytes, pack, parse)

    async def _parsers(self) -> AsyncIterator[tuple[int, _Parser]]:
        """Yields the size of each piece, and the function to call before the next is read."""
        call, kind = self._call, self.kind
        if kind == JSON:
            text = await call.text(DOCUMENT_BYTES_MAX)
            yield len(text), lambda: [one.encode() for one in json_documents(text)]
            return
        layout = AnyLayout(is_lines="ndjson" in kind or "jsonl" in kind, may_be_form=kind == _FORM)

        def feed(piece: bytes, is_last: bool) -> list[Record]:
            return layout.feed(piece) + (layout.end() if is_last else [])

        async for piece, held_bytes, is_last in call.pieces():
            yield len(piece) + layout.held_bytes, partial(feed, piece, is_last)
            if not is_last:
                call.hold(held_bytes + layout.held_bytes)
