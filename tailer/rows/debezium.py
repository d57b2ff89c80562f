"""Converts Debezium change events (envelopes) to documents and deletions.

An envelope is an object with ``op``, ``before`` and ``after``, alone or as the ``payload`` beside a
``schema`` (https://debezium.io/documentation/reference/stable/connectors/postgresql.html, "Data
change events"). Each envelope becomes a document, a deletion or a quarantined record:

- Creations, updates and snapshot reads (c, u, r) have the document in ``after``.
- Deletions (d) have the key in ``before``, or else in the record's key.
- The Kafka tombstone that follows a deletion deletes the key again. This matters only if compaction
  has removed the deletion.
- Truncations (t) become a row for every shard (:mod:`leaf.rows.truncations`).
- MongoDB's connector writes documents as strings, and may only describe an update
  (:mod:`tailer.rows.mongodb`).

A record's key holds the key columns of its table; a schema wrapper around the key is removed. With
``_key`` as the key path, all of these columns together are the document's key.
"""

from dataclasses import replace
from functools import partial
from typing import Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from alder.catalog.paths import json_pointer, split
from alder_common.catalog.sharding import Sharding
from alder_common.records.change_events import (
    BEFORE,
    CHANGE,
    COPY,
    PLACEHOLDERS,
    SNAPSHOT,
    TRUNCATE,
    TYPES,
    precedes_commit,
)
from tailer.decode.connect_values import convert_by_schemas, types_by_schemas
from tailer.decode.engine import Engine, sql_text
from tailer.decode.key_forms import keep_decimal_keys, key_reader, row_schema_without
from tailer.rows.composite_keys import outside_primary_key, paired_in
from tailer.rows.deletes import Mask, Split, delete_rows, is_delete
from tailer.rows.mongodb import decimal_types, documents_in, id_documents, updates_of
from tailer.rows.record_keys import document_keys, with_bare_keys
from tailer.rows.text_versions import LSN_MAX
from tailer.rows.versions import numbers_in
from tailer.sources.model import Quarantined, RawBatch

NO_ENVELOPE: Final = (
    "no Debezium envelope: it is an object with op, before and after, or one with schema and a "
    "payload that is such an object; plain documents belong in a collection without --envelope"
)
NO_DOCUMENT: Final = (
    "the envelope's op says that there is a row, but after is no object; have the connector send "
    "whole rows as JSON objects"
)
UNORDERED_TRUNCATE: Final = (
    "the table was truncated, but the order of records in different partitions or files is "
    "unknown; create the collection again with --version, such as --version source.lsn, or read "
    "a topic with one partition"
)
_JSON: Final = "try_cast(TRY(decode(v)) AS JSON)"
_FIELDS: Final = ("/op", "/after", "/before", "/updateDescription")


