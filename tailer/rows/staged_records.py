"""Decodes the records that a transaction has staged, as if they had been read from the log."""

import pyarrow as pa

from alder.catalog.model import LOG_SOURCE, Collection
from alder.conversion import log_records
from alder.conversion.arrow_ipc import to_bytes
from alder.v1 import leaf_pb2, tailer_pb2
from alder_common.catalog.schema import first_seen_fields
from alder_common.records.template_hashes import TEMPLATE_HASHES
from tailer.rows.routing import rows_by_shard, take_rows, without_empty_columns
from tailer.rows.row_builder import Builder, Rows
from tailer.sources.model import RawBatch


def join_batches(staged: tailer_pb2.StagedBatches) -> pa.Table:
    """The records of all batches, with their log times. Raises AlderError(INVALID_ARGUMENT)."""
    tables = []
    for batch, time_us in zip(staged.batches, staged.times_us, strict=True):
        table = log_records.decode(batch)
        tables.append(table.append_column(log_records.TIMESTAMP, pa.repeat(time_us, len(table))))
    return pa.concat_tables(tables, promote_options="default").combine_chunks()


def build_pushes(
    builder: Builder, raw: RawBatch, collection: Collection
) -> list[leaf_pb2.ApplyRequest]:
    """Converts records to pushes. Those that would go to quarantine are left out."""
    pushes: list[leaf_pb2.ApplyRequest] = []
    offset = raw.begin
    while offset < raw.end:
        for rows in builder.build(raw.since(offset)):
            pushes.append(_build_push(rows, collection))
            offset = rows.range.end
    return pushes


def _build_push(rows: Rows, collection: Collection) -> leaf_pb2.ApplyRequest:
    push = leaf_pb2.ApplyRequest(
        source=LOG_SOURCE, overflow=rows.overflow, fields=first_seen_fields(rows.first_seen)
    )
    table = rows.table
    if TEMPLATE_HASHES in table.column_names:  # Only sealing uses them.
        table = table.drop_columns(TEMPLATE_HASHES)
    for shard, indices in rows_by_shard(rows.slots, collection.shards).items():
        part = push.shards.add(shard=shard, from_offset=rows.range.begin, to_offset=rows.range.end)
        if len(indices):
            part.rows = to_bytes(without_empty_columns(take_rows(table, indices)).combine_chunks())
    return push
