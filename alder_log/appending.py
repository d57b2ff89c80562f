"""Splits an append call into payloads, and tracks each payload until it is durable.

A payload is a batch of records for one partition.
"""

from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from itertools import chain, groupby
from operator import attrgetter
from typing import Final

import numpy as np
import pyarrow as pa

from alder.catalog.model import LOG_SOURCE
from alder.common_errors import invalid, over_limit
from alder.conversion import log_records
from alder.conversion.documents import MESSAGE_RECORDS_MAX, SMALL_BYTES_MAX
from alder.conversion.rejections import Rejections, to_proto
from alder.errors import AlderError
from alder.v1 import common_pb2, log_pb2
from alder_log.budget import ByteBudget
from alder_log.records import joined
from alder_log.settings import LogSettings
from alder_log.topics import Partition

ANY_PARTITION: Final = -1
Inspection = Awaitable[Mapping[int, str]]
"""Results in the reason for each record of a payload that will go to quarantine, by its index."""
Inspector = Callable[[str, pa.Table | list[bytes]], Inspection | None]
"""Starts to inspect the content of a payload for a topic. Returns None if it rejects nothing."""


@dataclass(frozen=True, slots=True)
class Payload:
    """A batch of appended records for one partition. All of them are stored in the same block.

    ``content`` holds the records, in the form that ``alder.conversion.log_records.decode`` returns.
    A few plain documents stay a list, so that a whole block of them needs only one table.
    ``size_bytes`` is the number of bytes that the payload reserves in a ``ByteBudget`` until it is
    written. This number is never 0. If a budget has no reserved bytes, then no payload is waiting.
    """

    content: pa.Table | list[bytes] = field(repr=False)
    size_bytes: int

    @property
    def table(self) -> pa.Table:
        """The records as an Arrow table."""
        return table_of([self])

    @property
    def records(self) -> int:
        """Number of records. Only a connector's payload can have none."""
        return len(self.content)

    @property
    def has_types(self) -> bool:
        """True if the table has the optional column for value types that JSON can't express."""
        content = self.content
        return not isinstance(content, list) and log_records.TYPES.name in content.column_names


def table_of(payloads: Iterable[Payload]) -> pa.Table:
    """Concatenates the records of payloads."""
    tables = []
    for kind, contents in groupby(map(attrgetter("content"), payloads), type):
        if kind is list:
            tables.append(log_records.table_of(list(chain.from_iterable(contents))))
        else:
            tables.extend(contents)
    return joined(tables)


class AppendCall:
    """Tracks the payloads (batches of records) of one append call until they are durable."""

    def __init__(self, call_bytes_max: int) -> None:
        self.budget = ByteBudget(call_bytes_max)
        self.error: AlderError | None = None
        self._records = self._repeated = 0
        self._next_offsets: dict[int, int] = {}
        self._inspected = 0
        self._inspection: tuple[int, Inspection] | None = None
        """The running inspection, after the index of its first record in the call."""
        self._rejections = Rejections()

    async def inspect(self, inspection: Inspection | None, records: int) -> None:
        """Notes the inspection of the next ``records`` records, and waits for the previous one.

        So inspections run while the records are written, and keep few of them in memory.
        """
        previous, first = self._inspection, self._inspected
        self._inspection = None if inspection is None else (first, inspection)
        self._inspected += records
        if previous is not None:
            reasons = await previous[1]
            self._rejections.add(previous[0], reasons, len(reasons))

    def committed(self, ends: Mapping[int, int], records: int, repeated: int = 0) -> None:
        """Notes that a batch of records is durable.

        ``ends`` maps each partition to its next offset. The position token in the response is built
        from these offsets.
        """
        self._records += records
        self._repeated += repeated
        self._next_offsets.update(ends)

    def failed(self, error: AlderError) -> None:
        """Notes that a batch of records may not have been written. Keeps only the first error."""
        self.error = self.error or error

    def abandon(self, error: AlderError) -> None:
        """Ends the call with an error, without waiting for the outcome of its payloads."""
        self.failed(error)
        self.budget.give_up()

    def check(self) -> None:
        """Raises the first write error of this append call, if there was one."""
        if self.error is not None:
            raise self.error.with_traceback(None)

    def response(self) -> log_pb2.AppendResponse:
        """Builds the response to the append call. Call it once all records are durable."""
        response = log_pb2.AppendResponse(
            token=token_of(self._next_offsets), records=self._records, repeated=self._repeated
        )
        if self._rejections.count:
            response.quarantined = self._rejections.count
            response.rejections.extend(to_proto(self._rejections.listed))
        return response


