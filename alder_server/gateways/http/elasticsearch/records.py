"""Converts actions to the log records that have the same effect on a collection."""

import hashlib
import json
import re
import secrets
from base64 import urlsafe_b64encode
from collections.abc import Iterable, Sequence
from itertools import compress, islice
from typing import Final

import orjson
import pyarrow as pa
import pyarrow.compute as pc
from msgspec.structs import replace

from alder.catalog import paths
from alder.catalog.model import Collection
from alder.common_errors import invalid
from alder.errors import AlderError
from alder_common.catalog.sharding import Sharding
from alder_common.records import patch_modes
from alder_server.gateways.http.elasticsearch.actions import Action
from alder_server.gateways.http.elasticsearch.outcomes import Change
from alder_server.gateways.intake.checks import parsed, value_at, version_numbers
from alder_server.ingest.rejections import Predictor
from tailer.settings import TailerSettings

IGNORED_IN_UPDATE: Final = ("detect_noop",)
_UPDATE_MEMBERS: Final = frozenset({"doc", "doc_as_upsert", "upsert", *IGNORED_IN_UPDATE})
_ID_BYTES: Final = 15
_PATCH: Final = "{"
_DELETED: Final = (True, "true", "1")
"""The values at the path of ``--deleted`` that make a document a deletion. True also equals 1."""
_UPDATE: Final = patch_modes.UPDATE.encode()
_EXACT: Final = json.JSONDecoder(
    parse_int=orjson.Fragment, parse_float=orjson.Fragment, parse_constant=orjson.Fragment
)
_PREDICTOR: Final = Predictor(TailerSettings())
"""Unlike the log, a bulk request refuses the items that would go to quarantine."""


