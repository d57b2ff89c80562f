"""Converts an export request to documents.

A request has resources, which have scopes, which have records. Each record is parsed on its own.
So a malformed record costs no other, and records are counted before they take memory.
"""

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any, Final

import orjson

from alder.common_errors import invalid, over_limit
from alder.errors import AlderError
from alder_server.gateways.intake.checks import LIMITS, Object, parsed
from alder_server.gateways.intake.collections import RECORDS_MAX
from alder_server.gateways.otlp.attributes import Attributes, json_text
from alder_server.gateways.otlp.encoding import MALFORMED, Encoding, check_limit
from alder_server.gateways.otlp.signals import Signal, present

REQUEST_BYTES_MAX: Final = 20 << 20
RECORD_BYTES_MAX: Final = 4 << 20
DOCUMENTS_BYTES_MAX: Final = 100 << 20
"""Every document repeats its resource, so the documents can be far larger than the request."""
_CHUNK_BYTES: Final = 512 << 10
"""Records of about this size together are converted at once."""
_REJECTIONS: Final = (*MALFORMED, AlderError)


@dataclass(slots=True)
class Converted:
    """The documents of a request, the number of rejected records, and the first one's problem."""

    documents: list[bytes] = field(default_factory=list)
    size_bytes: int = 0
    rejected: int = 0
    problem: str = ""

    def add(self, signal: Signal, encoding: Encoding, chunk: list[tuple[bytes, Object]]) -> None:
        """Converts records, each with the fields that it shares with others."""
        attributes, documents = Attributes(encoding), []
        parse = encoding.parser(signal.record)
        for record, shared in chunk:
            try:
                document = signal.document(parse(_limited(record)), attributes)
                document |= shared
                documents.append(document)
            except _REJECTIONS as error:
                self._reject(error)
        attributes.convert()
        for document in documents:
            try:
                text = json_text(document)
                self.size_bytes += len(text)
                # The limit on the nesting of values keeps a short document within all limits.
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


def converted(signal: Signal, encoding: Encoding, data: bytes) -> Converted:
    """Raises AlderError(INVALID_ARGUMENT, LIMIT) if the request as a whole is unacceptable."""
    check_limit(len(data), REQUEST_BYTES_MAX, "bytes")
    try:
        scopes = _scopes(signal, encoding, data)
    except MALFORMED as error:
        raise invalid(f"the request is not a valid OTLP message: {error}") from None
    result, chunk, size_bytes = Converted(), [], 0
    for shared, records in scopes:
        for record in records[:]:
            chunk.append((record, shared))
            size_bytes += len(record)
            if size_bytes >= _CHUNK_BYTES:
                result.add(signal, encoding, chunk)
                chunk, size_bytes = [], 0
    result.add(signal, encoding, chunk)
    return result


def _scopes(
    signal: Signal, encoding: Encoding, data: bytes
) -> list[tuple[Object, Sequence[bytes]]]:
    """For each scope, the fields that its records share, and those records."""
    count, attributes, found = 0, Attributes(encoding), []

    def counted(parts: Sequence[bytes]) -> Sequence[bytes]:
        nonlocal count
        count += len(parts)
        check_limit(count, RECORDS_MAX, "records, scopes and resources")
        return parts

    request: Any = signal.request.DESCRIPTOR
    outer = request.fields[0].message_type
    inner = outer.fields[1].message_type
    parse_resource, parse_scope = (
        encoding.parser(one.fields[0].message_type) for one in (outer, inner)
    )
    for with_scopes in counted(encoding.resources(request, data)):
        head, scopes = encoding.parts(outer, with_scopes)
        resource = attributes.add({}, parse_resource(_limited(head)).attributes)
        for with_records in counted(scopes):
            head, records = encoding.parts(inner, with_records)
            one = parse_scope(_limited(head))
            scope = attributes.add(present(name=one.name, version=one.version), one.attributes)
            found.append((resource, scope, counted(records)))
    attributes.convert()
    return [
        (present(resource=resource.get("attributes"), scope=_written(scope)), records)
        for resource, scope, records in found
    ]


def _written(fields: Object) -> orjson.Fragment | None:
    return orjson.Fragment(json_text(fields)) if fields else None


def _limited(data: bytes) -> bytes:
    if len(data) > RECORD_BYTES_MAX:
        raise over_limit(f"a record, scope or resource exceeds {RECORD_BYTES_MAX >> 20} MiB")
    return data
