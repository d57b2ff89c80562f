"""Appends the documents in a request body to the log while the body is still arriving."""

import asyncio
import codecs
import hashlib
import json
import re
from collections.abc import AsyncIterator
from typing import Final

from alder.auth.model import Right
from alder.catalog.positions import PositionVector
from alder.client.documents import (
    DOCUMENT_BYTES_MAX,
    PREFIX_BYTES,
    Document,
    Target,
    TruncatedDocument,
    batches,
    message,
)
from alder.client.token import Token
from alder.common_errors import conflict, invalid, unsupported
from alder.contract.arrow_ipc import SMALL_BYTES
from alder.errors import AlderError
from alder.v1 import log_pb2
from alder_server.gateways.backend import as_stream
from alder_server.gateways.http.call import TIMEOUT_S, Call
from alder_server.gateways.http.errors import JSON

KEY_CHARACTERS_MAX: Final = 255
_LINES: Final = re.compile(r"|text/plain|application/(.*json.*|octet-stream|x-www-form-urlencoded)")
"""Media types that are read as JSON lines, including the defaults of curl and HTTP libraries."""
_BLANKS: Final = re.compile(r"[ \t\r\n]*")
_BETWEEN_ELEMENTS: Final = re.compile(r"[ \t\r\n,]*")
_Messages = list[tuple[log_pb2.AppendRequest, int]]


class Lines:
    """Splits a stream of byte chunks into lines. A line that is too long is truncated."""

    def __init__(self) -> None:
        self._open = bytearray()
        self._open_bytes = 0

    @property
    def held_bytes(self) -> int:
        """The number of buffered bytes of the current, unfinished line."""
        return len(self._open)

    def feed(self, piece: bytes) -> list[Document]:
        """Adds a chunk of bytes, and returns the non-blank lines that are now complete."""
        first, *others = piece.split(b"\n")
        self._open_bytes += len(first)
        self._open += first
        is_cut = self._open_bytes > DOCUMENT_BYTES_MAX
        if is_cut:
            del self._open[PREFIX_BYTES:]
        if not others:
            return []
        ended, rest = bytes(self._open), others.pop()
        cut = [TruncatedDocument(ended, self._open_bytes)] if is_cut else []
        whole = others if is_cut else [ended, *others]
        self._open, self._open_bytes = bytearray(rest), len(rest)
        return [*cut, *filter(None, (one.removeprefix(codecs.BOM_UTF8).strip() for one in whole))]


def json_documents(text: str) -> list[Document]:
    """Splits text into one string per JSON value. A top-level array is split into its elements."""
    decoder = json.JSONDecoder(parse_constant=_refuse_constant)

    def values(part: str, between: re.Pattern[str]) -> list[str]:
        found, end = [], 0
        while (gap := between.match(part, end)) and gap.end() < len(part):
            end = decoder.raw_decode(part, gap.end())[1]
            found.append(part[gap.end() : end])
        return found

    documents: list[Document] = []
    try:
        for value in values(text, _BLANKS):
            documents += values(value[1:-1], _BETWEEN_ELEMENTS) if value[0] == "[" else [value]
    except (ValueError, RecursionError) as error:
        raise invalid(f"the body is not valid JSON: {error}") from None
    return documents


def _refuse_constant(name: str) -> None:
    raise ValueError(f"{name} is not a valid JSON value")


async def append(call: Call) -> None:
    """Appends the documents in the request body to a collection.

    Each batch is a separate call to the log, and each call is authenticated again. Revoking the
    access token therefore also stops an upload that is in progress.
    """
    log, producer = call.backend.log, _producer(call)
    before = count = 0
    # This call refuses a user who may not append, without waiting for the body.
    if producer or not call.identity.may(Right.APPEND, call.name):
        asked = log_pb2.ProducerRequest(topic=call.name, producer=producer)
        before = (await log.producer(asked, TIMEOUT_S)).next_sequence
    ends = PositionVector()
    try:
        async for messages in _messages(call):
            for request, documents in messages:
                request.producer, request.sequence = producer, count
                response = await log.append(as_stream(request), TIMEOUT_S)
                ends = ends.merged(PositionVector.from_proto(response.token))
                count += documents
    except AlderError as error:
        details = {**error.metadata, "documents": str(count)}
        raise AlderError(error.reason, error.message, error.retry_s, **details) from error
    if count == 0:
        raise invalid("the body has no documents; send a JSON object on each line")
    if count < before:
        raise conflict(
            "nothing was stored, because this Idempotency-Key was already used for a different "
            "request, which had more documents; use a new key"
        )
    positions = str(Token({call.name: ends}))
    await call.reply({"documents": count, "repeated": before, "positions": positions})


def _producer(call: Call) -> str:
    """Derives a producer name from the Idempotency-Key header; "" if the header is absent.

    The log tracks how many documents each named producer has appended, so a retried request does
    not store its documents twice.
    """
    key = call.request.headers.get("idempotency-key")
    if key is None:
        return ""
    if not 0 < len(key) <= KEY_CHARACTERS_MAX:
        raise invalid(f"an Idempotency-Key must have 1 to {KEY_CHARACTERS_MAX} characters")
    return "http-" + hashlib.sha256(f"{call.identity.user}\n{key}".encode()).hexdigest()


async def _messages(call: Call) -> AsyncIterator[_Messages]:
    """Converts the body into ``append`` requests, and yields each with its number of documents."""
    partition = call.request.query_params.get("partition")
    if partition is not None and not re.fullmatch(r"[0-9]{1,9}", partition):
        raise invalid("the URL parameter partition must be a non-negative integer")
    target = Target(call.name, None if partition is None else int(partition))
    lines = Lines()

    def packed(documents: list[Document]) -> _Messages:
        return [(message(target, batch), len(batch.values)) for batch in batches(documents)]

    def of_piece(piece: bytes) -> _Messages:
        return packed(lines.feed(piece))

    if call.content_type() == JSON:
        text = await call.text(DOCUMENT_BYTES_MAX)
        yield await asyncio.to_thread(lambda: packed(json_documents(text)))
    elif _LINES.fullmatch(call.content_type()):
        async for piece in call.body:
            is_small = len(piece) <= SMALL_BYTES
            yield of_piece(piece) if is_small else await asyncio.to_thread(of_piece, piece)
            call.hold(lines.held_bytes)
        yield of_piece(b"\n")
    else:
        raise unsupported(
            "unsupported Content-Type; send application/x-ndjson or application/json, or use "
            "`alder ingest` for other formats"
        )