class Records:
    """The records for one collection. ``items`` has the number of each record's item.

    ``conditional`` has the items whose effect depends on their id's document. ``producer`` stands
    for the request's Idempotency-Key, if it has one.
    """

    def __init__(self, collection: Collection, producer: str = "") -> None:
        self._producer = producer
        self._collection = collection
        has_key = collection.keyed and not collection.settings.converts_records
        self._key = paths.split(collection.key_path) if has_key else []
        self._around_id = _around_id(self._key)
        self.has_integer_keys = False
        """Set to store an id such as "7" as a number, like the keys that the collection has."""
        self.values: list[bytes] = []
        self.keys: list[str | None] = []
        self.items: list[int] = []
        self.conditional: set[int] = set()

    def may_change_key_type(self, actions: Iterable[Action]) -> bool:
        """True if the id of an update is a string, but the key that it patches may be a number."""
        has_own_key = bool(self._key) and self._key != ["_id"] and self._collection.settings.merge
        return has_own_key and any(one.kind == "update" and _is_digits(one.id) for one in actions)

    def add(
        self, items: Sequence[int], actions: list[Action], sources: Sequence[bytes]
    ) -> dict[int, AlderError]:
        """Converts these items, and returns the errors. Generated ids are put into ``actions``."""
        errors: dict[int, str] = {}
        owners, values = [], []
        generates_ids = self._key == ["_id"]
        has_modes = self._key and self._collection.settings.merge
        has_versions = self._key and self._collection.settings.version_path
        for item, is_plain in zip(items, self._are_plain(items, sources), strict=True):
            action = actions[item]
            if action.id is None and generates_ids:
                action = actions[item] = replace(action, id=self._new_id(item, sources[item]))
            elif has_versions or (has_modes and action.kind == "create"):
                self.conditional.add(item)
            try:
                is_keyed, source = self._key or action.id is not None, sources[item]
                for value in self._keyed(action, source, is_plain) if is_keyed else (source,):
                    owners.append(item)
                    values.append(value)
                if action.kind == "update" and values[-1].startswith(_UPDATE):  # No upsert.
                    self.conditional.add(item)
            except ValueError as error:
                errors[item] = str(error)
        documents = [at for at, item in enumerate(owners) if actions[item].kind != "delete"]
        rejected = _PREDICTOR.rejected(self._collection, [values[at] for at in documents])
        for at, problem in rejected.items():
            errors[owners[documents[at]]] = problem
        is_kept = [item not in errors for item in owners]
        self.items, self.values = list(compress(owners, is_kept)), list(compress(values, is_kept))
        if len(documents) < len(owners):
            self.keys = [
                str(actions[one].id) if actions[one].kind == "delete" else None
                for one in self.items
            ]
        made = {problem: invalid(problem) for problem in set(errors.values())}
        return {item: made[problem] for item, problem in errors.items()}

    def changes(self, actions: Sequence[Action], first: int, offsets: range) -> list[Change]:
        """The records from number ``first`` on, which have these offsets, with their ids.

        A record whose key is no string or integer is left out.
        """
        collection, settings = self._collection, self._collection.settings
        key_paths = {path: paths.split(path) for path in collection.key_paths}
        needs_fields = settings.deleted_path or settings.version_path or len(key_paths) > 1
        changes, versions = [], []
        own = islice(zip(self.items, self.values, strict=True), first, first + len(offsets))
        for (item, value), offset in zip(own, offsets, strict=True):
            id_ = actions[item].id
            document = parsed(value) if value and (needs_fields or id_ is None) else {}
            keys = [value_at(document, one) for one in key_paths.values()] if document else [id_]
            if not all(type(one) in (str, int) for one in keys):
                continue
            texts = dict(zip(key_paths, map(str, keys), strict=True))
            id_ = (
                orjson.dumps(texts, option=orjson.OPT_SORT_KEYS).decode()
                if len(texts) > 1
                else str(keys[0])
            )
            is_deleted = _field(document, collection.deletion_flag) in _DELETED
            changes.append(Change(item, id_, b"" if is_deleted else value, offset))
            versions.append(_field(document, settings.version_path))
        if any((sharding := Sharding.of(collection)).types):
            ids = sharding.typed_keys(pa.array([change.id for change in changes], pa.string()))
            typed = zip(changes, ids.to_pylist(), strict=True)
            changes = [change._replace(id=id_) for change, id_ in typed]
        if not settings.version_path:
            return changes
        numbers = zip(changes, version_numbers(versions), strict=True)
        return [change._replace(version=number) for change, number in numbers]

    def _new_id(self, item: int, source: bytes) -> str:
        """A retry with the same Idempotency-Key must make the same record.

        The id also depends on the document, because a key is free again after some days.
        """
        if not self._producer:
            return secrets.token_urlsafe(_ID_BYTES)
        digest = hashlib.sha256(f"{self._producer}\n{item}\n".encode() + source).digest()
        return urlsafe_b64encode(digest[:_ID_BYTES]).decode()

    def _are_plain(self, items: Sequence[int], sources: Sequence[bytes]) -> list[bool]:
        """True for the documents that surely have neither key nor mode, and so need no parsing."""
        if not self._key:
            return [False] * len(items)
        texts = pa.array([sources[item] for item in items], pa.binary())
        # An escape could hide a name.
        names = b"\\", orjson.dumps(self._key[0]), orjson.dumps(patch_modes.MEMBER)
        pattern = "|".join("".join(f"\\x{byte:02x}" for byte in name) for name in names)
        has_name = pc.match_substring_regex(texts, pattern)
        found: list[bool] = pc.and_not(pc.starts_with(texts, '{"'), has_name).to_pylist()
        return found

    def _keyed(self, action: Action, source: bytes, is_plain: bool) -> list[bytes]:
        name, merges = self._collection.name, self._collection.settings.merge
        if not self._key:
            raise ValueError(
                f"the collection {name} can't honor _id, because it has no key or converts its "
                "records; leave _id out, or write to a new index"
            )
        if action.kind == "delete" and len(self._collection.key_paths) > 1:
            raise ValueError(
                f"the key of {name} has several fields, so delete with SQL, not by _id"
            )
        if action.kind == "delete":
            return [b""]
        if not merges:
            if action.kind == "update" or (action.kind == "create" and action.id is not None):
                raise ValueError(
                    f"{action.kind} with an _id needs a collection with --merge, which {name} "
                    "lacks; use the action index"
                )
            return [self._record(_PATCH, action.id, source, is_plain)]
        if action.kind == "update":
            return [self._record(mode, action.id, text) for mode, text in _patches(source)]
        mode = patch_modes.REPLACE if action.kind == "index" else patch_modes.CREATE
        return [self._record(mode, action.id, source, is_plain)]

    def _record(
        self, mode: str, id_: str | int | None, source: bytes, is_plain: bool = False
    ) -> bytes:
        """Puts the mode and the key in front of the members, whose text stays as it is."""
        head = mode.encode()
        document = {} if is_plain else parsed(source)
        if patch_modes.MEMBER in document and self._collection.settings.merge:
            raise ValueError(f"the field {patch_modes.MEMBER} is reserved; rename it")
        if id_ is not None and self._key[0] not in document:
            comma = b"," if is_plain or document else b""
            id_ = int(id_) if self.has_integer_keys and _is_digits(id_) else id_
            head += orjson.dumps(id_).join(self._around_id) + comma
        elif id_ is not None:
            own = value_at(document, self._key)
            if type(own) not in (str, int) or str(own) != str(id_):
                raise ValueError(f"the document's key, {self._collection.key_path}, must equal _id")
        return head + source[1:]


def _is_digits(id_: str | int | None) -> bool:
    return isinstance(id_, str) and re.fullmatch("0|-?[1-9][0-9]{0,17}", id_) is not None


def _field(document: dict[str, object], path: str) -> object:
    return value_at(document, paths.split(path)) if path else None


def _around_id(key: list[str]) -> tuple[bytes, bytes]:
    """The texts before and after an id, which make it the member at this path."""
    return b"{".join(orjson.dumps(name) + b":" for name in key), b"}" * (len(key) - 1)


def _patches(source: bytes) -> list[tuple[str, bytes]]:
    """The mode and the document of each record that an update needs."""
    if unknown := parsed(source).keys() - _UPDATE_MEMBERS:
        raise ValueError(f"Alder does not support {min(unknown)[:40]} in an update; use doc")
    update = _EXACT.decode(source.decode())
    if not isinstance(update.get("doc"), dict):
        raise ValueError("an update needs the member doc, an object with the fields to change")
    patch = orjson.dumps(update["doc"])
    if update.get("doc_as_upsert") in (True, "true"):
        return [(_PATCH, patch)]
    if update.get("upsert") is None:
        return [(patch_modes.UPDATE, patch)]
    return [(patch_modes.UPDATE, patch), (patch_modes.CREATE, orjson.dumps(update["upsert"]))]