def unwrapped(
    raw: RawBatch,
    sharding: Sharding,
    version_path: str,
    is_sole: bool,
    engine: Engine,
    copy: int,
    unconverted: str,
) -> Split:
    """Extracts the documents and deletions from a batch of Debezium envelopes.

    ``version_path`` is the path of the document's version within an envelope. It is empty if the
    collection does not use versions. ``is_sole`` is true if the partition is its whole source.
    ``copy`` identifies the collection's copy of a followed table. For ``unconverted``, see
    :func:`tailer.decode.key_forms.unconverted_column`.
    """
    if not len(raw.records):
        return Split(raw)
    if raw.columns is not None and raw.keys is not None:
        raw = replace(raw, columns=with_bare_keys(raw.columns, raw.keys, engine))
    fields = [*_FIELDS, *([json_pointer(split(version_path))] if version_path else [])]
    (op, after, before, update, *version), schemas = _fields(raw.records, fields, copy, engine)
    after = _with_exact_rows(after, raw.records, copy)
    if raw.schemas is not None:
        schemas = pc.coalesce(raw.schemas, schemas)
    parse = partial(row_schema_without, unconverted)
    after, before = (
        keep_decimal_keys(
            convert_by_schemas(rows, schemas, parse, engine),
            sharding.key_path,
            sharding.key_form,
            engine,
        )
        for rows in (after, before)
    )
    id_keys = raw.keys
    if id_keys is not None and split(sharding.key_path)[0] == "_id":
        id_keys = keep_decimal_keys(id_keys, "", sharding.key_form, engine)
    types = types_by_schemas(schemas, parse, after)
    leaf_types = _leaf_types(after, update, types, engine)
    after, before = documents_in(after, engine), documents_in(before, engine)
    after, changes = _changes(id_keys, op, after, before, update, engine)
    if declared := [one for one in (types, leaf_types, raw.types) if one is not None]:
        types = pc.coalesce(*declared)
    is_tombstone = is_delete(raw)
    has_row = _is_in(op, "c", "u", "r") & ~is_tombstone
    is_deletion = _is_in(op, "d")
    has_object = _flags(pc.starts_with(after, "{"))
    keys = _keys(raw.keys, id_keys, before, is_deletion, sharding, engine)
    numbers = numbers_in("$", version[0], engine) if version else None
    has_number = np.ones(len(op), dtype=bool)
    if numbers is not None:
        has_number = _flags(numbers.is_valid()) | is_tombstone
        # An incremental snapshot reads rows from the table, so they have no log position.
        has_number |= _is_in(op, "r") & ~_flags(pc.not_equal(version[0], "null"))
        if precedes_commit(version_path):
            changes = pc.if_else(_is_in(op, "r") & _flags(numbers.is_valid()), SNAPSHOT, changes)
    is_truncate = _is_in(op, "t")
    truncates = is_truncate & has_number & (is_sole or numbers is not None)
    has_key = _flags(keys.is_valid())
    is_misplaced = np.zeros(len(op), dtype=bool)
    if sharding.is_paired:
        is_misplaced = has_row & _lacks_shard_key(raw, before, after, sharding, engine)
    is_document = has_row & has_object & has_number & ~is_misplaced
    deletes = (is_deletion | is_tombstone) & has_key & has_number | truncates
    reasons = np.full(len(op), NO_ENVELOPE, dtype=object)
    others = _flags(pc.is_valid(op)) & ~has_row & ~is_deletion
    reasons[others] = "the envelope's op is none of c, r, u, d; keep such records out of the topic"
    reasons[_is_in(op, "t")] = UNORDERED_TRUNCATE
    reasons[is_misplaced] = outside_primary_key(sharding)
    reasons[has_row & ~has_object] = NO_DOCUMENT
    named = f"'{sharding.key_path}'" + f" or '{sharding.path}'" * sharding.is_paired
    reasons[(is_deletion | is_tombstone) & ~has_key] = (
        f"the deletion has no value at key path {named} in before, nor in the record's key; "
        "have the connector put the columns of the key there"
    )
    reasons[(has_row | is_deletion | is_truncate) & ~has_number] = no_version(
        version_path, "envelope"
    )
    flags = pa.array(deletes)
    rows = delete_rows(
        raw.offsets[deletes],
        raw.log_times_us[deletes],
        pc.if_else(pa.array(truncates), "", keys).filter(flags),
        None if numbers is None else numbers.filter(flags),
    )
    if truncates.any():
        marks = pc.if_else(pa.array(truncates[deletes]), TRUNCATE, pa.scalar(None, pa.string()))
        rows = rows.append_column(CHANGE, marks)
    mask = pa.array(is_document)
    records = after.filter(mask).cast(pa.binary())
    return Split(
        replace(replace(raw, types=types).where(is_document), records=records),
        rows if rows.num_rows else None,
        _refused(raw, ~is_document & ~deletes, reasons),
        keys.filter(mask),
        None if numbers is None else numbers.filter(mask),
        raw.records.filter(mask),
        changes.filter(mask) if changes.null_count < len(changes) else None,
        None if leaf_types is None else leaf_types.filter(mask),
    )


