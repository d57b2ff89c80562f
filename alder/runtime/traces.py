"""OpenTelemetry spans of a query. OpenTelemetry is imported only if tracing is on.

A span's parent is passed in a field of the request, as a W3C ``traceparent``. So tracing works the
same within a process and between processes, and needs no gRPC interceptor, which would slow all
other calls.
"""

import os
from collections.abc import Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager, nullcontext
from functools import cache
from typing import TYPE_CHECKING, Final

from alder.common_errors import unsupported
from alder.errors import AlderError, Reason
from alder.runtime.logs.queries import TRACEPARENT
from alder.v1 import query_pb2

if TYPE_CHECKING:
    from opentelemetry.sdk.trace import TracerProvider
    from opentelemetry.trace import Span, Tracer

ON: Final = os.environ.get("ALDER_TRACES", "").lower() in ("1", "on", "true")
EXPORT_S_MAX: Final = 2.0
"""The longest that an unreachable collector can delay the exit of a process."""
_NO_SPAN: Final = nullcontext()


@contextmanager
def exporting() -> Iterator[None]:
    """Exports spans during the ``with`` block. Use it in a server process after the fork.

    Raises AlderError if the extra ``traces`` is not installed.
    """
    provider = _provider("alder") if ON else None
    try:
        yield
    finally:
        if provider is not None:
            provider.shutdown()


def server_span(name: str, parent: str, query_id: str) -> AbstractContextManager["Span | None"]:
    """Starts a server span; yields None if tracing is off. An invalid parent starts a new trace."""
    return _server_span(name, parent, query_id) if ON else _NO_SPAN


def client_span(request: query_pb2.ExecuteRequest) -> AbstractContextManager[None]:
    """Starts a client span below the current span, and sets the request's ``traceparent``."""
    return _client_span(request) if ON else _NO_SPAN


@contextmanager
def _server_span(name: str, parent: str, query_id: str) -> Iterator["Span"]:
    from opentelemetry.trace import SpanKind
    from opentelemetry.trace.propagation.tracecontext import TraceContextTextMapPropagator

    context = TraceContextTextMapPropagator().extract({"traceparent": parent})
    span = _tracer("alder").start_span(name, context, SpanKind.SERVER, _attributes(query_id))
    # Don't reset with a ContextVar token: a streamed response may end in a different task.
    before = TRACEPARENT.get()
    TRACEPARENT.set(_traceparent(span))
    try:
        with _ending(span):
            yield span
    finally:
        TRACEPARENT.set(before)


@contextmanager
def _client_span(request: query_pb2.ExecuteRequest) -> Iterator[None]:
    _check_extra()
    from opentelemetry import trace

    has_none = isinstance(trace.get_tracer_provider(), trace.ProxyTracerProvider)
    tracer = _tracer("alder-client") if has_none else trace.get_tracer("alder")
    attributes = _attributes(request.query_id)
    span = tracer.start_span("alder.execute", None, trace.SpanKind.CLIENT, attributes)
    request.traceparent = _traceparent(span)
    with _ending(span):
        yield


@contextmanager
def _ending(span: "Span") -> Iterator[None]:
    """Ends the span when the ``with`` block exits.

    For an error, the span records only the reason code, because the message may contain user data.
    """
    from opentelemetry.trace import StatusCode

    try:
        yield
    except Exception as error:
        reason = error.reason if isinstance(error, AlderError) else Reason.INTERNAL
        span.set_attribute("error.type", reason.value)
        span.set_status(StatusCode.ERROR)
        raise
    finally:
        span.end()


def _attributes(query_id: str) -> Mapping[str, str]:
    return {"db.system.name": "alder", "alder.query_id": query_id}


def _traceparent(span: "Span") -> str:
    own = span.get_span_context()
    return f"00-{own.trace_id:032x}-{own.span_id:016x}-{own.trace_flags:02x}"


@cache
def _tracer(service: str) -> "Tracer":
    return _provider(service).get_tracer("alder")


@cache
def _provider(service: str) -> "TracerProvider":
    """Creates the provider. OpenTelemetry's own variables configure the endpoint and sampling."""
    _check_extra()
    from opentelemetry.exporter.otlp.proto.grpc.trace_exporter import OTLPSpanExporter
    from opentelemetry.sdk.resources import Resource
    from opentelemetry.sdk.trace import TracerProvider
    from opentelemetry.sdk.trace.export import BatchSpanProcessor

    from alder.runtime.machine import THIS_HOST

    names = {"service.name": os.environ.get("OTEL_SERVICE_NAME") or service}
    if THIS_HOST.node:
        names["service.instance.id"] = THIS_HOST.node
    provider = TracerProvider(resource=Resource.create(names))
    timeout_s = None if "OTEL_EXPORTER_OTLP_TIMEOUT" in os.environ else EXPORT_S_MAX
    provider.add_span_processor(BatchSpanProcessor(OTLPSpanExporter(timeout=timeout_s)))
    return provider


def _check_extra() -> None:
    try:
        import opentelemetry.exporter.otlp.proto.grpc  # noqa: F401
    except ImportError as error:
        raise unsupported(
            "ALDER_TRACES is on, but OpenTelemetry is missing; install Alder with the extra "
            "`traces`, or unset the variable"
        ) from error