def token_of(ends: Mapping[int, int]) -> common_pb2.PositionVector:
    """Builds a position token from a mapping of partitions to their next offsets."""
    token = common_pb2.PositionVector()
    for partition, offset in sorted(ends.items()):
        token.positions.add(source=LOG_SOURCE, partition=partition, next_offset=offset)
    return token


@dataclass(slots=True, eq=False)
class Submission:
    """A batch of records that waits to be written, with its partition and its append call."""

    call: AppendCall = field(repr=False)
    partition: Partition = field(repr=False)
    payload: Payload = field(repr=False)
    producer: bytes = b""
    sequence: int = 0
    """The sequence number that the producer gave to the first record of the payload."""
    connector_state: bytes | None = field(default=None, repr=False)
    repeated: int = 0
    """How many records at the start of the payload were found to be in the log already."""
    check: Callable[[], None] | None = field(default=None, repr=False)
    """Runs just before the write, and may refuse it with AlderError."""
    is_commit: bool = False
    """Readers must see all of the payload's records, or none."""


def payloads(request: log_pb2.AppendRequest, settings: LogSettings) -> list[Payload]:
    """Splits the records of an append message into batches of about ``block_bytes_max`` bytes.

    The message of a connector is not split, because its state describes all of its records.

    Raises AlderError: LIMIT for a message or a record that is too large, INVALID_ARGUMENT for bytes
    that are not an Arrow stream of records.
    """
    if request.documents:
        if request.records:
            raise invalid("an append message has both records and documents; send only one of them")
        if len(request.documents) > MESSAGE_RECORDS_MAX:
            raise over_limit(
                f"an append message has {len(request.documents)} documents, the limit is "
                f"{MESSAGE_RECORDS_MAX}; send them in several messages of one call"
            )
        size_bytes = log_records.request_bytes(request)
        limits = settings.record_bytes_max, settings.message_bytes_max, settings.block_bytes_max
        if size_bytes <= min(2 * SMALL_BYTES_MAX, *limits):
            return [Payload(request.documents[:], size_bytes)]
    data = log_records.as_arrow(request).records
    if len(data) > settings.message_bytes_max:
        raise over_limit(
            f"an append message has {len(data)} bytes, the limit is {settings.message_bytes_max}; "
            "send its records in several messages of one call"
        )
    is_atomic = request.HasField("connector_state") and not request.HasField("commit")
    if is_atomic and not data:
        return [Payload(log_records.SCHEMA.empty_table(), 1)]
    if not data:
        return []
    table = log_records.decode(data)
    if not table.num_rows:
        return []
    # No record is larger than its message.
    may_exceed = len(data) > settings.record_bytes_max
    largest = int(log_records.sizes_bytes(table).max()) if may_exceed else 0
    if largest > settings.record_bytes_max:
        raise over_limit(
            f"a record has {largest} bytes, the limit is {settings.record_bytes_max}; split the "
            "document, or quarantine it: send only its first bytes, and set the field "
            "original_size_bytes"
        )
    if is_atomic or len(data) <= settings.block_bytes_max:
        return [Payload(table, len(data))]
    return list(_pieces(table, settings.block_bytes_max))


def _pieces(table: pa.Table, block_bytes_max: int) -> Iterator[Payload]:
    ends = np.cumsum(log_records.stored_bytes(table))
    begin, begin_bytes = 0, 0
    while begin < len(ends):
        fitting = int(np.searchsorted(ends, begin_bytes + block_bytes_max, side="right"))
        end = max(fitting, begin + 1)
        end_bytes = int(ends[end - 1])
        yield Payload(table.slice(begin, end - begin), end_bytes - begin_bytes)
        begin, begin_bytes = end, end_bytes