def no_version(path: str, what: str) -> str:
    """The quarantine reason for a record without a version."""
    return (
        f"no version at path '{path}' of the {what}; an integer of 64 bits, a time in text, or a "
        f"log sequence number whose parts are at most {LSN_MAX} is one: send it again with one, "
        "or create the collection with another --version, or without"
    )


def _fields(
    records: pa.Array, pointers: list[str], copy: int, engine: Engine
) -> tuple[list[pa.Array], pa.Array]:
    """Like :func:`_envelope_fields`. The plain events of Alder's own connector need no parser."""
    head = f'{COPY}{copy},"op":'.encode()
    is_own = pc.starts_with(records, head).fill_null(False)
    if not is_own.true_count:
        return _envelope_fields(records, pointers, engine)
    own, nothing = pc.if_else(is_own, records, None), pa.nulls(len(records), pa.string())
    op = pc.binary_slice(own, len(head), len(head) + len('"u"')).cast(pa.string())
    after = pc.binary_slice(own, len(head) + len('"u","after":'), -1).cast(pa.string())
    fields = [op, after, *[nothing] * (len(pointers) - 2)]
    if not is_own.false_count:
        return fields, nothing
    others, schemas = _envelope_fields(pc.if_else(is_own, None, records), pointers, engine)
    return list(map(pc.coalesce, fields, others, strict=True)), schemas


def _with_exact_rows(after: pa.Array, records: pa.Array, copy: int) -> pa.Array:
    """Cuts the rows with placeholders out of Alder's own events, because parsing rounds numbers."""
    is_own = pc.and_(pc.starts_with(records, f'{COPY}{copy},"before":{TYPES}'), after.is_valid())
    if not is_own.true_count:
        return after
    head = r'\A(?s:.*?)\},"op":"\w","after":'
    rows = pc.replace_substring_regex(
        pc.if_else(is_own, records, None), head, "", max_replacements=1
    )
    return pc.coalesce(pc.binary_slice(rows, 0, -1).cast(pa.string()), after)


def _envelope_fields(
    records: pa.Array, pointers: list[str], engine: Engine
) -> tuple[list[pa.Array], pa.Array]:
    """Returns the values at these JSON pointers in each Debezium envelope, and its schema.

    Absent values are null.
    """
    wrapped = [f"/payload{pointer}" for pointer in pointers]
    wanted = ", ".join(sql_text(pointer) for pointer in (*pointers, *wrapped, "/schema"))
    count = 2 * len(pointers) + 1
    # One parse of each record gives all of them.
    nothing = f"[{', '.join(['NULL::JSON'] * count)}]"
    expression = f"coalesce(json_extract({_JSON}, [{wanted}]), {nothing})"
    flat = engine.map(expression, records).flatten().cast(pa.string())
    texts = [flat.take(pa.array(np.arange(place, len(flat), count))) for place in range(count)]
    is_bare = pc.is_valid(texts[0])
    half = len(pointers)
    fields = [pc.if_else(is_bare, texts[i], texts[half + i]) for i in range(half)]
    return fields, pc.if_else(is_bare, None, texts[-1])


def _leaf_types(
    after: pa.Array, update: pa.Array, of_schemas: pa.Array | None, engine: Engine
) -> pa.Array | None:
    """The declared types that a leaf can't tell from the columns of the row that it completes.

    Those are the types of omitted values, and of MongoDB's decimals, which later updates must keep.
    """
    types = decimal_types(after, update, engine)
    if of_schemas is None:
        return types
    lacks = pc.match_substring_regex(after, PLACEHOLDERS.pattern)
    omitted = pc.if_else(lacks, of_schemas, None)
    return omitted if types is None else pc.coalesce(types, omitted)


