"""Appends JSON documents through the log's own call, which checks privileges and quotas."""

from collections.abc import AsyncIterator, Sequence

from alder.auth.model import Identity
from alder.catalog.model import Collection
from alder.catalog.positions import PositionVector
from alder.client.token import Token
from alder.common_errors import invalid, over_limit
from alder.conversion.documents import DOCUMENT_BYTES_MAX
from alder.conversion.rejections import Rejections
from alder.v1 import common_pb2, json_pb2, log_pb2
from alder_common.rpc.uploads import as_stream
from alder_server.gateways.backend import Backend, sized_work
from alder_server.gateways.intake import collections
from alder_server.ingest.event_times import TimeOptions


async def append(
    backend: Backend,
    caller: Identity,
    request: json_pb2.JsonAppendRequest,
    size_bytes: int,
    timeout_s: float | None,
) -> json_pb2.JsonAppendResponse:
    """Returns when all documents are on disk. ``size_bytes`` is the size of the request."""
    name = request.collection
    collection = await collections.opened(backend, caller, name, TimeOptions(), "", creates=False)
    _check_counts(request)
    messages = await sized_work(size_bytes, _pack, collection, request)
    stored = await backend.log.append(_stream_of(messages), timeout_s)
    rejections = Rejections()
    rejections.add_response(0, stored)
    return json_pb2.JsonAppendResponse(
        documents=stored.records,
        repeated=stored.repeated,
        positions=_token_text(name, stored.token),
        quarantined=rejections.count,
        reasons=rejections.explain("document"),
        quarantined_indexes=[rejection.index for rejection in rejections.listed],
    )


async def progress(
    backend: Backend, request: json_pb2.JsonProducerRequest, timeout_s: float | None
) -> json_pb2.JsonProducerResponse:
    """Returns what the log knows of one of the caller's producers."""
    lookup = log_pb2.ProducerRequest(topic=request.collection, producer=request.producer)
    known = await backend.log.producer(lookup, timeout_s)
    return json_pb2.JsonProducerResponse(
        next_sequence=known.next_sequence, positions=_token_text(request.collection, known.token)
    )


def _check_counts(request: json_pb2.JsonAppendRequest) -> None:
    count = len(request.documents)
    if not count:
        raise invalid("the request has no documents; send each JSON object as a string")
    if count > collections.RECORDS_MAX:
        raise over_limit(
            f"the request has {count:,} documents, the limit is {collections.RECORDS_MAX:,}; "
            "send them in several requests"
        )
    if not 0 <= request.sequence < 1 << 62:
        raise invalid(f"the sequence {request.sequence} is no number of documents; start at 0")
    if request.sequence and not request.producer:
        raise invalid(
            "the request has a sequence but no producer, so a retry would store duplicates; "
            "name a producer"
        )


def _pack(
    collection: Collection, request: json_pb2.JsonAppendRequest
) -> list[log_pb2.AppendRequest]:
    """Returns the messages for the log."""
    values = list(map(bytes.strip, map(str.encode, request.documents)))
    # The log would refuse it too, but only after it has stored the messages before it.
    if (largest := max(map(len, values))) > DOCUMENT_BYTES_MAX:
        raise over_limit(
            f"a document has {largest:,} bytes, the limit is {DOCUMENT_BYTES_MAX:,}; nothing was "
            "stored, so split the document or leave it out"
        )
    messages, sequence = [], request.sequence
    for message, count in collections.messages(collection, values):
        message.producer, message.sequence = request.producer, sequence
        messages.append(message)
        sequence += count
    return messages


def _stream_of(messages: Sequence[log_pb2.AppendRequest]) -> AsyncIterator[log_pb2.AppendRequest]:
    async def each() -> AsyncIterator[log_pb2.AppendRequest]:
        for message in messages:
            yield message

    return as_stream(messages[0]) if len(messages) == 1 else each()


def _token_text(name: str, token: common_pb2.PositionVector) -> str:
    return str(Token({name: PositionVector.from_proto(token)})) if token.positions else ""
