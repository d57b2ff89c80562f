"""Converts an export request to documents.

A request has resources, which have scopes, which have records. Each record is parsed on its own.
So a malformed record costs no other, and records are counted before they take memory.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from typing import Any, Final

import orjson
from google.protobuf import descriptor_pb2, message_factory
from google.protobuf.message import DecodeError
from opentelemetry.proto.common.v1.common_pb2 import InstrumentationScope
from opentelemetry.proto.resource.v1.resource_pb2 import Resource

from alder.common_errors import invalid, over_limit
from alder.errors import AlderError
from alder_server.gateways.intake.checks import LIMITS, Object, parsed
from alder_server.gateways.intake.collections import RECORDS_MAX
from alder_server.gateways.otlp.attributes import Attributes, json_text, parser
from alder_server.gateways.otlp.signals import Signal, present

REQUEST_BYTES_MAX: Final = 20 << 20
RECORD_BYTES_MAX: Final = 4 << 20
DOCUMENTS_BYTES_MAX: Final = 100 << 20
"""Every document repeats its resource, so the documents can be far larger than the request."""


def _outline_class() -> Any:
    """A message class that leaves the fields 1 and 2 unparsed. It fits all three outer levels."""
    file = descriptor_pb2.FileDescriptorProto(name="outline.proto")
    fields = file.message_type.add(name="Outline").field
    for number, name in enumerate(("first", "second"), 1):
        fields.add(name=name, number=number, type="TYPE_BYTES", label="LABEL_REPEATED")
    return message_factory.GetMessages([file])["Outline"]


_outline: Final = _outline_class().FromString
_parse_resource: Final = parser(Resource)
_parse_scope: Final = parser(InstrumentationScope)


@dataclass(slots=True)
class Converted:
    """The documents of a request, the number of rejected records, and the first one's problem."""

    documents: list[bytes] = field(default_factory=list)
    size_bytes: int = 0
    rejected: int = 0
    problem: str = ""


def converted(signal: Signal, data: bytes) -> Converted:
    """Raises AlderError(INVALID_ARGUMENT, LIMIT) if the request as a whole is unacceptable."""
    check_limit(len(data), REQUEST_BYTES_MAX, "bytes")
    result, attributes = Converted(), Attributes()
    try:
        scopes = list(_scopes(data, attributes))
    except DecodeError as error:
        raise invalid(f"the request is not a valid OTLP message: {error}") from None
    for shared, records in scopes:
        for record in records:
            try:
                text = json_text(signal.document(_limited(record), attributes) | shared)
                result.size_bytes += len(text)
                # Protobuf's own limit on nesting keeps a short document within all limits.
                if len(text) > LIMITS.document_fields_max:
                    parsed(text)
                result.documents.append(text)
            except (DecodeError, AlderError, ValueError, orjson.JSONEncodeError) as error:
                result.rejected += 1
                result.problem = result.problem or str(error)
            check_limit(result.size_bytes, DOCUMENTS_BYTES_MAX, "bytes as documents")
    return result


def _scopes(data: bytes, attributes: Attributes) -> Iterator[tuple[Object, Sequence[bytes]]]:
    """Yields the fields that the records of a scope share, and those records."""
    count = 0

    def counted(parts: Sequence[bytes]) -> Sequence[bytes]:
        nonlocal count
        count += len(parts)
        check_limit(count, RECORDS_MAX, "records, scopes and resources")
        return parts

    for outer in map(_outline, counted(_outline(data).first)):
        resource = attributes(_parse_resource(_head(outer)).attributes)
        for inner in map(_outline, counted(outer.second)):
            one = _parse_scope(_head(inner))
            scope = present(
                name=one.name, version=one.version, attributes=attributes(one.attributes)
            )
            yield present(resource=resource, scope=_written(scope)), counted(inner.second)


def _head(outline: Any) -> bytes:
    """Protobuf merges the occurrences of a field that is not a list."""
    check_limit(len(outline.first), RECORDS_MAX, "scopes and resources")
    return _limited(b"".join(outline.first))


def _written(fields: Object) -> orjson.Fragment | None:
    return orjson.Fragment(json_text(fields)) if fields else None


def _limited(data: bytes) -> bytes:
    if len(data) > RECORD_BYTES_MAX:
        raise over_limit(f"a record, scope or resource exceeds {RECORD_BYTES_MAX >> 20} MiB")
    return data


def check_limit(count: int, limit: int, what: str) -> None:
    """Raises AlderError(LIMIT) if a request has too many of ``what``."""
    if count > limit:
        raise over_limit(f"the request has more than {limit:,} {what}; export smaller batches")
