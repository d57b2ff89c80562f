"""The HTTP endpoint that sends the batches of a subscription as server-sent events.

Each batch is one event, whose last line is its id. Clients discard an incomplete event, so they
never apply part of a batch.
"""

from collections.abc import AsyncGenerator
from contextlib import aclosing
from typing import Final, NamedTuple

import orjson
import pyarrow as pa

from alder.errors import AlderError
from alder.rpc.subscriptions import subscription_of
from alder.v1.query_pb2 import SubscribeRequest, SubscribeResponse
from alder_server.gateways.backend import sized_work
from alder_server.gateways.http import query
from alder_server.gateways.http.call import Call
from alder_server.gateways.http.connections import Connection
from alder_server.gateways.http.errors import error_response
from alder_server.gateways.query_request import request_from
from alder_server.gateways.row_text import json_changes
from alder_server.gateways.subscribing import small_send_buffers

MEMBERS: Final = {
    "sql": "string",
    "parameters": "array or object",
    "position": "string",
    "snapshot": "boolean",
    "time_zone": "string",
    "query_id": "string",
}
_NO_PROXY_BUFFER: Final = b"x-accel-buffering", b"no"
_ADDED: Final = b'],"added":['


class _Rows(NamedTuple):
    """A part of a batch as JSON. The rows are separated by commas."""

    columns: bytes
    removed: bytes
    added: bytes

    @property
    def size_bytes(self) -> int:
        return sum(map(len, self))


async def answer(call: Call) -> None:
    """Subscribes to a query. The request body is a JSON object or plain SQL."""
    text, backend = await call.text(), call.backend
    request = await sized_work(len(text), _request, call, text)
    connection: Connection = call.request.state.connection
    connection.owner.begin_stream(connection.task)
    with small_send_buffers(connection.transport):
        parts = backend.batches.encoded(backend.query.subscribe(request, None), _encoded)
        async with aclosing(parts), aclosing(_events(parts)) as events:
            await call.stream(events, "text/event-stream", _NO_PROXY_BUFFER)


def _request(call: Call, text: str) -> SubscribeRequest:
    given = query.body_members(call, text, MEMBERS)
    request = subscription_of(request_from(given)[0])
    request.position = call.request.headers.get("last-event-id") or given.get("position", "")
    request.without_snapshot = not given.get("snapshot", True)
    return request


def _encoded(table: pa.Table) -> _Rows:
    columns, removed, added = json_changes(table)
    return _Rows(orjson.dumps(columns), b",".join(removed), b",".join(added))


async def _events(
    parts: AsyncGenerator[tuple[_Rows, SubscribeResponse]],
) -> AsyncGenerator[bytes]:
    has_begun = in_event = has_removed = has_added = False
    try:
        async for rows, response in parts:
            text = [] if in_event else [b'data: {"columns":', rows.columns, b',"removed":[']
            has_begun = in_event = True
            if rows.removed:
                text += b"," * has_removed, rows.removed
                has_removed = True
            if rows.added:
                text += b"," if has_added else _ADDED, rows.added
                has_added = True
            if position := response.position:
                rest = orjson.dumps({"snapshot": response.snapshot, "position": position})[1:]
                text += (
                    b"" if has_added else _ADDED,
                    b"],%s\nid: %s\n\n" % (rest, position.encode()),
                )
                in_event = has_removed = has_added = False
            yield b"".join(text)
    except AlderError as error:
        if in_event or not has_begun:
            raise
        yield b"event: error\ndata: %s\n" % error_response(error).body
