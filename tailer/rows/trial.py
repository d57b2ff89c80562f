"""Builds rows from records that are not in the log yet, to see whether they would be accepted."""

import threading
import time
from collections import OrderedDict
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from typing import Final

import numpy as np
import pyarrow as pa

from alder.catalog.model import LOG_SOURCE, Collection, CollectionSettings
from alder.conversion import arrow_ipc, log_records
from alder.v1 import tailer_pb2
from alder_common.messages.log_read import Read
from tailer.decode.engine import Engine
from tailer.rows.factory import builder_of
from tailer.rows.row_builder import Builder
from tailer.rows.staged_records import build_pushes, join_batches
from tailer.settings import TailerSettings
from tailer.sources.log.source import to_batch
from tailer.sources.model import RawBatch, ReadLimits

_IDLE_BUILDERS_MAX: Final = 4


class _NoVerdicts:
    """Gives an expensive record the limits that it will have in the log, but stores no verdict."""

    cancelled = threading.Event()

    def known(self, records: pa.Table) -> dict[int, bool]:
        return {}

    def decide(self, record: pa.Table, rejected: bool) -> bool:
        return rejected


class Trials:
    """Tries records with the builders that read the log. Its methods may run on several threads."""

    def __init__(self, settings: TailerSettings) -> None:
        self._settings = settings
        self._idle: OrderedDict[object, Builder] = OrderedDict()
        """A new builder takes much longer than a small statement, so the last ones are kept."""
        self._idle_engines: list[Engine] = []
        self._lock = threading.Lock()

    def respond(
        self, collection: Collection, request: tailer_pb2.CheckRecordsRequest
    ) -> tailer_pb2.CheckRecordsResponse:
        """Checks or decodes the records of a request. Raises AlderError."""
        if request.HasField("staged"):
            return self._decode_staged(collection, request.staged)
        return self.check(collection, request.records, request.with_keys)

    def check(
        self, collection: Collection, records: bytes, with_keys: bool
    ) -> tailer_pb2.CheckRecordsResponse:
        """Returns why the first refused record would go to quarantine, or else the keys."""
        with self._builder(collection) as builder:
            table = log_records.decode(records)
            return _outcome(builder, self._batch(table), with_keys)

    def rejected(
        self, collection: Collection, records: pa.Table, rows: Sequence[int]
    ) -> dict[int, str]:
        """Tries some rows of a table of log records. Returns the reason for each refused row.

        A transformation is not run, so only records that it would never get are refused.
        """
        collection = replace(collection, time_path="")  # No event time is a reason.
        if collection.settings.transform_sql:
            plain = CollectionSettings()
            collection = replace(collection, key_path="", shard_by_path="", settings=plain)
        raw, offset = self._batch(records.take(pa.array(rows, pa.int64()))), 0
        reasons: dict[int, str] = {}
        with self._builder(collection) as builder:
            while offset < raw.end:
                for built in builder.build(raw.since(offset)):
                    refused = map(rows.__getitem__, built.quarantine["offset"].to_pylist())
                    reasons.update(
                        zip(refused, built.quarantine["reason"].to_pylist(), strict=True)
                    )
                    offset = built.range.end
        return reasons

    def _decode_staged(
        self, collection: Collection, staged: tailer_pb2.StagedBatches
    ) -> tailer_pb2.CheckRecordsResponse:
        with self._lock:
            engine = self._idle_engines.pop() if self._idle_engines else Engine()
        # A builder that was used before would not report the fields of other transactions as new.
        builder = builder_of(
            collection, LOG_SOURCE, 0, self._settings, (), _NoVerdicts(), engine=engine
        )
        raw = self._timed_batch(join_batches(staged), staged.first_offset)
        pushes = build_pushes(builder, raw, collection)
        with self._lock:
            if len(self._idle_engines) < _IDLE_BUILDERS_MAX:
                self._idle_engines.append(engine)
        return tailer_pb2.CheckRecordsResponse(pushes=pushes, next_offset=raw.end)

    @contextmanager
    def _builder(self, collection: Collection) -> Iterator[Builder]:
        # A collection that is about to be created has no id.
        paths = collection.key_path, collection.time_path, collection.shard_by_path
        identity = collection.name, collection.key_form, collection.settings, paths
        with self._lock:
            builder = self._idle.pop(identity, None)
        builder = builder or builder_of(
            collection, LOG_SOURCE, 0, self._settings, (), _NoVerdicts()
        )
        yield builder
        with self._lock:
            self._idle[identity] = builder
            if len(self._idle) > _IDLE_BUILDERS_MAX:
                self._idle.popitem(last=False)

    def _batch(self, table: pa.Table) -> RawBatch:
        times_us = time.time_ns() // 1_000 + np.arange(table.num_rows)
        return self._timed_batch(table.append_column(log_records.TIMESTAMP, pa.array(times_us)), 0)

    def _timed_batch(self, table: pa.Table, offset: int) -> RawBatch:
        read = Read(offset, arrow_ipc.to_bytes(table), offset + table.num_rows, 0)
        settings = self._settings
        sizes = settings.decode.document_size_bytes_max, settings.quarantine_prefix_bytes_max
        return to_batch(offset, read, ReadLimits(table.nbytes, table.num_rows, *sizes))


def _outcome(builder: Builder, raw: RawBatch, with_keys: bool) -> tailer_pb2.CheckRecordsResponse:
    keys: list[pa.Array] = []
    offset, versions = 0, b""
    while offset < raw.end:
        for rows in builder.build(raw.since(offset)):
            if rows.quarantine.num_rows:
                return tailer_pb2.CheckRecordsResponse(refusal=rows.quarantine["reason"][0].as_py())
            if with_keys and "_key" in rows.table.column_names:
                keys += rows.table["_key"].drop_null().cast(pa.binary()).chunks
            if with_keys and "_version" in rows.table.column_names:
                versions += rows.table["_version"].fill_null(0).to_numpy().astype("<i8").tobytes()
            offset = rows.range.end
    values = pa.chunked_array(keys, pa.binary()).combine_chunks()
    encoded = log_records.encode(values) if with_keys else b""
    return tailer_pb2.CheckRecordsResponse(keys=encoded, versions=versions)
