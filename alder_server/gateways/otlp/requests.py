"""Converts an export request to documents.

A request has resources, which have scopes, which have records. Each record is parsed on its own.
So a malformed record costs no other, and records are counted before they take memory.
"""

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any, Final

import orjson
from google.protobuf.message import DecodeError
from opentelemetry.proto.common.v1.common_pb2 import InstrumentationScope
from opentelemetry.proto.resource.v1.resource_pb2 import Resource

from alder.common_errors import invalid, over_limit
from alder.errors import AlderError
from alder_server.gateways.intake.checks import LIMITS, Object, parsed
from alder_server.gateways.intake.collections import RECORDS_MAX
from alder_server.gateways.otlp.attributes import Attributes, json_text
from alder_server.gateways.otlp.shallow_messages import Outline, shallow
from alder_server.gateways.otlp.signals import Signal, present

REQUEST_BYTES_MAX: Final = 20 << 20
RECORD_BYTES_MAX: Final = 4 << 20
DOCUMENTS_BYTES_MAX: Final = 100 << 20
"""Every document repeats its resource, so the documents can be far larger than the request."""
_CHUNK_BYTES: Final = 512 << 10
"""Records of about this size together are converted at once."""
_REJECTIONS: Final = (DecodeError, AlderError, ValueError)
_outline: Final = Outline.FromString
_parse_resource: Final = shallow(Resource.DESCRIPTOR).FromString
_parse_scope: Final = shallow(InstrumentationScope.DESCRIPTOR).FromString


@dataclass(slots=True)
class Converted:
    """The documents of a request, the number of rejected records, and the first one's problem."""

    documents: list[bytes] = field(default_factory=list)
    size_bytes: int = 0
    rejected: int = 0
    problem: str = ""

    def add(self, signal: Signal, chunk: list[tuple[bytes, Object]]) -> None:
        """Converts records, each with the fields that it shares with others."""
        attributes, documents = Attributes(), []
        for record, shared in chunk:
            try:
                document = signal.document(_limited(record), attributes)
                document |= shared
                documents.append(document)
            except _REJECTIONS as error:
                self._reject(error)
        attributes.convert()
        for document in documents:
            try:
                text = json_text(document)
                self.size_bytes += len(text)
                # Protobuf's own limit on nesting keeps a short document within all limits.
                if len(text) > LIMITS.document_fields_max:
                    parsed(text)
                self.documents.append(text)
            except _REJECTIONS as error:
                self._reject(error)
            if self.size_bytes > DOCUMENTS_BYTES_MAX:
                break
        check_limit(self.size_bytes, DOCUMENTS_BYTES_MAX, "bytes as documents")

    def _reject(self, error: Exception) -> None:
        self.rejected += 1
        self.problem = self.problem or str(error)


def converted(signal: Signal, data: bytes) -> Converted:
    """Raises AlderError(INVALID_ARGUMENT, LIMIT) if the request as a whole is unacceptable."""
    check_limit(len(data), REQUEST_BYTES_MAX, "bytes")
    try:
        scopes = _scopes(data)
    except DecodeError as error:
        raise invalid(f"the request is not a valid OTLP message: {error}") from None
    result, chunk, size_bytes = Converted(), [], 0
    for shared, records in scopes:
        for record in records[:]:
            chunk.append((record, shared))
            size_bytes += len(record)
            if size_bytes >= _CHUNK_BYTES:
                result.add(signal, chunk)
                chunk, size_bytes = [], 0
    result.add(signal, chunk)
    return result


def _scopes(data: bytes) -> list[tuple[Object, Sequence[bytes]]]:
    """For each scope, the fields that its records share, and those records."""
    count, attributes, found = 0, Attributes(), []

    def counted(parts: Sequence[bytes]) -> Sequence[bytes]:
        nonlocal count
        count += len(parts)
        check_limit(count, RECORDS_MAX, "records, scopes and resources")
        return parts

    for outer in map(_outline, counted(_outline(data).first)):
        resource = attributes.add({}, _parse_resource(_head(outer)).attributes)
        for inner in map(_outline, counted(outer.second)):
            one = _parse_scope(_head(inner))
            scope = attributes.add(present(name=one.name, version=one.version), one.attributes)
            found.append((resource, scope, counted(inner.second)))
    attributes.convert()
    return [
        (present(resource=resource.get("attributes"), scope=_written(scope)), records)
        for resource, scope, records in found
    ]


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
