"""Partial updates: in a merging collection each document is a JSON merge patch (RFC 7396).

A patch changes what its own partition has made of the key, so what comes of it depends on that
partition's log alone (I1); a key that has nothing, or was deleted, begins as an empty object. A
patch with a lower version than its partition has of the key changes nothing; it is kept as a patch
of an empty object, and is in no answer.

What partitions have made of keys is stored beside the key map, with its version, in the batch of
the push. It is there also where no row is any more, so what is purged, and when, changes nothing.
Patches of a key are applied one after the other in Python, because each needs what the one before
made: the engine's function would need a statement for every time that a key repeats. Numbers are
carried over as they are spelt, so that no digit is lost.
"""

import json
import struct
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Final, TypeAlias

import numpy as np
import orjson
import pyarrow as pa
import pyarrow.compute as pc

from alder.contract.interfaces import DocumentColumns
from alder.errors import AlderError, Reason
from leaf.rows.key_map import UNNUMBERED
from leaf.rows.pushed_rows import QUARANTINE_SCHEMA, PushedRows

_NUMBER: Final = struct.Struct(">q")
_STREAM: Final = struct.Struct(">I")
_FIELD: Final = b'":'
_UNWRITABLE: Final = "the document that the patch makes can't be written"
_TOO_LARGE: Final = "with the patch its document has"
REFUSALS: Final = (_UNWRITABLE, _TOO_LARGE)
"""How the reasons begin for which a patch goes to the quarantine of its key's shard."""
Json: TypeAlias = "bool | orjson.Fragment | str | list[Json] | dict[str, Json] | None"
_DECODER: Final = json.JSONDecoder(parse_int=orjson.Fragment, parse_float=orjson.Fragment)


@dataclass(frozen=True, slots=True)
class Patched:
    """The rows of a push with the documents that its patches make, None where no row is left.

    ``living`` are new values of what is stored beside the key map.
    """

    rows: PushedRows | None
    refused: pa.Table
    living: Mapping[bytes, bytes]
    overflow: bool


class Patches:
    """Applies the patches of a shard. One call at a time."""

    def __init__(
        self,
        documents: DocumentColumns,
        read: Callable[[Sequence[bytes]], list[bytes | None]],
    ) -> None:
        """``read`` gives stored values of keys."""
        self._documents = documents
        self._read = read

    def apply(self, stream: int, rows: PushedRows) -> Patched:
        """What a push of this stream makes. Raises AlderError(CORRUPT) for what is stored."""
        table = rows.table
        distinct = table.column("_key").combine_chunks().dictionary_encode()
        names = stored_names(stream, distinct.dictionary)
        states = list(map(KeyDocument.stored, self._read(names)))
        texts: list[bytes | None] = []
        reasons: dict[int, str] = {}
        patches = table.column("_doc").to_pylist()
        for place, (key, patch, number) in enumerate(
            zip(distinct.indices.to_pylist(), patches, rows.numbers.tolist(), strict=True)
        ):
            try:
                texts.append(states[key].applied(patch, number, self._documents))
            except _RefusedError as error:
                reasons[place] = str(error)
                texts.append(None)
        living = {name: state.value() for name, state in zip(names, states, strict=True)}
        refused = _quarantined(rows, reasons)
        kept = np.ones(len(texts), dtype=bool)
        kept[list(reasons)] = False
        if not kept.any():
            return Patched(None, refused, living, False)
        documents = pa.array(texts, pa.binary()).cast(pa.string()).filter(pa.array(kept))
        made, overflow = with_documents(
            rows.taken(np.flatnonzero(kept)), documents, self._documents
        )
        return Patched(made, refused, living, overflow)


def name_prefix(stream: int) -> bytes:
    """What comes before the key in the names of a stream's documents."""
    return _STREAM.pack(stream)


def stored_names(stream: int, keys: pa.Array) -> list[bytes]:
    """Under which names the documents of keys are stored that a stream has made."""
    prefix = name_prefix(stream)
    return [prefix + name for name in keys.cast(pa.binary()).to_pylist()]


