"""Partial updates: applies documents as JSON merge patches (RFC 7396), if a collection uses them.

A patch is applied to the key's current document in the patch's own source partition, so the result
depends only on that partition's log (invariant I1). A new or deleted key starts as an empty object.
A patch is outdated if its version is lower than the key's version in that partition. An outdated
patch leaves the current document unchanged: it is applied to an empty object and stored as a row
that no query sees.

The current document of each key and partition is stored with its version, separately from the rows.
This copy is written in the same batch as the push. The copy stays even after its row is purged, so
purging never affects the result of a later patch. The document's declared types are stored with it
(:mod:`leaf.rows.document_types`).

The patches of a key are applied one by one in Python, because each patch needs the result of the
previous patch. DuckDB's merge patch function would need one more statement for each repetition of a
key. Numbers are copied as text, so that no digit is lost. Keys that a push only replaces or deletes
need no earlier document, and are handled together in Arrow.
"""

import json
import struct
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import compress, islice
from typing import Final

import numpy as np
import orjson
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from alder.arrow_take import take_table_rows
from alder.common_errors import corrupt
from alder.v1.common_pb2 import QUARANTINE_CODE_NOT_APPLIED
from alder_common.interfaces.tiers import DocumentColumns
from alder_common.records.key_count import key_count
from alder_common.records.patch_modes import CREATE, MODES, REPLACE, UPDATE
from leaf.rows.document_types import encode_types, types_after_patch, types_in
from leaf.rows.key_map import UNNUMBERED, Mask, distinct_keys
from leaf.rows.pushed_rows import QUARANTINE_SCHEMA, PushedRows, times_of

PUSH_DOCUMENT_BYTES_MAX: Final = 32 << 20
"""A push ends early once it has read and built so many bytes of documents.

Each small patch of a large document makes a large row, so the size of the push is no bound.
"""
_READ_KEYS_MAX: Final = 32
"""Reads start with one document and double up to this number, because each may have 16 MiB."""
_SNAPSHOT: Final = struct.Struct(">?q")
"""May precede a stored document. No JSON text begins with the byte 0 or 1."""
_TYPES_MARK: Final = b"\x02"
"""Encloses the declared types between that and the document. JSON never contains this byte."""
_NUMBER: Final = struct.Struct(">q")
_STREAM: Final = struct.Struct(">I")
_FIELD: Final = b'":'
_TOO_LARGE: Final = "with the patch its document has"
type Json = bool | orjson.Fragment | str | list[Json] | dict[str, Json] | None
type Read = Callable[[Sequence[bytes]], list[bytes | None]]
_DECODER: Final = json.JSONDecoder(parse_int=orjson.Fragment, parse_float=orjson.Fragment)


@dataclass(frozen=True, slots=True)
class Patched:
    """The result of applying the merge patches in a push.

    ``rows`` has the patched documents, or is None if all patches were quarantined. The attribute
    ``living`` has the updated document of each key. The shard stores these documents as the base
    for later patches. ``end`` is set if the push ended early: it is the offset of the first record
    that was not applied.
    """

    rows: PushedRows | None
    refused: pa.Table
    living: Mapping[bytes, bytes]
    overflow: bool
    end: int | None


