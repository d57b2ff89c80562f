"""A range of records, split by shard and encoded as Arrow IPC, ready to be pushed.

A range is encoded as soon as it is decoded, while the previous range is still being pushed. A
shard's rows are sliced and encoded a second time only if the shard already has the beginning of the
range. That happens after a crash, or when another tailer pushes the same partition.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Final

import numpy as np
import pyarrow as pa

from alder.catalog.shards import Replica, Shard
from alder.common_errors import conflict
from alder.conversion.arrow_ipc import SMALL_BYTES, exceeds, from_bytes, to_memory
from alder.v1 import common_pb2
from alder_common.catalog.schema import first_seen_fields
from alder_common.messages.push import ShardRows
from tailer.partition import events
from tailer.rows.routing import rows_by_shard, take_rows, without_empty_columns
from tailer.rows.row_builder import Rows
from tailer.sources.model import Range


@dataclass(frozen=True, slots=True)
class ShardPart:
    """The rows and quarantined records that one shard gets from a range of offsets.

    Both are sorted by offset and encoded as Arrow IPC. Only the encoded form is kept, to save
    memory: every partition buffers such ranges. A few rows stay a table, because a leaf in the same
    process would only decode them again.
    """

    rows: memoryview | pa.Table
    quarantined: memoryview

    @property
    def size_bytes(self) -> int:
        """The memory that the rows and quarantined records take."""
        rows = self.rows
        size_bytes: int = rows.get_total_buffer_size() if isinstance(rows, pa.Table) else len(rows)
        return size_bytes + len(self.quarantined)


_NOTHING: Final = ShardPart(memoryview(b""), memoryview(b""))


@dataclass(frozen=True, slots=True)
class PreparedRange:
    """The records of an offset range, split by shard and encoded, ready to be pushed to leaves."""

    range: Range
    parts: Mapping[int, ShardPart]
    overflow: bool
    records: int
    quarantined: int
    source_end: int
    leader_epoch: int
    log_times_us: tuple[int, int] | None
    """The log times of the first and the last row; None if there are no rows."""
    fields: tuple[common_pb2.SchemaField, ...]
    """The fields that occur for the first time in this range."""
    is_loss: bool = False
    """True if the source no longer has the records of this range."""
    empty_shards: frozenset[int] = frozenset()
    """The shards of which the range changes nothing but the position."""
    commits_revision: int = 0

    @property
    def size_bytes(self) -> int:
        """The size of the encoded rows and quarantined records."""
        return sum(part.size_bytes for part in self.parts.values())

    def rows(self, shard: int, begin: int, empty_offsets: int = 0) -> ShardRows:
        """Returns the rows to push to one shard, starting at offset ``begin``."""
        part = self.parts[shard]
        rows, quarantined = part.rows, part.quarantined
        if begin > self.range.begin:
            rows = _from_offset(
                _encoded(rows) if isinstance(rows, pa.Table) else rows, "_offset", begin
            )
            quarantined = _from_offset(quarantined, "offset", begin)
        return ShardRows(shard, begin, self.range.end, rows, quarantined, empty_offsets)


def prepare(rows: Rows, shards: Sequence[Shard | Replica]) -> PreparedRange:
    """Splits rows by shard and encodes them, once for all replicas of a shard."""
    refused = rows_by_shard(rows.quarantine_slots, shards)
    parts, empty_shards = {}, set()
    for shard, indices in rows_by_shard(rows.slots, shards).items():
        if not len(indices) and not len(refused[shard]):
            parts[shard] = _NOTHING
            empty_shards.add(shard)
            continue
        table = without_empty_columns(take_rows(rows.table, indices))
        quarantine = take_rows(rows.quarantine, refused[shard])
        is_few = table.num_rows and not exceeds(table, SMALL_BYTES)
        content = table.combine_chunks() if is_few else _encoded(table)
        parts[shard] = ShardPart(content, _encoded(quarantine))
    return PreparedRange(
        rows.range,
        parts,
        rows.overflow,
        rows.table.num_rows + rows.quarantine.num_rows,
        rows.quarantine.num_rows,
        rows.source_end,
        rows.leader_epoch,
        _ends_of(rows.table.column("_log_time")),
        tuple(first_seen_fields(rows.first_seen)),
        empty_shards=frozenset(() if rows.first_seen else empty_shards),
        commits_revision=rows.commits_revision,
    )


def _ends_of(times: pa.ChunkedArray) -> tuple[int, int] | None:
    if not len(times):
        return None
    return times[0].value, times[-1].value


def _from_offset(encoded: memoryview, column: str, begin: int) -> memoryview:
    """Drops the rows before offset ``begin`` from an encoded table, and encodes the rest again."""
    if not encoded:
        return encoded
    table = from_bytes(encoded)
    first = int(np.searchsorted(table.column(column).to_numpy(), begin))
    return _encoded(without_empty_columns(table.slice(first)))


def _encoded(table: pa.Table) -> memoryview:
    return to_memory(table.combine_chunks()) if table.num_rows else memoryview(b"")


def covers(prepared: PreparedRange, replicas: events.Replicas) -> bool:
    """Whether an encoded range of records includes the shard of every given replica.

    The result is false if a shard was added after the range was encoded.
    """
    return all(one.shard in prepared.parts for one in replicas)


def check_generations(prepared: PreparedRange, by_position: Mapping[int, int]) -> None:
    """Raises AlderError(CONFLICT) if a shard's history differs from the log's within this range.

    ``by_position`` maps each shard's position to the log generation of its last record. All records
    of a range have the same generation. If a shard's position is inside the range, the shard must
    have that generation too. The log can't check this, because it compares generations only at the
    offset where a read begins.
    """
    for offset, generation in by_position.items():
        is_inside = prepared.range.begin < offset <= prepared.range.end
        are_known = generation > 0 and prepared.leader_epoch > 0
        if is_inside and are_known and generation != prepared.leader_epoch:
            raise conflict(
                f"the log does not match a shard, which has other records before offset {offset}. "
                "The log may have been rolled back; see `alder log status`"
            )