def with_documents(
    rows: PushedRows, documents: pa.Array, made: DocumentColumns
) -> tuple[PushedRows, bool]:
    """The rows with these documents and the columns that ``made`` gives them.

    The rows have no other columns than those of their records. The second value is True if some
    fields have no column.
    """
    table = rows.table
    is_document = documents.is_valid()
    log_times = table.column("_log_time").cast(pa.int64()).to_numpy()
    alive = np.flatnonzero(is_document.to_numpy(zero_copy_only=False))
    columns, overflow = made.columns(documents.filter(is_document), log_times[alive])
    places = np.full(len(documents), -1)
    places[alive] = np.arange(len(alive))
    columns = columns.take(pa.array(places, mask=places < 0))
    times = pc.coalesce(columns.column("_time").combine_chunks(), table.column("_log_time"))
    found = {"_time": times, "_log_time": table.column("_log_time"), "_doc": documents}
    found["_key"] = table.column("_key")
    found.update({n: table.column(n) for n in table.column_names if n not in found})
    found.update({n: columns.column(n) for n in columns.column_names if n != "_time"})
    return replace(rows, table=pa.table(found)), overflow


class _RefusedError(Exception):
    """The document that a patch makes goes to quarantine; the message is the reason."""


class KeyDocument:
    """What a partition has made of a key: the number of its version and its document."""

    def __init__(self, number: int = UNNUMBERED, text: bytes | None = None) -> None:
        self.number = number
        self.text = text
        self._document: Json = None

    @classmethod
    def stored(cls, value: bytes | None) -> "KeyDocument":
        """The state that :meth:`value` has written. Raises AlderError(CORRUPT)."""
        if value is None:
            return cls()
        if len(value) < _NUMBER.size:
            raise AlderError(Reason.CORRUPT, "the stored document of a key is cut off")
        return cls(_NUMBER.unpack_from(value)[0], value[_NUMBER.size :] or None)

    def value(self) -> bytes:
        """The number and the text of the document, which a deleted key has not."""
        return _NUMBER.pack(self.number) + (self.text or b"")

    def applied(self, patch: str | None, number: int, limits: DocumentColumns) -> bytes | None:
        """The document that a patch makes, or a deletion (None), which become the key's.

        Raises _RefusedError; it is as it was then.
        """
        if number == UNNUMBERED:
            number = self.number
        if number < self.number:
            # Of no consequence: a later version has been here already.
            return KeyDocument(number, None).applied(patch, number, limits)
        if patch is None:
            self.number, self.text, self._document = number, None, None
            return None
        if self._document is None and self.text is not None:
            self._document = parsed_json(self.text.decode())
        document, self._document = merged(self._document, parsed_json(patch)), None
        text = _text(document, limits)
        self.number, self.text, self._document = number, text, document
        return text


def merged(target: Json, patch: Json) -> Json:
    """RFC 7396, section 2, MergePatch. The target may be changed, and parts of it be shared."""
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
    """The value of a JSON text, in which numbers are as they are spelt."""
    document: Json = _DECODER.decode(text)
    return document


def _text(document: Json, limits: DocumentColumns) -> bytes:
    try:
        text = orjson.dumps(document)
    except orjson.JSONEncodeError as error:
        raise _RefusedError(f"{_UNWRITABLE}: {error}") from error
    if len(text) > limits.size_bytes_max:
        raise _RefusedError(
            f"{_TOO_LARGE} {len(text)} bytes, which exceeds the limit of "
            f"{limits.size_bytes_max} bytes; remove fields from it first"
        )
    # Colons within texts make this too large at most.
    if text.count(_FIELD) > limits.fields_max and (found := _fields(document)) > limits.fields_max:
        raise _RefusedError(
            f"{_TOO_LARGE} {found} fields, which exceeds the limit of "
            f"{limits.fields_max}; remove some first"
        )
    return text


def _fields(document: Json) -> int:
    """Keys at every depth."""
    if isinstance(document, dict):
        return len(document) + sum(map(_fields, document.values()))
    return sum(map(_fields, document)) if isinstance(document, list) else 0


def _quarantined(rows: PushedRows, reasons: Mapping[int, str]) -> pa.Table:
    places = list(reasons)
    patches: Iterable[str] = (
        rows.table.column("_doc").take(pa.array(places, pa.int64())).to_pylist()
    )
    values = [patch.encode() for patch in patches]
    columns = {
        "offset": rows.offsets[places],
        "reason": list(reasons.values()),
        "value": values,
        "size_bytes": list(map(len, values)),
    }
    return pa.table(columns, QUARANTINE_SCHEMA) if places else QUARANTINE_SCHEMA.empty_table()
