"""The document that a log record or a span becomes."""

from collections.abc import Callable
from typing import Any, Final, NamedTuple

from google.protobuf.descriptor import Descriptor
from google.protobuf.message import Message
from opentelemetry.proto.collector.logs.v1 import logs_service_pb2
from opentelemetry.proto.collector.trace.v1 import trace_service_pb2
from opentelemetry.proto.logs.v1.logs_pb2 import LogRecord
from opentelemetry.proto.trace.v1.trace_pb2 import Span

from alder_server.gateways.intake.checks import Object
from alder_server.gateways.otlp.attributes import Attributes, plain

TIME_PATH: Final = "time_ns"
SPAN_PARTS_MAX: Final = 10_000
_LEVELS: Final = dict(
    enumerate(
        (name for name in ("trace", "debug", "info", "warn", "error", "fatal") for _ in range(4)), 1
    )
)
_KINDS: Final = dict(enumerate(("internal", "server", "client", "producer", "consumer"), 1))
_STATUSES: Final = dict(enumerate(("unset", "ok", "error")))


class Signal(NamedTuple):
    """A kind of telemetry. ``rejected`` is the field of a response that counts rejected records."""

    collection: str
    grpc_path: str
    request: type[Message]
    response: type[Message]
    rejected: str
    record: Descriptor
    document: Callable[[Any, Attributes], Object]


def present(**fields: Any) -> Object:
    """Omits the fields with zero or empty values, which in OTLP mean "not set"."""
    return {name: value for name, value in fields.items() if value}


def _log(record: Any, attributes: Attributes) -> Object:
    document: Object = {}
    observed_ns = record.observed_time_unix_nano
    number, text = record.severity_number, record.severity_text
    # This is the hottest code, so it avoids the two dictionaries of `present`.
    if time_ns := record.time_unix_nano or observed_ns:
        document[TIME_PATH] = time_ns
    if observed_ns:
        document["observed_time_ns"] = observed_ns
    if level := _LEVELS.get(number) or text.lower():
        document["level"] = level
    if number:
        document["severity_number"] = number
    if text:
        document["severity_text"] = text
    if name := record.event_name:
        document["event_name"] = name
    if trace_id := record.trace_id:
        document["trace_id"] = trace_id.hex()
    if span_id := record.span_id:
        document["span_id"] = span_id.hex()
    if flags := record.flags:
        document["flags"] = flags
    attributes.add(document, record.attributes)
    if dropped := record.dropped_attributes_count:
        document["dropped_attributes_count"] = dropped
    if (body := plain(record.body)) is not None:
        document["message" if type(body) is str else "body"] = body
    return document


def _span(span: Any, attributes: Attributes) -> Object:
    events, links = span.events, span.links
    if len(events) + len(links) > SPAN_PARTS_MAX:
        raise ValueError(f"a span has more than {SPAN_PARTS_MAX:,} events and links")
    document = present(
        time_ns=span.start_time_unix_nano,
        name=span.name,
        kind=_KINDS.get(span.kind),
        status=_STATUSES.get(span.status.code),
        status_message=span.status.message,
        parent_span_id=span.parent_span_id.hex(),
        **_link(span),
        events=[attributes.add(_event(one), one.attributes) for one in events[:]],
        links=[attributes.add(_link(one), one.attributes) for one in links[:]],
        dropped_events_count=span.dropped_events_count,
        dropped_links_count=span.dropped_links_count,
    )
    if span.end_time_unix_nano:
        document["duration_ns"] = span.end_time_unix_nano - span.start_time_unix_nano
    return attributes.add(document, span.attributes)


def _link(link: Any) -> Object:
    return present(
        trace_id=link.trace_id.hex(),
        span_id=link.span_id.hex(),
        trace_state=link.trace_state,
        flags=link.flags,
        dropped_attributes_count=link.dropped_attributes_count,
    )


def _event(event: Any) -> Object:
    return present(
        time_ns=event.time_unix_nano,
        name=event.name,
        dropped_attributes_count=event.dropped_attributes_count,
    )


LOGS: Final = Signal(
    "otel_logs",
    "/opentelemetry.proto.collector.logs.v1.LogsService/Export",
    logs_service_pb2.ExportLogsServiceRequest,
    logs_service_pb2.ExportLogsServiceResponse,
    "rejected_log_records",
    LogRecord.DESCRIPTOR,
    _log,
)
TRACES: Final = Signal(
    "otel_traces",
    "/opentelemetry.proto.collector.trace.v1.TraceService/Export",
    trace_service_pb2.ExportTraceServiceRequest,
    trace_service_pb2.ExportTraceServiceResponse,
    "rejected_spans",
    Span.DESCRIPTOR,
    _span,
)
