"""A push: the rows that a tailer sends to a leaf, passed without unnecessary copies.

The rows can be tens of megabytes. A protobuf message would copy them on assignment and again on
access. So a leaf in the same process gets a :class:`Push`, which only references the rows. A leaf
in another process gets the message ``ApplyRequest`` (``leaf.proto``), which this module writes
directly in protobuf's wire format.
"""

from dataclasses import dataclass

import pyarrow as pa

from alder.conversion.arrow_ipc import to_memory
from alder.v1 import common_pb2, leaf_pb2
from alder_common.messages.wire_format import before


@dataclass(frozen=True, slots=True)
class ShardRows:
    """The rows for one shard in a push. Like the message ``ShardRows``, but copies no data.

    ``content`` and ``quarantine`` are each an Arrow IPC stream, or empty. A few rows may also be a
    table, which is encoded only for a leaf in another process.
    """

    shard: int
    from_offset: int
    to_offset: int
    content: bytes | memoryview | pa.Table
    quarantine: bytes | memoryview
    empty_offsets: int = 0

    @property
    def rows(self) -> bytes | memoryview:
        """The rows as an Arrow IPC stream, or empty."""
        return to_memory(self.content) if isinstance(self.content, pa.Table) else self.content


def content_of(part: ShardRows | leaf_pb2.ShardRows) -> bytes | memoryview | pa.Table:
    """The rows for a shard, in the form in which they have arrived."""
    return part.content if isinstance(part, ShardRows) else part.rows


@dataclass(frozen=True, slots=True)
class Push:
    """The rows that a tailer sends to a leaf. Like ``ApplyRequest``, but copies no data."""

    collection: str
    collection_id: int
    epoch: int
    source: str
    partition: int
    source_identity: str
    overflow: bool
    shards: tuple[ShardRows, ...]
    leader_epoch: int = -1
    assignment: int = 0
    fields: tuple[common_pb2.SchemaField, ...] = ()
    commits_revision: int = 0


PushFields = Push | leaf_pb2.ApplyRequest
"""A push in either form. Both have the same fields."""


def serialized(push: PushFields) -> bytes:
    """Serializes a push as an ``ApplyRequest`` message, in protobuf's wire format.

    This copies the rows once; making a message first would copy them three times. In the wire
    format, fields may have any order. A field of bytes, or a message inside another one, is written
    as tag, length and content (protobuf.dev/programming-guides/encoding).
    """
    head = leaf_pb2.ApplyRequest(
        collection=push.collection,
        collection_id=push.collection_id,
        epoch=push.epoch,
        source=push.source,
        partition=push.partition,
        source_identity=push.source_identity,
        overflow=push.overflow,
        leader_epoch=push.leader_epoch,
        assignment=push.assignment,
        fields=push.fields,
        commits_revision=push.commits_revision,
    )
    pieces: list[bytes | memoryview] = [head.SerializeToString()]
    for part in push.shards:
        inner = _shard_pieces(part)
        size = sum(map(len, inner))
        pieces += [before(leaf_pb2.ApplyRequest.SHARDS_FIELD_NUMBER, size), *inner]
    return b"".join(pieces)


def _shard_pieces(part: ShardRows | leaf_pb2.ShardRows) -> list[bytes | memoryview]:
    head = leaf_pb2.ShardRows(
        shard=part.shard,
        from_offset=part.from_offset,
        to_offset=part.to_offset,
        empty_offsets=part.empty_offsets,
    )
    pieces: list[bytes | memoryview] = [head.SerializeToString()]
    for number, content in (
        (leaf_pb2.ShardRows.ROWS_FIELD_NUMBER, part.rows),
        (leaf_pb2.ShardRows.QUARANTINE_FIELD_NUMBER, part.quarantine),
    ):
        pieces += [before(number, len(content)), content]
    return pieces