@dataclass(frozen=True, slots=True)
class Patches:
    """Applies the merge patches of one shard. Not thread-safe.

    The function ``read`` fetches each key's current document. ``versioned`` is True if rows have
    version numbers.
    """

    documents: DocumentColumns
    read: Read
    versioned: bool

    def apply(self, stream: int, rows: PushedRows) -> Patched:
        """Applies the patches in a push. Raises CORRUPT if a stored document is damaged."""
        keys, owners = distinct_keys(rows.table.column("_key").combine_chunks())
        patches = rows.table.column("_doc").combine_chunks()
        needs_base = np.zeros(len(keys), np.bool_)
        needs_base[owners[~self._replaces(patches)]] = True
        is_patched, names = needs_base[owners], stored_names(stream, keys)
        states = KeyDocuments(self.read, names, owners[is_patched])
        chosen = np.flatnonzero(is_patched)
        patched, patched_types, reasons, count = self._patched(rows, chosen, owners, states)
        rows, end = first_rows(rows, count)
        patches, owners, is_patched = patches[:count], owners[:count], is_patched[:count]
        # Every row is first taken for a replacement. Keys that need a base are corrected below.
        texts = pc.binary_replace_slice(patches.cast(pa.binary()), 0, len(REPLACE), "{")
        lasts = np.zeros(len(keys), np.int64)
        np.maximum.at(lasts, owners, np.arange(len(owners)))
        types = rows.declarations()
        values = pc.binary_join_element_wise(
            KeyDocument(0).value(),
            _marked(types.take(lasts)),
            texts.take(lasts).fill_null(b""),
            b"",
        ).to_pylist()
        if states:
            texts = pc.replace_with_mask(texts, pa.array(is_patched), patched)
            types = pc.replace_with_mask(types, pa.array(is_patched), patched_types)
            for key, state in states.items():
                values[key] = state.value()
        is_changed = np.bincount(owners, minlength=len(keys)).tolist()
        living = dict(compress(zip(names, values, strict=True), is_changed))
        refused = _quarantined(rows, reasons)
        if len(reasons) == len(texts):
            return Patched(None, refused, living, False, end)
        if reasons:
            kept = np.delete(np.arange(len(texts)), list(reasons))
            rows, texts, types = rows.taken(kept), texts.take(kept), types.take(kept)
        is_typed = pc.not_equal(types, "")
        types = pc.if_else(is_typed, types, None) if is_typed.true_count else None
        made, overflow = with_documents(rows, texts.cast(pa.string()), self.documents, types)
        return Patched(made, refused, living, overflow, end)

    def _replaces(self, patches: pa.Array) -> Mask:
        """The rows that replace or delete their key's document, whatever it is."""
        if self.versioned:
            return np.zeros(len(patches), np.bool_)
        return np.asarray(pc.starts_with(patches, REPLACE).fill_null(True))

    def _patched(
        self,
        rows: PushedRows,
        chosen: NDArray[np.int64],
        owners: NDArray[np.int64],
        states: KeyDocuments,
    ) -> tuple[pa.Array, pa.Array, dict[int, str], int]:
        """Applies the chosen rows to ``states``, as far as the limit allows.

        Returns their documents and declared types, refusals by row, and the number of the first row
        that is left.
        """
        texts: list[bytes | None] = []
        types: list[str] = []
        reasons: dict[int, str] = {}
        end = len(owners)
        for row, key, patch, declared, number in zip(
            chosen.tolist(),
            owners[chosen].tolist(),
            rows.table.column("_doc").take(chosen).to_pylist(),
            rows.declarations().take(chosen).to_pylist(),
            rows.numbers[chosen].tolist(),
            strict=True,
        ):
            if states.size_bytes > PUSH_DOCUMENT_BYTES_MAX and rows.begins_record(row):
                end = row
                break
            state = states[key]
            if state.is_newer_than(number):
                state = KeyDocument(number)
            try:
                state.apply(patch, declared, number, self.documents)
            except _RefusedError as error:
                reasons[row], state = str(error), KeyDocument()
            texts.append(state.text)
            types.append(state.types)
            states.size_bytes += len(state.text or b"") + len(state.types)
        return pa.array(texts, pa.binary()), pa.array(types, pa.string()), reasons, end


def _marked(declarations: pa.Array) -> pa.Array:
    """Encodes declared types as :meth:`KeyDocument.value` does."""
    texts = declarations.cast(pa.binary())
    marked = pc.binary_join_element_wise(_TYPES_MARK, texts, _TYPES_MARK, b"")
    return pc.if_else(pc.equal(declarations, ""), texts, marked)


def first_rows(rows: PushedRows, count: int) -> tuple[PushedRows, int | None]:
    """The first rows of a push, and the offset of the next one; None if no row is left."""
    if count == len(rows.places):
        return rows, None
    return rows.taken(np.arange(count)), int(rows.offsets[count])


def name_prefix(stream: int) -> bytes:
    """The store key prefix for one source partition's base documents, to which patches apply."""
    return _STREAM.pack(stream)


