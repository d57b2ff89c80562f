"""Connectors copy a source that can't be replayed into the log of its collection.

Each append stores the state from which the connector resumes, atomically with the records. The log
refuses an append that does not follow the stored state. Records are therefore appended exactly
once, whichever process is killed, and even if two tailers run the same connector for a moment.
"""

from abc import ABC, abstractmethod
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from dataclasses import dataclass
from itertools import zip_longest
from typing import Final

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray

from alder.catalog.model import Collection
from alder.catalog.sources import Source
from alder.catalog.table_copy import TableCopy
from alder.common_errors import unavailable, unsupported
from alder.conversion import log_records
from alder.conversion.arrow_ipc import from_bytes, to_bytes
from alder.errors import AlderError, Reason
from alder.v1 import catalog_pb2, log_pb2, tailer_pb2
from alder_common.interfaces.tiers import LogClient

BATCH_BYTES: Final = 2 << 20
"""The size that a connector's appends should stay near, because the log does not split them."""
_TIMEOUT_S: Final = 30.0
FindErased = Callable[[pa.Array, str | None], NDArray[np.bool_] | None]
"""Given documents and their declared types, a mask of those with an erased key. It blocks."""


class ConnectorLog:
    """The log, as one connector sees it. After an error, :meth:`load` must be called again."""

    def __init__(self, log: LogClient, topic: str, topic_id: str, source: str) -> None:
        self._log = log
        self._topic = topic
        self._topic_id = topic_id
        self._source = source
        self._sequence = 0
        self.state = b""
        """The state of the last append; empty before the first."""
        self.end = 0
        """The offset after the last append."""

    async def load(self) -> None:
        """Fetches the stored state. Raises AlderError."""
        request = log_pb2.ProducerRequest(topic=self._topic, producer=self._source, connector=True)
        stored = await self._log.producer(request, _TIMEOUT_S)
        self._sequence, self.state = stored.next_sequence, stored.connector_state
        self.end = max((one.next_offset for one in stored.token.positions), default=0)

    async def read(self, offsets: Sequence[int]) -> AsyncIterator[tuple[int, bytes]]:
        """Yields the offsets and values of records that it has appended. Raises AlderError."""
        first, values = 0, pa.array([], pa.binary())
        for offset, following in zip_longest(offsets, offsets[1:], fillvalue=-1):
            if not first <= offset < first + len(values):
                size_bytes = BATCH_BYTES if following == offset + 1 else 1
                first, values = offset, await self._values_from(offset, size_bytes)
            yield offset, values[offset - first].as_py()

    async def _values_from(self, offset: int, size_bytes: int) -> pa.ChunkedArray:
        request = log_pb2.ReadRequest(
            topic=self._topic, topic_id=self._topic_id, offset=offset, size_bytes_max=size_bytes
        )
        try:
            response = await self._log.read(request, _TIMEOUT_S)
        except AlderError as error:
            if error.reason is not Reason.OUT_OF_RANGE:
                raise
        else:
            if response.offset == offset and (records := response.records):
                return from_bytes(records)[log_records.VALUE]
        raise unavailable(
            f"the log has lost the record at offset {offset}, which the source needs in order to "
            "continue; create the collection again"
        )

    async def has_other_partitions(self) -> bool:
        """True if a partition to which no connector appends has had records. Raises AlderError."""
        found = await self._log.offsets(log_pb2.OffsetsRequest(topic=self._topic), _TIMEOUT_S)
        return any(one.partition and one.end_offset for one in found.partitions)

    async def append(self, records: pa.Table | None, state: bytes) -> int:
        """Stores records and state durably, and returns the next offset of the log's partition 0.

        ``records`` has the columns of :mod:`alder.conversion.log_records`. Raises AlderError.
        """

        async def messages() -> AsyncIterator[log_pb2.AppendRequest]:
            yield log_pb2.AppendRequest(
                topic=self._topic,
                topic_id=self._topic_id,
                records=to_bytes(records) if records else b"",
                producer=self._source,
                sequence=self._sequence,
                connector_state=state,
            )

        response = await self._log.append(messages(), _TIMEOUT_S)
        self._sequence, self.state = self._sequence + 1, state
        self.end = response.token.positions[0].next_offset
        return self.end


@dataclass(eq=False, slots=True)
class Target:
    """A source of a collection, for which a connector appends.

    ``collection`` and ``source`` follow the catalog. The rest appears in the status and metrics.
    """

    collection: Collection
    source: Source
    log: ConnectorLog
    declare: Callable[[TableCopy], Awaitable[Collection]]
    """Stores a copy of a table in the catalog, and returns the collection that reads it.

    That replaces the serving one once it has indexed the snapshot. Raises AlderError.
    """
    allow_deletions: Callable[[], Awaitable[object]]
    """Prepares the collection for its first deletion record. Raises AlderError."""
    add_conventions: Callable[[catalog_pb2.AddConventionsRequest], Awaitable[object]]
    """Stores how files were read. Raises AlderError."""
    find_erased: FindErased = lambda *_: None
    other_tables: Callable[[], list[Target]] = list
    """New targets for the other lake tables of its collection."""
    problem: str = ""
    """Why it makes no progress. A failed run sets this, and a run clears it once it works."""
    warning: str = ""
    """What an operator should know, although the connector makes progress."""
    activity: str = ""
    """Long work in progress, such as a snapshot."""
    backlog_bytes: int | None = None
    """What the source has to keep because it is not in the log yet."""
    current_at_s: float | None = None
    """The log has everything that the source had at this monotonic time."""


class Connector(ABC):
    """Appends for its targets. Only that of a database has several, which come and go."""

    @abstractmethod
    async def run(self) -> None:
        """Runs until cancelled, also for paused targets. After an error it is called again."""

    def notify(self) -> None:  # noqa: B027
        """Says that the targets or their sources have changed."""

    async def release(self) -> None:  # noqa: B027
        """Frees what the source holds for this stopped connector. Raises AlderError."""

    async def find_commit(
        self, target: Target, request: tailer_pb2.FindCommitRequest
    ) -> tailer_pb2.FindCommitResponse:
        """Waits for a point between two transactions of a database."""
        raise unsupported(f"the source {request.source} has no log sequence numbers")
