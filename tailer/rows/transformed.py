"""Builds the rows of a collection with a transformation: records are transformed, then decoded.

A record that is not a valid document is quarantined before the transformation, with the same reason
as in a collection without one. The original record also goes to quarantine if the transformation
fails, or if any resulting document is rejected. None of the record's documents then becomes a row.
Deletions have no document and are not transformed.

The documents made from one record may go to different shards, so they are numbered before they are
routed.
"""

from collections.abc import Mapping
from dataclasses import asdict, replace

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray

from alder.errors import AlderError
from alder_common.sql.transformation import Transformation, Transformed
from alder_common.sql.transformation_engine import KAFKA_COLUMNS
from tailer.decode import JsonDecoder, TableDecoder
from tailer.decode.typed.json_columns import has_json_columns
from tailer.rows.row_builder import Builder, Rows, refusal
from tailer.settings import TailerSettings
from tailer.sources.model import RawBatch


class TransformingBuilder:
    """Transforms records, and passes the resulting documents to another row builder."""

    def __init__(
        self,
        source: str,
        partition: int,
        transformation: Transformation,
        settings: TailerSettings,
        checker: JsonDecoder,
        then: Builder,
        numbered: bool = False,
    ) -> None:
        """Set the flag ``numbered`` if one record may produce several documents.

        Each row then gets an ``_ordinal``, its index among the rows of the same record. Records
        that ``checker`` rejects are not transformed.
        """
        self._origin = source, partition
        self._transformation = transformation
        self._settings = settings
        self._then = then
        self._numbered = numbered
        self._checker = checker
        self._tables = TableDecoder()

    def build(self, raw: RawBatch) -> list[Rows]:
        """Runs the transformation on a batch, then builds rows from the new documents.

        Stops early once the rows fill a push, because each small record may become megabytes.
        """
        records = raw.records
        is_valid = isinstance(records, pa.Table) and not has_json_columns(records)
        if isinstance(records, pa.Table):
            records = self._tables.documents(records).combine_chunks().cast(pa.binary())
        raw, good = replace(raw, records=records), np.arange(len(records))
        if not is_valid:
            checked = self._checker.decode(records, repairs=True)
            records, good = checked.texts(records), checked.kept
        if not len(good):
            return [self._finished(rows, raw, good) for rows in self._then.build(raw)]
        found: list[Rows] = []
        begin = raw.begin
        try:
            for made in self._transformation.apply(self._input(raw, records, good)):
                is_last = made.end == len(good)
                end = raw.end if is_last else int(raw.offsets[good[made.end]])
                for rows in self._then.build(self._transformed(raw, good, made, begin, end)):
                    found.append(self._finished(rows, raw, good))
                begin = end
                if sum(one.table.nbytes for one in found) > self._settings.push_size_bytes_max:
                    break
        except AlderError:
            # Deliver the earlier rows first, so that the partition stalls exactly at the cause.
            if not found:
                raise
        return found

    def _input(self, raw: RawBatch, texts: pa.Array, good: NDArray[np.int64]) -> pa.Table:
        source, partition = self._origin
        return pa.table(
            [
                texts.take(pa.array(good)).cast(pa.string()),
                pa.repeat(source, len(good)),
                pa.repeat(pa.scalar(partition, pa.int32()), len(good)),
                pa.array(raw.offsets[good]),
                pa.array(raw.log_times_us[good]).view(pa.timestamp("us")),
                *(_record_column(raw, name, good) for name in ("string:_key", "json:_headers")),
            ],
            schema=KAFKA_COLUMNS,
        )

    def _transformed(
        self, raw: RawBatch, good: NDArray[np.int64], made: Transformed, begin: int, end: int
    ) -> RawBatch:
        """Returns the part ``[begin, end)`` of a batch, with transformed documents as its records.

        The array ``good`` has the indices of the valid input records. Invalid records stay
        unchanged.
        """
        first, last = np.searchsorted(raw.offsets, [begin, end])
        others = np.setdiff1d(np.arange(first, last), good)
        rows = np.concatenate([others, good[made.rows]])
        order = np.argsort(rows, kind="stable")
        documents = [raw.records.take(pa.array(others)), made.documents.cast(pa.binary())]
        rows = rows[order]
        failed = (
            refusal(
                int(raw.offsets[good[row]]),
                f"it can't be transformed: {reason}",
                raw.records[int(good[row])].as_py(),
                self._settings,
            )
            for row, reason in made.failed.items()
        )
        waiting = (one for one in raw.quarantined if begin <= one.offset < end)
        return replace(
            raw,
            begin=begin,
            end=end,
            records=pa.concat_arrays(documents).take(pa.array(order)),
            offsets=raw.offsets[rows],
            log_times_us=raw.log_times_us[rows],
            keys=None if raw.keys is None else raw.keys.take(pa.array(rows)),
            columns=None if raw.columns is None else raw.columns.take(pa.array(rows)),
            schemas=None,
            types=None,
            quarantined=(*waiting, *failed),
        )

    def _finished(self, rows: Rows, raw: RawBatch, good: NDArray[np.int64]) -> Rows:
        """Quarantines each record that produced a rejected document.

        Adds the column ``_ordinal`` to the remaining rows, if a record may produce several rows.
        """
        rows = self._with_whole_records(rows, raw, good)
        if not self._numbered:
            return rows
        offsets = rows.table.column("_offset").to_numpy()
        firsts = np.searchsorted(offsets, offsets)
        ordinals = pa.array(np.arange(len(offsets)) - firsts, pa.int64())
        return replace(rows, table=rows.table.append_column("_ordinal", ordinals))

    def _with_whole_records(self, rows: Rows, raw: RawBatch, good: NDArray[np.int64]) -> Rows:
        refused = rows.quarantine
        if not refused.num_rows:
            return rows
        offsets = refused.column("offset").to_numpy()
        _, firsts = np.unique(offsets, return_index=True)
        places = dict(zip(raw.offsets[good].tolist(), good.tolist(), strict=True))
        entries: list[Mapping[str, object]] = refused.take(pa.array(firsts)).to_pylist()
        for place, entry in enumerate(entries):
            row = places.get(int(str(entry["offset"])))
            if row is not None:
                record: bytes = raw.records[row].as_py()
                offset, reason = int(raw.offsets[row]), str(entry["reason"])
                entries[place] = asdict(refusal(offset, reason, record, self._settings))
        kept = ~np.isin(rows.table.column("_offset").to_numpy(), offsets)
        return replace(
            rows,
            table=rows.table.filter(pa.array(kept)),
            slots=rows.slots[kept],
            quarantine=pa.Table.from_pylist(entries, refused.schema),
            quarantine_slots=rows.quarantine_slots[firsts],
            first_seen={
                path: seen for path, seen in rows.first_seen.items() if seen.offset not in offsets
            },
        )


def _record_column(raw: RawBatch, name: str, rows: NDArray[np.int64]) -> pa.Array:
    if raw.columns is None or name not in raw.columns.column_names:
        return pa.nulls(len(rows), pa.string())
    return raw.columns.column(name).take(pa.array(rows))