def stored_names(stream: int, keys: pa.Array) -> list[bytes]:
    """Builds, for each document key, the RocksDB key that holds its current document.

    Current documents are kept separately for each source partition; ``stream`` is the partition's
    index in the shard.
    """
    names: list[bytes] = pc.binary_join_element_wise(name_prefix(stream), keys, b"").to_pylist()
    return names


def with_documents(
    rows: PushedRows, documents: pa.Array, made: DocumentColumns, types: pa.Array | None = None
) -> tuple[PushedRows, bool]:
    """Replaces the documents of pushed rows, and adds the field columns of the new documents.

    The argument ``made`` is the decoder that turns documents into columns. ``rows`` must have no
    field columns yet: only system columns, and columns for the key and headers of a Kafka record.
    ``types`` has the declared types of the documents, if any. Returns the new rows, and a flag that
    is True if some fields got no column. The ``_time`` of a pushed patch is its time of arrival.
    """
    table = rows.table
    is_document = documents.is_valid()
    arrivals, _ = times_of(table)
    alive = np.flatnonzero(is_document.to_numpy(zero_copy_only=False))
    types = None if types is None else types.filter(is_document)
    columns, overflow = made.columns(documents.filter(is_document), arrivals[alive], types)
    places = np.full(len(documents), -1)
    places[alive] = np.arange(len(alive))
    if len(alive) < len(documents):
        columns = take_table_rows(columns, pa.array(places, mask=places < 0))
    times = pc.if_else(is_document, columns.column("_time"), table.column("_log_time"))
    found = {"_time": times, "_log_time": table.column("_log_time"), "_doc": documents}
    found["_key"] = table.column("_key")
    found.update({n: table.column(n) for n in table.column_names if n not in found})
    found.update({n: columns.column(n) for n in columns.column_names if n != "_time"})
    return replace(rows, table=pa.table(found)), overflow


class _RefusedError(ValueError):
    """Raised if a patch must be quarantined. The message becomes the quarantine reason."""


class KeyDocument:
    """The current document of a key in one partition, and its version number.

    ``snapshot`` is the position of the last Debezium snapshot that had the key, and
    ``is_changed`` says whether a streamed change has followed it. ``types`` is the document's
    declaration of types, or empty.
    """

    def __init__(self, number: int = UNNUMBERED, text: bytes | None = None) -> None:
        self.snapshot, self.is_changed = UNNUMBERED, False
        self.number = number
        self.text = text
        self.types = ""
        self._document: Json = None

    @classmethod
    def stored(cls, value: bytes | None) -> KeyDocument:
        """Decodes a key's stored document and version number; None means that the key is new.

        Raises AlderError(CORRUPT) if the value is truncated.
        """
        if value is None:
            return cls()
        if len(value) < _NUMBER.size:
            raise corrupt("a document stored for merge patches is truncated")
        state, text = cls(_NUMBER.unpack_from(value)[0]), value[_NUMBER.size :]
        if len(text) >= _SNAPSHOT.size and text[0] <= 1:
            state.is_changed, state.snapshot = _SNAPSHOT.unpack_from(text)
            text = text[_SNAPSHOT.size :]
        if text.startswith(_TYPES_MARK):
            types, _, text = text[1:].partition(_TYPES_MARK)
            state.types = types.decode() if text else ""
        state.text = text or None
        return state

    def value(self) -> bytes:
        """Serializes the version number and the document text; a deleted key has no text."""
        has_snapshot = self.snapshot != UNNUMBERED
        snapshot = _SNAPSHOT.pack(self.is_changed, self.snapshot) if has_snapshot else b""
        types = _TYPES_MARK + self.types.encode() + _TYPES_MARK if self.types else b""
        return _NUMBER.pack(self.number) + snapshot + types + (self.text or b"")

    def is_newer_than(self, number: int) -> bool:
        """True if a patch with this version number is outdated."""
        return UNNUMBERED < number < self.number

    def apply(self, patch: str | None, types: str, number: int, limits: DocumentColumns) -> None:
        """Applies a patch with its declared types, or a deletion if ``patch`` is None.

        Raises _RefusedError if the new document exceeds a limit or can't be serialized. The key's
        current document then stays unchanged.
        """
        if number == UNNUMBERED:
            number = self.number
        if patch is None:
            self.number, self.text, self.types, self._document = number, None, "", None
            return
        if patch.startswith(MODES):
            mode = next(filter(patch.startswith, MODES))
            patch = "{" + patch.removeprefix(mode)
            if mode == (UPDATE if self.text is None else CREATE):
                self.number = number
                return
            if mode in (REPLACE, CREATE):
                self.number, self.text, self._document = number, patch.encode(), None
                self.types = types
                return
        if self._document is None and self.text is not None:
            self._document = parsed_json(self.text.decode())
            # A replacement's declaration may have wildcards, and paths that the document lacks.
            self.types = encode_types(types_in(self._document, self.types))
        changes = parsed_json(patch)
        document, self._document = merged(self._document, changes), None
        text = document_text(document, limits)
        self.number, self.text, self._document = number, text, document
        self.types = types_after_patch(self.types, changes, types)


