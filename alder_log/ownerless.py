"""Lets a user resume a producer whose progress was stored without a user.

Such progress was written by version 0.2.0 or earlier, or while authentication was off. The log
can't know which user it belongs to. If it ignored the progress, a producer that resumes would store
duplicates. If it trusted the progress, it would skip the records of another user who chose the same
name. So each user may continue from a copy of it, but the log skips a record only with evidence
that the sender is the original producer.
"""

import re
from collections.abc import Sequence
from typing import Final

import pyarrow as pa

from alder.errors import AlderError, Reason
from alder.v1 import log_pb2
from alder_log.appending import Payload
from alder_log.producers import Producer
from alder_log.reading import Reads

_GENERATED_NAME: Final = re.compile(
    r"[0-9a-f]{12}4[0-9a-f]{3}[89ab][0-9a-f]{15}|http-[0-9a-f]{64}|ingest-.+-[0-9a-f]{16,}-[0-9]+"
)
"""Names that Alder generates: a random UUID, or a hash of the user or of the file that is sent."""


async def check_resumes(
    earlier: Producer,
    topic: str,
    request: log_pb2.AppendRequest,
    payloads: Sequence[Payload],
    reads: Reads,
) -> None:
    """Raises AlderError(CONFLICT) unless the request may continue from ownerless progress."""
    if not earlier.stored(request.sequence, sum(one.records for one in payloads)):
        return
    if _GENERATED_NAME.fullmatch(request.producer):
        return
    sent = [value for one in payloads for value in one.table["value"].to_pylist()]
    # Only the offsets of the producer's newest batch are known.
    first = max(request.sequence, earlier.last_sequence)
    repeated = sent[first - request.sequence : earlier.next_sequence - request.sequence]
    offset = earlier.ends[earlier.last_partition] - (earlier.next_sequence - first)
    if repeated and await _log_has(reads, topic, earlier.last_partition, offset, repeated):
        return
    raise AlderError(
        Reason.CONFLICT,
        f"nothing was stored: the log has {earlier.next_sequence} records of a producer named "
        f"{request.producer!r}, but did not record which user sent them; if they are yours, resume "
        f"at {earlier.next_sequence}, otherwise start at 0 under another producer name",
        next_sequence=str(earlier.next_sequence),
    )


async def _log_has(
    reads: Reads, topic: str, partition: int, offset: int, values: list[bytes]
) -> bool:
    """True if the log has these values at consecutive offsets; False if they were trimmed."""
    while values:
        request = log_pb2.ReadRequest(
            topic=topic, partition=partition, offset=offset, size_bytes_max=1 << 20
        )
        try:
            read = await reads.read(request)
        except AlderError as error:
            if error.reason is Reason.OUT_OF_RANGE:
                return False
            raise
        if not read.records:
            return False
        found = pa.ipc.open_stream(read.records).read_all()["value"][: len(values)].to_pylist()
        if found != values[: len(found)]:
            return False
        offset, values = offset + len(found), values[len(found) :]
    return True