def _changes(
    id_keys: pa.Array | None,
    op: pa.Array,
    after: pa.Array,
    before: pa.Array,
    update: pa.Array,
    engine: Engine,
) -> tuple[pa.Array, pa.Array]:
    """Returns the documents, and what a leaf needs to complete them (the column ``CHANGE``)."""
    changes = pa.nulls(len(op), pa.string())
    if _flags(has_before := pc.starts_with(before, "{")).any():
        lacks = pc.and_(has_before, pc.match_substring_regex(after, PLACEHOLDERS.pattern))
        known = pc.if_else(lacks, before, None)
        changes = pc.binary_join_element_wise(BEFORE, known, "}", "")
    is_partial = _is_in(op, "u") & _flags(pc.starts_with(update, "{"))
    is_partial &= ~_flags(pc.starts_with(after, "{"))
    if not is_partial.any():
        return after, changes
    mask = pa.array(is_partial)
    updates = updates_of(update.filter(mask), engine)
    ids = pa.nulls(len(updates), pa.string())
    if id_keys is not None:
        ids = id_documents(id_keys.filter(mask), engine)
    ids = pc.if_else(updates.is_valid(), pc.fill_null(ids, "{}"), None)
    return pc.replace_with_mask(after, mask, ids), pc.replace_with_mask(changes, mask, updates)


def _keys(
    record_keys: pa.Array | None,
    id_keys: pa.Array | None,
    before: pa.Array,
    is_deletion: Mask,
    sharding: Sharding,
    engine: Engine,
) -> pa.Array:
    """Returns the document key that each record refers to, or null if it has none.

    A deletion takes the key from the envelope's ``before``, if present. In all other cases the key
    comes from the Kafka record's key. ``id_keys`` has those keys as MongoDB's ids are read.
    """
    own, key_path = pc.if_else(pa.array(is_deletion), before, None), sharding.key_path
    if sharding.is_paired:
        objects = [own] if record_keys is None else [own, record_keys]
        return pc.coalesce(*(paired_in(sharding, one, engine) for one in objects))
    reader = key_reader(sharding.key_form)
    keys = own if own.null_count == len(own) else reader.text_at(split(key_path), own, engine)
    if record_keys is not None:
        keys = pc.coalesce(keys, document_keys(key_path, record_keys, engine, reader.text_at))
        if split(key_path)[0] == "_id" and keys.null_count:
            ids = id_documents(id_keys, engine)
            keys = pc.coalesce(keys, reader.text_at(split(key_path), ids, engine))
    return reader.normalize(keys)


def _lacks_shard_key(
    raw: RawBatch, before: pa.Array, after: pa.Array, sharding: Sharding, engine: Engine
) -> Mask:
    """The events which show that the source's primary key is not the collection's pair of fields.

    A Kafka record's key is the primary key. And an update never changes a primary key, because
    Debezium sends a deletion and a creation for that.
    """
    lacks = np.zeros(len(after), dtype=bool)
    if raw.columns is not None and raw.keys is not None:
        lacks = _flags(raw.keys.is_valid()) & _flags(
            paired_in(sharding, raw.keys, engine).is_null()
        )
    if _flags(pc.starts_with(before, "{")).any():
        lacks |= _flags(
            pc.not_equal(*(paired_in(sharding, row, engine) for row in (before, after)))
        )
    return lacks


def _refused(raw: RawBatch, mask: Mask, reasons: np.ndarray) -> tuple[Quarantined, ...]:
    return tuple(
        Quarantined(int(raw.offsets[place]), reasons[place], value, len(value))
        for place in np.flatnonzero(mask).tolist()
        for value in [raw.records[place].as_py() or b""]
    )


def _is_in(op: pa.Array, *ops: str) -> Mask:
    return _flags(pc.is_in(op, pa.array([f'"{one}"' for one in ops])))


def _flags(values: pa.Array) -> Mask:
    mask: Mask = pc.fill_null(values, False).to_numpy(zero_copy_only=False)
    return mask
