"""Finds the actions that had no effect, so that the response does not say "stored".

A create needs a new id, an update an existing one, and no version may be lower than the stored one.
The leaves decide that when they apply the record, after the log has accepted it. To reach the same
decision, the gateway reads the ids as of the position before its own records, and replays these.
Concurrent requests can't change the result.
"""

import hashlib
from collections.abc import Container, Iterable, Mapping
from typing import Final, NamedTuple

from alder.errors import AlderError, Reason
from alder_common.records import patch_modes

UNKNOWN_CONTENT: Final = ""
_CONFLICT: Final = "version_conflict_engine_exception"
_CREATE: Final = patch_modes.CREATE.encode()
_REPLACE: Final = patch_modes.REPLACE.encode()
_UPDATE: Final = patch_modes.UPDATE.encode()


class NoEffectError(AlderError):
    """The failure of an action without effect, with Elasticsearch's HTTP status and error type."""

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
    offset: int
    version: int | None = None


class Row(NamedTuple):
    """A stored document: its MD5 hash, its offset in the log (-1 if elsewhere), and its version."""

    digest: str
    offset: int
    version: int | None = None


class Outcome(NamedTuple):
    """The effect of some changes."""

    errors: dict[int, AlderError]
    """By the number of the item."""
    repeats: set[int]
    """The items that create a document that is already stored."""


def replay(
    changes: Iterable[Change],
    before: Mapping[str, Row],
    after: Mapping[str, Row] | None = None,
    quarantined: Container[int] = (),
) -> Outcome:
    """Applies changes to the rows ``before`` them. ``quarantined`` has offsets.

    Queries see neither an expired document nor the version of a deleted one. If a collection can
    have these, the rows ``after`` the changes correct the replay.
    """
    documents: dict[str, str | bytes] = {id_: row.digest for id_, row in before.items()}
    versions = {id_: row.version for id_, row in before.items() if row.version is not None}
    errors, repeats, applied = dict[int, AlderError](), set[int](), list[Change]()
    refused: dict[int, AlderError] = {}
    for change in changes:
        item, id_, record, offset, version = change
        if offset in quarantined:
            message = (
                f"[{id_}]: the update went to quarantine, because the document would exceed a "
                "limit; remove fields from the document, or replace it by index"
            )
            refused[item] = NoEffectError(400, "illegal_argument_exception", message)
            continue
        if version is not None and version < versions.get(id_, version):
            message = f"[{id_}]: version conflict, the stored version is higher; send a newer one"
            errors.setdefault(item, NoEffectError(409, _CONFLICT, message))
            continue
        if version is not None:
            versions[id_] = version
        is_visible = after is not None and id_ in after and after[id_].offset == offset
        if record.startswith(_UPDATE) and id_ not in documents and not is_visible:
            message = f"[{id_}]: document missing; to create it, set doc_as_upsert"
            errors[item] = NoEffectError(404, "document_missing_exception", message)
        elif record.startswith(_CREATE) and id_ in documents:
            if _digest(record) == _digest(documents[id_]):
                repeats.add(item)
            else:
                message = f"[{id_}]: version conflict, document already exists; replace it by index"
                errors.setdefault(item, NoEffectError(409, _CONFLICT, message))
        else:
            applied.append(change)
            if record:
                documents[id_] = record
            else:
                documents.pop(id_, None)
    # An upsert is an update and a create, of which at most one applies.
    items = {one.item for one in applied}
    errors = {item: errors[item] for item in errors.keys() - items}
    lost = {} if after is None else _lost(applied, after)
    return Outcome(errors | lost | refused, repeats - items)


def _lost(applied: list[Change], after: Mapping[str, Row]) -> dict[int, AlderError]:
    """The errors of the changes that the replay has applied, but that left no trace."""
    deleted_at = {one.id: one.offset for one in applied if not one.record}
    errors: dict[int, AlderError] = {}
    for item, id_, _, offset, _ in applied:
        if offset > (after[id_].offset if id_ in after else deleted_at.get(id_, -1)):
            message = (
                f"[{id_}]: version conflict, the id has had a higher version or the document has "
                "expired; send a newer document with the action index"
            )
            errors[item] = NoEffectError(409, _CONFLICT, message)
    return errors


def _digest(document: str | bytes) -> str:
    """The hash of the document that a record leaves. A string is a hash already."""
    if isinstance(document, str):
        return document
    for mode in (_CREATE, _REPLACE):
        if document.startswith(mode):
            return hashlib.md5(b"{" + document[len(mode) :], usedforsecurity=False).hexdigest()
    return UNKNOWN_CONTENT