class KeyDocuments(dict[int, KeyDocument]):
    """The current documents of a push's keys, which are read when its rows first need them.

    ``names`` has each key's name in the store, and ``owners`` the keys in the order of their use.
    ``size_bytes`` counts the bytes read; callers add those of the documents that they build.
    """

    def __init__(self, read: Read, names: Sequence[bytes], owners: NDArray[np.int64]) -> None:
        self._read, self._names = read, names
        self._unread = iter(dict.fromkeys(owners.tolist()))
        self.size_bytes = 0

    def __missing__(self, key: int) -> KeyDocument:
        keys = list(islice(self._unread, min(len(self) + 1, _READ_KEYS_MAX)))
        stored = self._read([self._names[one] for one in keys])
        self.size_bytes += sum(map(len, filter(None, stored)))
        self.update(zip(keys, map(KeyDocument.stored, stored), strict=True))
        return self[key]


def merged(target: Json, patch: Json) -> Json:
    """Applies a JSON merge patch to ``target`` (RFC 7396, section 2), and returns the result.

    ``target`` may be modified in place, and the result may share objects with it.
    """
    if not isinstance(patch, dict):
        return patch
    result = target if isinstance(target, dict) else {}
    for name, value in patch.items():
        if value is None:
            result.pop(name, None)
        else:
            result[name] = merged(result.get(name), value)
    return result


def parsed_json(text: str) -> Json:
    """Parses JSON text, keeping each number as its original text."""
    document: Json = _DECODER.decode(text)
    return document


def document_text(document: Json, limits: DocumentColumns) -> bytes:
    """Serializes a patched document. Raises ValueError if it exceeds a limit."""
    try:
        text = orjson.dumps(document)
    except orjson.JSONEncodeError as error:
        raise _RefusedError(
            f"the document that the patch makes can't be written: {error}"
        ) from error
    if len(text) > limits.size_bytes_max:
        raise _RefusedError(
            f"{_TOO_LARGE} {len(text)} bytes, which exceeds the limit of "
            f"{limits.size_bytes_max} bytes; remove fields from it first"
        )
    # The count is an upper bound, because strings may contain the same characters.
    if text.count(_FIELD) <= limits.fields_max:
        return text
    if (found := key_count(document)) > limits.fields_max:
        raise _RefusedError(
            f"{_TOO_LARGE} {found} fields, which exceeds the limit of "
            f"{limits.fields_max}; remove some first"
        )
    return text


def _quarantined(rows: PushedRows, reasons: Mapping[int, str]) -> pa.Table:
    places = list(reasons)
    patches: Iterable[str] = (
        rows.table.column("_doc").take(pa.array(places, pa.int64())).to_pylist()
    )
    values = [patch.encode() for patch in patches]
    return not_applied(rows.offsets[places].tolist(), list(reasons.values()), values)


def not_applied(
    offsets: Sequence[int], reasons: Sequence[str], values: Sequence[bytes]
) -> pa.Table:
    """Builds the quarantine entries of the patches or updates that a leaf can't apply."""
    codes = [QUARANTINE_CODE_NOT_APPLIED] * len(values)
    return pa.table(
        [offsets, reasons, values, list(map(len, values)), codes], schema=QUARANTINE_SCHEMA
    )
