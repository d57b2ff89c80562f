"""Finds the conditional actions that had no effect, so that the response does not say "stored".

A create needs a new id, and an update an existing one. The leaves decide that when they apply the
record, after the log has accepted it. To reach the same decision, the gateway reads the ids as of
the position before its own records, and replays these. Concurrent requests can't change the result.
"""

import hashlib
from collections.abc import Collection, Iterable, Mapping
from itertools import accumulate, groupby
from typing import Final, NamedTuple

from alder.catalog.field_types import quote
from alder.catalog.model import LOG_SOURCE
from alder.catalog.positions import PositionVector
from alder.conversion import arrow_ipc, parameters
from alder.errors import AlderError, Reason
from alder.v1 import query_pb2
from alder_common.records import patch_modes
from alder_server.gateways.backend import Backend

LOOKUP_TIMEOUT_S: Final = 5.0
"""Short, because shippers must be able to go on while indexing is behind."""
_QUERY_CHARACTERS: Final = 1 << 17
"""Keeps the ids of one query below the limit on the size of a statement."""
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
    """A log record, with its document's id and the number of its item in the request.

    The record of a deletion is empty.
    """

    item: int
    id: str
    record: bytes


class Outcome(NamedTuple):
    """The expected effect of some changes."""

    errors: dict[int, AlderError]
    """By the number of the item."""
    repeats: set[int]
    """The items that create a document that is already stored."""
    ids: Collection[str]
    """The ids that have a document afterwards."""


async def read_digests(
    backend: Backend, name: str, ids: Collection[str], offset: int, compares: bool
) -> dict[str, str]:
    """Maps each id that had a document before ``offset`` to the document's MD5 hash.

    The query needs no privilege. Unless ``compares`` is true, it reveals only which ids exist.
    """
    digest = "md5(_doc::VARCHAR)" if compares else f"'{_UNKNOWN_CONTENT}'"
    sql = f"SELECT _id, {digest} FROM {quote(name)} WHERE _id = ANY (?)"
    service, digests = backend.unguarded_query or backend.query, dict[str, str]()
    position = PositionVector({(LOG_SOURCE, 0): offset})
    ends = accumulate(len(one) + 8 for one in ids)
    for _, batch in groupby(ids, lambda _: next(ends) // _QUERY_CHARACTERS):
        request = query_pb2.ExecuteRequest(sql=sql, parameters=parameters.to_proto([list(batch)]))
        request.as_of.add(collection=name, positions=position.to_proto())
        pieces = [one.arrow async for one in service.execute(request, LOOKUP_TIMEOUT_S)]
        rows = arrow_ipc.join_chunks(pieces)
        digests.update(zip(rows[0].to_pylist(), rows[1].to_pylist(), strict=True))
    return digests


def replay(changes: Iterable[Change], stored: Mapping[str, str]) -> Outcome:
    """Applies changes to the result of :func:`read_digests`."""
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
    errors = {item: errors[item] for item in errors.keys() - applied}
    return Outcome(errors, repeats - applied, documents.keys())


def _digest(document: str | bytes) -> str:
    """The hash of the document that a record leaves. A string is a hash already."""
    if isinstance(document, str):
        return document
    for mode in (_CREATE, _REPLACE):
        if document.startswith(mode):
            return hashlib.md5(b"{" + document[len(mode) :], usedforsecurity=False).hexdigest()
    return _UNKNOWN_CONTENT
