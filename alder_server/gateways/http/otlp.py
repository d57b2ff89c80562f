"""OTLP over HTTP. Responses and errors have the encoding of the request."""

from collections.abc import Mapping
from functools import partial
from typing import Final

from google.protobuf.json_format import MessageToDict
from google.protobuf.message import Message
from starlette.requests import Request
from starlette.responses import Response

from alder.common_errors import unsupported
from alder.errors import AlderError
from alder_server.gateways.http.call import Call, Endpoint, media_type
from alder_server.gateways.http.errors import JSON, OUTCOMES, error_headers, json_response
from alder_server.gateways.intake.collections import check_may_append, for_shippers
from alder_server.gateways.intake.first_use import TIME_PARAMETERS
from alder_server.gateways.intake.idempotency import producer_of
from alder_server.gateways.otlp.encoding import Encoding
from alder_server.gateways.otlp.export import COLLECTION_HEADER, HEADERS, export
from alder_server.gateways.otlp.json_encoding import JsonEncoding
from alder_server.gateways.otlp.protobuf_encoding import ProtobufEncoding
from alder_server.gateways.otlp.requests import REQUEST_BYTES_MAX
from alder_server.gateways.otlp.signals import LOGS, TRACES, Signal

PROTOBUF: Final = "application/x-protobuf"
_ENCODINGS: Final[Mapping[str, Encoding]] = {PROTOBUF: ProtobufEncoding(), JSON: JsonEncoding()}


async def _answer(signal: Signal, call: Call) -> None:
    name = call.request.headers.get(COLLECTION_HEADER, signal.collection)
    await check_may_append(call.backend, call.identity, name)
    if (encoding := _ENCODINGS.get(media_type(call.headers))) is None:
        raise unsupported(f"unsupported Content-Type; send {PROTOBUF} or {JSON}")
    producer = producer_of(call.identity, call.headers)
    data = await call.data(REQUEST_BYTES_MAX)
    response = await export(
        call.backend, call.identity, signal, encoding, name, call.time, data, call.hold, producer
    )
    await call.respond(_encoded(response, call.request, 200, {}))


def _error_response(error: AlderError, request: Request) -> Response:
    error = for_shippers(error)
    return _encoded(error.to_status(), request, OUTCOMES[error.reason][0], error_headers(error))


def _encoded(
    message: Message, request: Request, status: int, headers: Mapping[str, str]
) -> Response:
    if media_type(request.headers) == PROTOBUF:
        return Response(message.SerializeToString(), status, headers, PROTOBUF)
    return json_response(MessageToDict(message), status, headers)


ROUTES: Final = tuple(
    Endpoint("POST", path, partial(_answer, signal), TIME_PARAMETERS, _error_response, HEADERS)
    for path, signal in (("/v1/logs", LOGS), ("/v1/traces", TRACES))
)
