"""Builds rows from raw records: decodes them, adds time, key and slot, and splits large batches.

Each document of a raw batch becomes exactly one row or one quarantined record, in one shard;
nothing is dropped (invariant I7). Only a truncation goes to every shard. The result for a record
depends only on that record and the collection, never on other records of the batch (invariant I1).
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Final, Protocol

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from alder.catalog.arrow_types import varies_by_row
from alder.catalog.baseline import KeyForm
from alder.catalog.field_types import split_column_name
from alder.catalog.model import DEBEZIUM_DELETED
from alder.catalog.time_paths import AUTO, time_sources
from alder.conversion.arrow_ipc import exceeds
from alder_common.catalog.key_types import UNTYPED, KeyTypes, typed_texts
from alder_common.catalog.schema import FirstSeen
from alder_common.catalog.sharding import Sharding
from alder_common.catalog.slots import slots_of_offsets
from alder_common.records import patch_modes
from alder_common.records.arrival_times import split_arrivals
from alder_common.records.change_events import CHANGE, DECLARED_TYPES, PLACEHOLDERS
from alder_common.records.row_layout import LAYOUTS
from alder_common.records.sparse_columns import unpack
from alder_common.records.template_hashes import TEMPLATE_HASHES
from tailer.decode import Decoded, JsonDecoder, TableDecoder
from tailer.decode.connect_values import types_by_schemas, value_schema
from tailer.decode.json.sent_types import with_sent_types
from tailer.decode.key_forms import key_reader
from tailer.decode.typed.json_columns import has_json_columns
from tailer.decode.typed.layouts import row_layouts
from tailer.rows.composite_keys import (
    missing_shard_key,
    outside_primary_key,
    paired_keys,
    shard_values_in,
)
from tailer.rows.debezium import no_version, unwrapped
from tailer.rows.deletes import Split, split_deletes
from tailer.rows.event_time import event_times, time_column, warn_if_missing
from tailer.rows.flat_changes import (
    HAS_PLACEHOLDER,
    OTHER_KEY,
    deletable_keys,
    within_primary_key,
    without_placeholders,
)
from tailer.rows.path_values import deletes_key, has_simple_value, key_texts, shard_by_texts
from tailer.rows.routing import EVERY_SLOT, Slots, slots_of_rows, take_rows
from tailer.rows.versions import version_numbers
from tailer.settings import TailerSettings
from tailer.sources.model import Quarantined, Range, RawBatch, TimesUs

QUARANTINE_SCHEMA: Final = pa.schema(
    [
        ("offset", pa.int64()),
        ("reason", pa.string()),
        ("value", pa.binary()),
        ("size_bytes", pa.int64()),
    ]
)
_NONE_QUARANTINED: Final = QUARANTINE_SCHEMA.empty_table()
_HASHED_ROWS_MIN: Final = 256
"""Smaller batches get no template hashes, because a leaf keeps only those of large pushes."""


@dataclass(frozen=True, slots=True)
class RowSpec:
    """What a row builder needs to know: the source partition, and the paths of special fields.

    ``is_sole`` is :meth:`alder.catalog.sources.Source.is_sole`, and ``copy`` is
    :attr:`alder.catalog.model.Collection.copy_begin`. ``unconverted`` is
    :func:`tailer.decode.key_forms.unconverted_column`.
    """

    source: str
    partition: int
    key_path: str = ""
    time_path: str = ""
    shard_by_path: str = ""
    version_path: str = ""
    deleted_path: str = ""
    merge: bool = False
    envelope: str = ""
    key_form: KeyForm = KeyForm.NORMAL
    is_sole: bool = False
    collection: str = ""
    time_zone: str = ""
    copy: int = 0
    unconverted: str = ""
    key_types: KeyTypes = UNTYPED

    @property
    def deletion_flag(self) -> str:
        """Like :attr:`alder.catalog.model.Collection.deletion_flag`."""
        if not self.key_path or self.envelope:
            return ""
        return self.deleted_path or DEBEZIUM_DELETED

    def is_special(self, column: str) -> bool:
        """True if the builder reads the values of a column."""
        path = split_column_name(column)[1]
        paths = self.key_path, self.time_path, self.shard_by_path
        is_time = bool(time_sources(self.time_path, [path]))
        return is_time or path in (*paths, self.version_path, self.deletion_flag)


@dataclass(frozen=True, slots=True)
class Rows:
    """The rows and quarantined records of an offset range, sorted by offset, with their slots.

    ``first_seen`` has the fields that occur for the first time.
    """

    range: Range
    table: pa.Table
    slots: Slots
    quarantine: pa.Table
    quarantine_slots: Slots
    overflow: bool
    source_end: int
    leader_epoch: int
    first_seen: Mapping[str, FirstSeen]
    commits_revision: int


class Builder(Protocol):
    """Builds the rows of one partition, one batch after the other."""

    def build(self, raw: RawBatch) -> list[Rows]:
        """Converts a non-empty batch to rows, split into one or more consecutive offset ranges.

        The last range may end before the batch does. The caller then passes the rest again.
        """
        ...


class RowBuilder:
    """The :class:`Builder` for collections without a transformation."""

    def __init__(self, spec: RowSpec, settings: TailerSettings, decoder: JsonDecoder) -> None:
        self._spec = spec
        self._settings = settings
        self._decoder = decoder
        self._tables = TableDecoder(decoder)
        self._engine = decoder.engine
        self._keys = key_reader(spec.key_form)
        self._sharding = Sharding(spec.key_path, spec.shard_by_path, spec.key_form, spec.key_types)
        self._has_rows = False

    def build(self, raw: RawBatch) -> list[Rows]:
        """Decodes a batch and adds time, key and slot to each row."""
        split = self._split(self._with_types(raw))
        quarantined = [*raw.quarantined, *split.refused]
        raw, arrivals_us = split.raw, split.raw.log_times_us
        if raw.types is not None:
            types, arrivals_us = split_arrivals(raw.types, arrivals_us)
            raw = replace(raw, types=types)
            split = replace(split, raw=raw)
        decoded, docs = self._decode(raw)
        quarantined.extend(self._rejected(raw, decoded, split.originals))
        table = self._table(raw, decoded, docs, arrivals_us[decoded.kept])
        hashed = shard_by_texts(self._sharding, decoded.batch, docs, self._engine)
        if self._spec.key_path:
            table, hashed, refused_rows = self._with_keys(table, decoded, docs, split, hashed)
            quarantined.extend(refused_rows)
        slots = self._slots(table, hashed)
        if split.deletes is not None:
            table, slots = self._with_deletes(table, slots, split.deletes)
        quarantined.sort(key=lambda record: record.offset)
        refused = _quarantine_table(quarantined) if quarantined else _NONE_QUARANTINED
        offsets = refused.column("offset").to_numpy()
        refused_slots = slots_of_offsets(self._spec.source, self._spec.partition, offsets)
        whole = Rows(
            Range(raw.begin, raw.end),
            table,
            slots,
            refused,
            refused_slots,
            decoded.overflow,
            raw.source_end,
            raw.leader_epoch,
            self._first_seen(raw, decoded, table),
            raw.commits_revision,
        )
        return _cut(whole, self._pieces(table))

    def _with_types(self, raw: RawBatch) -> RawBatch:
        """Declares the types that the records have in their source.

        A table becomes documents if its fields can differ from row to row. That is so for the
        members of maps, for wide decimals, and for documents that result from patches.
        """
        table = raw.records
        if raw.schemas is not None and not self._spec.envelope:
            return replace(raw, types=types_by_schemas(raw.schemas, value_schema, raw.records))
        if not isinstance(table, pa.Table) or not len(table):
            return raw
        if not (self._spec.merge or any(map(varies_by_row, table.schema.types))):
            return raw
        texts, declared = self._tables.typed_documents(table)
        types = None if declared is None else pa.repeat(declared, len(texts))
        return replace(raw, records=texts.cast(pa.binary()), types=types)

    def _split(self, raw: RawBatch) -> Split:
        """Separates documents from deletions and from records that are refused."""
        spec = self._spec
        if not spec.key_path:
            return Split(raw)
        if not spec.envelope:
            return self._with_routable_deletes(split_deletes(raw, self._sharding, self._engine))
        if isinstance(raw.records, pa.Table):
            texts = _one_array(self._tables.documents(raw.records), pa.string())
            raw = replace(raw, records=texts.cast(pa.binary()))
        split = unwrapped(
            raw,
            self._sharding,
            spec.version_path,
            spec.is_sole,
            self._engine,
            spec.copy,
            spec.unconverted,
        )
        return self._with_routable_deletes(split)

    def _with_routable_deletes(self, split: Split) -> Split:
        """Refuses the deletions whose composite key lacks the shard key."""
        deletes = split.deletes
        if deletes is None or not self._sharding.is_composite:
            return split
        keys = _one_array(deletes.column("_key"), pa.string())
        lacks = self._hashed_in(keys).is_null()
        if CHANGE in deletes.column_names:
            lacks = pc.and_(lacks, deletes.column(CHANGE).combine_chunks().is_null())
        reason, mask = missing_shard_key(self._sharding), lacks.to_numpy(zero_copy_only=False)
        refused = _refused_documents(deletes.column("_offset"), keys, mask, reason)
        kept = deletes.filter(pc.invert(lacks))
        return replace(
            split, deletes=kept if len(kept) else None, refused=(*split.refused, *refused)
        )

    def _hashed_in(self, keys: pa.Array) -> pa.Array:
        """The part of each key that decides its slot."""
        if not self._sharding.is_composite:
            return keys
        return shard_values_in(self._sharding, keys, self._engine)

    def _decode(self, raw: RawBatch) -> tuple[Decoded, pa.Array]:
        if isinstance(raw.records, pa.Table):
            return self._decode_typed(raw.records)
        spec = self._spec
        is_plain = not (spec.merge or spec.envelope) and raw.types is None
        decoded = self._decoder.decode(
            raw.records,
            repairs=True,
            # A leaf reads the columns of a change event, to restore the values that it omits.
            packs=not spec.envelope,
            templates=is_plain and len(raw.records) >= _HASHED_ROWS_MIN,
        )
        decoded = replace(decoded, batch=unpack(decoded.batch, spec.is_special))
        docs = decoded.texts(raw.records)
        if len(decoded.kept) < len(docs):
            docs = docs.take(pa.array(decoded.kept))
        docs = docs.cast(pa.string())
        # With patches, the leaf decodes the merged document, and applies the types.
        types = decoded.declarations(raw.types, len(raw.records))
        if types is not None and not spec.merge:
            decoded = with_sent_types(replace(decoded, templates=None), docs, types, self._engine)
        if raw.columns is not None:
            decoded = replace(decoded, batch=_beside(decoded, raw.columns))
        return decoded, docs

    def _decode_typed(self, records: pa.Table) -> tuple[Decoded, pa.Array]:
        """Decodes a table. A row gets either its text, or a layout and an empty text."""
        decoded = self._tables.decode(records)
        layouts = self._layouts(records, decoded)
        if layouts is None:
            return decoded, self._texts(records, decoded.kept)
        docs, has_text = pa.repeat("", len(layouts)), layouts.is_null()
        if has_text.true_count:
            texts = self._texts(records, decoded.kept[np.asarray(has_text)])
            docs = pc.replace_with_mask(docs, has_text, texts)
        return replace(decoded, batch=decoded.batch.append_column(LAYOUTS, layouts)), docs

    def _layouts(self, records: pa.Table, decoded: Decoded) -> pa.DictionaryArray | None:
        spec = self._spec
        reads_texts = spec.merge or spec.version_path or spec.deleted_path or spec.time_zone
        if (
            reads_texts
            or (spec.key_path and DEBEZIUM_DELETED in records.column_names)
            or has_json_columns(records)
        ):
            return None
        wanted = np.ones(len(decoded.kept), np.bool_)
        for path in filter(None, {spec.key_path, spec.shard_by_path}):
            wanted &= has_simple_value(path, decoded.batch)
        return row_layouts(records, decoded, wanted)

    def _texts(self, records: pa.Table, rows: NDArray[np.int64]) -> pa.Array:
        try:
            chosen = take_rows(records, rows)
        except pa.ArrowNotImplementedError:  # For example, run-end encoded columns.
            return _one_array(self._tables.documents(records), pa.string()).take(rows)
        return _one_array(self._tables.documents(chosen), pa.string())

    def _table(
        self, raw: RawBatch, decoded: Decoded, docs: pa.Array, arrivals_us: TimesUs
    ) -> pa.Table:
        """Returns the table of rows without its key columns."""
        spec, columns = self._spec, decoded.batch
        offsets, log_times = raw.offsets[decoded.kept], raw.log_times_us[decoded.kept]
        # A leaf finds the event time of a merged document, and needs only the time of arrival.
        path = "" if spec.merge else spec.time_path
        found = event_times(columns, path, self._engine, docs, spec.time_zone, bool(spec.envelope))
        if isinstance(raw.records, pa.Table):
            texts, keys = None, raw.records.column_names
        else:
            texts, keys = docs, self._decoder.top_level_keys
        if path and len(offsets) and not self._has_rows:
            self._has_rows = True
            if path != AUTO:
                warn_if_missing(columns, path, spec.collection)
        system: dict[str, pa.Array] = {
            "_offset": pa.array(offsets),
            "_time": time_column(found, path, arrivals_us, texts, keys, self._engine),
            "_log_time": _timestamps(log_times),
            "_doc": docs,
        }
        if decoded.templates is not None:
            system[TEMPLATE_HASHES] = pa.array(decoded.templates)
        # A leaf merges patches, then makes the columns of the merged document. So a patch has only
        # the columns of its record: key and headers.
        own = [] if raw.columns is None else raw.columns.column_names
        fields = columns.select(own) if spec.merge else columns
        return pa.table([*system.values(), *fields.columns], names=[*system, *fields.column_names])

    def _with_keys(
        self,
        table: pa.Table,
        decoded: Decoded,
        docs: pa.Array,
        split: Split,
        shard_by: pa.Array | None,
    ) -> tuple[pa.Table, pa.Array, list[Quarantined]]:
        """Adds keys, versions and deletion flags to the rows.

        Returns the rows, the texts that decide their slots, and quarantine entries for the
        documents that lack a required key or version.
        """
        spec, columns = self._spec, decoded.batch
        kept = pa.array(decoded.kept)
        keys = key_texts(spec.key_path, columns, docs, self._keys, self._engine)
        keys, named = self._keys.normalize(keys), f"'{spec.key_path}'"
        if shard_by is not None:
            shard_by = self._keys.normalize(shard_by)
        if is_paired := self._sharding.is_paired:
            keys = paired_keys(self._sharding, keys, shard_by)
            named += f" or '{spec.shard_by_path}'"
            shard_by = typed_texts(shard_by, spec.key_types.shard_key)
        else:
            keys = self._sharding.typed_keys(keys)
        if split.keys is not None:
            keys = pc.coalesce(keys, split.keys.take(kept))
        required = [(keys, f"no value at key path {named}")]
        hashed: pa.Array = keys if shard_by is None else shard_by
        if shard_by is not None and (shard_by.null_count or not is_paired):
            # If the field differs from the key's member, a query would look in another shard.
            hashed = self._hashed_in(keys)
            hashed = pc.if_else(pc.not_equal(hashed, shard_by).fill_null(False), None, hashed)
            required.append((hashed, missing_shard_key(self._sharding)))
        if split.raw.columns is not None and split.raw.keys is not None and not spec.envelope:
            required += self._required_of_flat_changes(split.raw, kept, keys, docs)
        added = {"_key": keys}
        if split.changes is not None:
            added[CHANGE] = split.changes.take(kept)
        types = self._leaf_types(split, decoded)
        if types is not None and types.null_count < len(types):
            added[DECLARED_TYPES] = types
        if split.numbers is not None:
            added["_version"] = split.numbers.take(kept)
        elif spec.version_path:
            numbers = version_numbers(spec.version_path, columns, docs, self._engine)
            required.append((numbers, no_version(spec.version_path, "document")))
            added["_version"] = numbers
        for name, values in added.items():
            table = table.append_column(name, values)
        if flag := spec.deletion_flag:
            is_deleted = deletes_key(flag, columns, docs, decoded.overflow, self._engine)
            table = _without_deleted(table, is_deleted) if is_deleted.true_count else table
        refused: list[Quarantined] = []
        is_whole = np.ones(len(docs), dtype=bool)
        for values, reason in required:
            if not values.null_count:
                continue
            lacks = is_whole & values.is_null().to_numpy(zero_copy_only=False)
            is_whole &= ~lacks
            originals = docs if split.originals is None else split.originals.take(kept)
            refused.extend(_refused_documents(table.column("_offset"), originals, lacks, reason))
        if refused:
            return table.filter(is_whole), hashed.filter(is_whole), refused
        return table, hashed, refused

    def _leaf_types(self, split: Split, decoded: Decoded) -> pa.Array | None:
        """The declared types of the rows from which a leaf builds documents."""
        spec, raw = self._spec, split.raw
        types = decoded.declarations(raw.types, len(raw.records)) if spec.merge else split.types
        if raw.types is not None and self._is_flat_change():
            lacks = pc.match_substring_regex(raw.records, PLACEHOLDERS.pattern)
            types = pc.if_else(lacks, raw.types, None)
        return None if types is None else types.take(pa.array(decoded.kept))

    def _is_flat_change(self) -> bool:
        return self._spec.deleted_path == DEBEZIUM_DELETED and not self._spec.merge

    def _required_of_flat_changes(
        self, raw: RawBatch, kept: pa.Array, keys: pa.Array, docs: pa.Array
    ) -> Iterator[tuple[pa.Array, str]]:
        """Yields values that are null for the Kafka records to refuse, each with the reason."""
        assert raw.keys is not None
        own = raw.keys.take(kept)
        if self._spec.deleted_path == DEBEZIUM_DELETED and self._sharding.is_paired:
            whole = within_primary_key(keys, own, self._sharding, self._engine)
            yield whole, outside_primary_key(self._sharding)
        if not self._is_flat_change():
            yield without_placeholders(docs, own), HAS_PLACEHOLDER
        if raw.types is not None:
            types = raw.types.take(kept)
            yield deletable_keys(keys, own, types, self._sharding, self._engine), OTHER_KEY

    def _rejected(
        self, raw: RawBatch, decoded: Decoded, originals: pa.Array | None
    ) -> list[Quarantined]:
        records = raw.records if originals is None else originals
        rejected = zip(decoded.rejected.rows.tolist(), decoded.rejected.reasons, strict=True)
        return [
            refusal(int(raw.offsets[row]), reason, self._record_bytes(records, row), self._settings)
            for row, reason in rejected
        ]

    def _record_bytes(self, records: pa.Array | pa.Table, row: int) -> bytes:
        if isinstance(records, pa.Table):
            text: str = self._tables.documents(records.slice(row, 1))[0].as_py()
            return text.encode()
        value: bytes | None = records[row].as_py()
        return value or b""

    def _first_seen(self, raw: RawBatch, decoded: Decoded, table: pa.Table) -> dict[str, FirstSeen]:
        """Returns the fields that are seen for the first time, ignoring quarantined documents."""
        if not decoded.first_seen:
            return {}
        rows = np.asarray([one.row for one in decoded.first_seen], dtype=np.int64)
        stored = np.isin(raw.offsets[rows], table.column("_offset").to_numpy())
        origin = self._spec.source, self._spec.partition
        return {
            one.path: FirstSeen(
                int(raw.log_times_us[one.row]), *origin, int(raw.offsets[one.row]), one.place
            )
            for one, is_stored in zip(decoded.first_seen, stored.tolist(), strict=True)
            if is_stored and not (self._spec.merge and one.path == patch_modes.MEMBER)
        }

    def _slots(self, table: pa.Table, hashed: pa.Array | None) -> Slots:
        spec, offsets = self._spec, table.column("_offset").to_numpy()
        return slots_of_rows(spec.source, spec.partition, offsets, self._sharding, hashed)

    def _with_deletes(
        self, table: pa.Table, slots: Slots, deletes: pa.Table
    ) -> tuple[pa.Table, Slots]:
        keys = _one_array(deletes.column("_key"), pa.string())
        delete_slots = self._slots(deletes, self._hashed_in(keys))
        if CHANGE in deletes.column_names:
            delete_slots[deletes.column(CHANGE).is_valid().to_numpy()] = EVERY_SLOT
        joined = pa.concat_tables([table, deletes], promote_options="default")
        order = np.argsort(joined.column("_offset").to_numpy(), kind="stable")
        return joined.take(pa.array(order)), np.concatenate([slots, delete_slots])[order]

    def _pieces(self, table: pa.Table) -> int:
        bytes_max = self._settings.push_size_bytes_max
        by_size: int = -(-table.nbytes // bytes_max) if exceeds(table, bytes_max) else 1
        by_rows: int = -(-table.num_rows // self._settings.batch_rows_max)
        rows: int = table.num_rows
        return max(1, min(max(by_size, by_rows), rows))


def refusal(offset: int, reason: str, record: bytes, settings: TailerSettings) -> Quarantined:
    """The quarantine entry of a record. Only the beginning of an oversized record is kept."""
    is_oversized = len(record) > settings.decode.document_size_bytes_max
    value = record[: settings.quarantine_prefix_bytes_max] if is_oversized else record
    return Quarantined(offset, reason, value, len(record))


def _beside(decoded: Decoded, columns: pa.Table) -> pa.Table:
    """Appends the columns with the Kafka record keys and headers to the decoded columns.

    Their names can't collide with those of document fields.
    """
    own = columns.take(pa.array(decoded.kept))
    names = [*decoded.batch.column_names, *own.column_names]
    return pa.table([*decoded.batch.columns, *own.columns], names=names)


def _cut(whole: Rows, pieces: int) -> list[Rows]:
    """Splits rows into consecutive ranges of about equal size.

    All rows that come from the same record stay in the same range.
    """
    if pieces == 1:
        return [whole]
    offsets = whole.table.column("_offset").to_numpy()
    refused = whole.quarantine.column("offset").to_numpy()
    starts = [whole.table.num_rows * index // pieces for index in range(1, pieces)]
    begins = sorted({whole.range.begin, *offsets[starts].tolist()})
    parts = []
    for begin, end in zip(begins, [*begins[1:], whole.range.end], strict=True):
        first, last = np.searchsorted(offsets, [begin, end])
        first_refused, last_refused = np.searchsorted(refused, [begin, end])
        part = replace(
            whole,
            range=Range(begin, end),
            table=whole.table.slice(first, last - first),
            slots=whole.slots[first:last],
            quarantine=whole.quarantine.slice(first_refused, last_refused - first_refused),
            quarantine_slots=whole.quarantine_slots[first_refused:last_refused],
            first_seen={
                path: seen for path, seen in whole.first_seen.items() if begin <= seen.offset < end
            },
        )
        parts.append(part)
    return parts


def _without_deleted(table: pa.Table, is_deleted: pa.Array) -> pa.Table:
    """Sets ``_doc`` to null in the rows marked by ``is_deleted``, which makes them deletions."""
    place = table.column_names.index("_doc")
    documents = pc.if_else(is_deleted, None, table.column(place))
    return table.set_column(place, "_doc", documents)


def _refused_documents(
    offsets: pa.ChunkedArray, records: pa.Array, mask: NDArray[np.bool_], reason: str
) -> list[Quarantined]:
    flags = pa.array(mask)
    values = records.filter(flags).cast(pa.binary()).to_pylist()
    return [
        Quarantined(offset, reason, value, len(value))
        for offset, value in zip(offsets.filter(flags).to_pylist(), values, strict=True)
    ]


def _quarantine_table(records: Sequence[Quarantined]) -> pa.Table:
    columns = {name: [getattr(one, name) for one in records] for name in QUARANTINE_SCHEMA.names}
    return pa.table(columns, QUARANTINE_SCHEMA)


def _timestamps(times_us: TimesUs) -> pa.Array:
    return pa.array(times_us).view(pa.timestamp("us"))


def _one_array(column: pa.Array | pa.ChunkedArray, target: pa.DataType) -> pa.Array:
    whole = column.combine_chunks() if isinstance(column, pa.ChunkedArray) else column
    return whole if whole.type == target else whole.cast(target)
