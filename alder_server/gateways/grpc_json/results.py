"""Converts the Arrow responses of queries and subscriptions to messages with JSON rows."""

from collections.abc import Sequence
from typing import Final, NamedTuple, cast

import numpy as np
import pyarrow as pa

from alder.client.results import token_of
from alder.v1 import json_pb2, query_pb2
from alder_server.gateways import row_text
from alder_server.gateways.pieces import Pieces

ROWS_BYTES_MAX: Final = 1 << 20
"""The size of the rows in one message. Most gRPC libraries refuse a message above 4 MiB."""
_FRAMING_BYTES: Final = 4
"""The tag and the length that protobuf adds to a row."""


class ResultWriter:
    """Converts the messages of one query's result, in their order."""

    def __init__(self) -> None:
        self._pieces = Pieces()
        self._has_sent_columns = False

    def write(self, response: query_pb2.ExecuteResponse) -> list[json_pb2.JsonExecuteResponse]:
        """Returns the messages for the rows that are complete. Raises AlderError(UNSUPPORTED)."""
        is_last = response.HasField("trailer")
        table = self._pieces.add(response.arrow, is_last)
        if table is None:
            return []
        rows = row_text.json_objects(table)
        messages = [
            json_pb2.JsonExecuteResponse(rows=_as_strings(rows[begin:end]))
            for begin, end in _split(rows)
        ]
        if not self._has_sent_columns:
            add_columns(messages[0], row_text.describe_columns(table.schema))
            self._has_sent_columns = True
        if is_last:
            messages[-1].trailer.CopyFrom(_trailer(response.trailer))
        return messages


class ChangeMessages(NamedTuple):
    """A part of a batch as messages with only rows. Subscribers share them unchanged."""

    columns: row_text.Columns
    messages: list[json_pb2.JsonSubscribeResponse]
    size_bytes: int


def encode_changes(table: pa.Table) -> ChangeMessages:
    """Converts a part of a subscription's batch. Raises AlderError(UNSUPPORTED)."""
    columns, removed, added = row_text.json_changes(table)
    rows, first_added = removed + added, len(removed)
    messages = [
        json_pb2.JsonSubscribeResponse(
            removed=_as_strings(removed[begin:end]),
            added=_as_strings(rows[max(begin, first_added) : end]),
        )
        for begin, end in _split(rows)
    ]
    return ChangeMessages(columns, messages, sum(one.ByteSize() for one in messages))


def add_columns(
    message: json_pb2.JsonExecuteResponse | json_pb2.JsonSubscribeResponse,
    columns: row_text.Columns,
) -> None:
    """Describes the columns of the result in a message."""
    for column in columns:
        message.columns.add(**column)


def _as_strings(rows: list[bytes]) -> list[str]:
    """Protobuf takes UTF-8 bytes for a string field, which saves decoding each row."""
    return cast("list[str]", rows)


def _split(rows: Sequence[bytes]) -> list[tuple[int, int]]:
    """The range of rows for each message. There is a message even without rows."""
    ends = np.cumsum(np.fromiter(map(len, rows), np.int64, len(rows)) + _FRAMING_BYTES)
    ranges, begin = [], 0
    while begin < len(rows):
        before = ends[begin - 1] if begin else 0
        end = max(int(np.searchsorted(ends, before + ROWS_BYTES_MAX, side="right")), begin + 1)
        ranges.append((begin, end))
        begin = end
    return ranges or [(0, 0)]


def _trailer(trailer: query_pb2.ExecuteTrailer) -> json_pb2.JsonTrailer:
    return json_pb2.JsonTrailer(
        query_id=trailer.query_id,
        rows=trailer.rows,
        positions=str(token_of(trailer)),
        warnings=trailer.warnings,
        stale_us=trailer.stale_us,
        quarantined=trailer.quarantined,
        shards_missing=[
            f"shard {missing.shard} of {read.collection}: {missing.reason}"
            for read in trailer.collections
            for missing in read.shards_missing
        ],
    )
