"""Finds the conditional actions that had no effect, so that the response does not say "stored".

A create needs a new id, and an update an existing one. The leaves decide that when they apply the
record, after the log has accepted it. To reach the same decision, the gateway reads the ids as of
the position before its own records, and replays these. Concurrent requests can't change the result.
"""

import hashlib
from collections.abc import Iterable, Mapping
from typing import Final, NamedTuple

from alder.catalog.field_types import quote
from alder.catalog.positions import PositionVector
from alder.conversion import arrow_ipc, parameters
from alder.errors import AlderError, Reason
from alder.v1 import query_pb2
from alder_common.records import patch_modes
from alder_server.gateways.backend import Backend

LOOKUP_TIMEOUT_S: Final = 5.0
"""Short, because shippers must be able to go on while indexing is behind."""
_IDS_MAX: Final = 5_000
"""The number of ids in one query."""
_UNKNOWN_CONTENT: Final = ""
_CREATE: Final = patch_modes.CREATE.encode()
_REPLACE: Final = patch_modes.REPLACE.encode()
_UPDATE: Final = patch_modes.UPDATE.encode()


class NoEffectError(AlderError):
    """The failure of a conditional action, with Elasticsearch's HTTP status and error type."""

    def __init__(self, status: int, kind: str, message: str) -> None:
        super().__init__(Reason.CONFLICT, message)
        self.status, self.kind = status, kind


class Change(NamedTuple):
    """A log record, with its document's id and the number of its item in the request."""

    item: int
    id: str
    record: bytes


async def read_digests(
    backend: Backend, name: str, ids: list[str], position: PositionVector, compares: bool
) -> dict[str, str]:
    """Maps each id that had a document at ``position`` to the document's MD5 hash.

    The query needs no privilege. Unless ``compares`` is true, it reveals only which ids exist.
    """
    digest = "md5(_doc::VARCHAR)" if compares else f"'{_UNKNOWN_CONTENT}'"
    sql = f"SELECT _id, {digest} FROM {quote(name)} WHERE _id = ANY (?)"
    service, digests = backend.unguarded_query or backend.query, dict[str, str]()
    for begin in range(0, len(ids), _IDS_MAX):
        request = query_pb2.ExecuteRequest(
            sql=sql, parameters=parameters.to_proto([ids[begin : begin + _IDS_MAX]])
        )
        request.as_of.add(collection=name, positions=position.to_proto())
        pieces = [one.arrow async for one in service.execute(request, LOOKUP_TIMEOUT_S)]
        rows = arrow_ipc.join_chunks(pieces)
        digests.update(zip(rows[0].to_pylist(), rows[1].to_pylist(), strict=True))
    return digests


def find_ignored(
    changes: Iterable[Change], stored: Mapping[str, str]
) -> tuple[dict[int, AlderError], set[int]]:
    """Replays changes on the result of :func:`read_digests`.

    Returns the errors by item, and the items that create a document that is already stored.
    """
    documents: dict[str, str | bytes] = dict(stored)
    errors, repeats, applied = dict[int, AlderError](), set[int](), set[int]()
    for item, id_, record in changes:
        if record.startswith(_UPDATE) and id_ not in documents:
            message = f"[{id_}]: document missing; to create it, set doc_as_upsert"
            errors[item] = NoEffectError(404, "document_missing_exception", message)
        elif record.startswith(_CREATE) and id_ in documents:
            if _digest(record) == _digest(documents[id_]):
                repeats.add(item)
            else:
                message = f"[{id_}]: version conflict, document already exists; replace it by index"
                errors[item] = NoEffectError(409, "version_conflict_engine_exception", message)
        elif record:
            documents[id_] = record
            applied.add(item)
        else:
            documents.pop(id_, None)
    # An upsert is an update and a create, of which exactly one applies.
    return {item: errors[item] for item in errors.keys() - applied}, repeats - applied


def _digest(document: str | bytes) -> str:
    """The hash of the document that a record leaves. A string is a hash already."""
    if isinstance(document, str):
        return document
    for mode in (_CREATE, _REPLACE):
        if document.startswith(mode):
            return hashlib.md5(b"{" + document[len(mode) :], usedforsecurity=False).hexdigest()
    return _UNKNOWN_CONTENT
