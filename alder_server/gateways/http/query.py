"""The HTTP endpoint that runs a SQL statement and streams its result."""

import asyncio
import re
from collections.abc import AsyncGenerator, Mapping
from contextlib import aclosing
from typing import Any, Final, cast

from starlette.responses import Response

from alder.common_errors import incomplete_result, invalid, unsupported
from alder.sql.tokens import CHANGING_VERBS, verb_of
from alder.v1 import query_pb2
from alder_server.gateways.http.call import Call, media_type, members
from alder_server.gateways.http.errors import JSON
from alder_server.gateways.http.formats import MEDIA_TYPES, TextWriter
from alder_server.gateways.intake import idempotency
from alder_server.gateways.query_request import request_from

MEMBERS: Final = {
    "sql": "string",
    "parameters": "array or object",
    "min_positions": "string",
    "min_lsn": "string",
    "as_of": "string",
    "now_us": "integer",
    "timeout_s": "number",
    "time_zone": "string",
    "query_id": "string",
    "read_only": "boolean",
    "rows_max": "integer",
}
_FORMATS: Final = {kind.partition(";")[0]: form for form, kind in MEDIA_TYPES.items()}
_QUALITY: Final = re.compile(r";\s*q=([01](?:\.[0-9]{0,3})?)")
_SHORT_CHARACTERS: Final = 4 << 10
"""A longer request is parsed on a worker thread."""
_Responses = AsyncGenerator[query_pb2.ExecuteResponse]


async def answer(call: Call) -> None:
    """Runs a query and streams its result. The request body is a JSON object or plain SQL."""
    form = format_of(call.request.query_params.get("format"), call.request.headers.get("accept"))
    text = await call.text()

    def read() -> tuple[query_pb2.ExecuteRequest, float | None, int | None]:
        given = body_members(call, text, MEMBERS)
        return *request_from(given), given.get("rows_max")

    is_short = len(text) <= _SHORT_CHARACTERS
    request, timeout_s, rows_max = read() if is_short else await asyncio.to_thread(read)
    if form != "json" and (rows_max is not None or request.policy.HasField("coverage_min")):
        raise invalid(
            "this format can't be used with rows_max or with a policy that allows missing shards; "
            "use format=json, the only format that can mark a result as incomplete"
        )
    if idempotency.HEADER in call.headers and (verb := verb_of(request.sql)) in CHANGING_VERBS:
        raise unsupported(
            f"nothing was changed, because an Idempotency-Key can't make {verb} safe to repeat; "
            "leave the header out, or send rows with it to /v1/collections/NAME/documents"
        )
    request.traceparent = call.request.headers.get("traceparent", "")
    writer = None if form == "arrow" else TextWriter(form, rows_max)
    request.plain_rows = form in ("json", "jsonl")
    responses = cast("_Responses", call.backend.query.execute(request, timeout_s))
    async with aclosing(responses):
        if (first := await anext(responses, None)) is None:
            raise incomplete_result()
        if not first.HasField("trailer"):
            async with aclosing(_pieces(first, responses, writer)) as pieces:
                del first
                await call.stream(pieces, MEDIA_TYPES[form])
            return
        body = await _convert(first, writer)
        await anext(responses, None)  # Lets the query end as one that was answered.
    # One write, where a streamed response takes three.
    await call.respond(Response(body, headers={"content-type": MEDIA_TYPES[form]}))


def format_of(named: str | None, accept: str | None) -> str:
    """Chooses the result format: from the URL, else from the Accept header, else JSON."""
    if named is not None:
        if named not in MEDIA_TYPES:
            raise invalid(f"the URL parameter format must be one of {', '.join(MEDIA_TYPES)}")
        return named
    best, best_quality = "json", 0.0
    for entry in (accept or "").lower().split(","):
        form = _FORMATS.get(entry.partition(";")[0].strip())
        quality = float(found[1]) if (found := _QUALITY.search(entry)) else 1.0
        if form and quality > best_quality:
            best, best_quality = form, quality
    return best


def body_members(call: Call, text: str, kinds: Mapping[str, str]) -> Mapping[str, Any]:
    """The members of a body that is a JSON object. Any other body is the member ``sql``."""
    # No statement begins with a brace, and curl's -d does not set a JSON content type.
    is_object = media_type(call.headers) == JSON or text.lstrip().startswith("{")
    return members(text, kinds) if is_object else {"sql": text}


async def _pieces(
    response: query_pb2.ExecuteResponse, rest: _Responses, writer: TextWriter | None
) -> AsyncGenerator[bytes]:
    while True:
        if piece := await _convert(response, writer):
            yield piece
        if (following := await anext(rest, None)) is None:
            break
        response = following
    if not response.HasField("trailer"):
        raise incomplete_result()


async def _convert(response: query_pb2.ExecuteResponse, writer: TextWriter | None) -> bytes:
    return await writer.write(response) if writer else response.arrow
