"""The OpenTelemetry spans of a server. :mod:`alder.rpc.traces` explains how spans are linked."""

from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager
from typing import TYPE_CHECKING

from alder.rpc import traces
from alder_common.host.machine import THIS_HOST
from alder_common.logs.queries import TRACEPARENT

if TYPE_CHECKING:
    from opentelemetry.trace import Span


@contextmanager
def exporting() -> Iterator[None]:
    """Exports spans during the ``with`` block. Use it in a server process after the fork.

    Raises AlderError if the extra ``traces`` is not installed.
    """
    provider = traces.get_provider("alder", THIS_HOST.node) if traces.ON else None
    try:
        yield
    finally:
        if provider is not None:
            provider.shutdown()


def server_span(name: str, parent: str, query_id: str) -> AbstractContextManager[Span | None]:
    """Starts a server span; yields None if tracing is off. An invalid parent starts a new trace."""
    return _server_span(name, parent, query_id) if traces.ON else traces.NO_SPAN


@contextmanager
def _server_span(name: str, parent: str, query_id: str) -> Iterator[Span]:
    from opentelemetry.trace import SpanKind
    from opentelemetry.trace.propagation.tracecontext import TraceContextTextMapPropagator

    context = TraceContextTextMapPropagator().extract({"traceparent": parent})
    span = traces.get_tracer("alder", THIS_HOST.node).start_span(
        name, context, SpanKind.SERVER, traces.query_attributes(query_id)
    )
    # Don't reset with a ContextVar token: a streamed response may end in a different task.
    before = TRACEPARENT.get()
    TRACEPARENT.set(traces.traceparent_of(span))
    try:
        with traces.ending(span):
            yield span
    finally:
        TRACEPARENT.set(before)
