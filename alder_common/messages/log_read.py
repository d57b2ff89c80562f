"""Passes log records to a reader without copying them.

The records can be megabytes. A protobuf message would copy them on assignment and on each access,
while holding the GIL. So the log returns a :class:`Read`, which only references the records.
Between processes it is the message ``ReadResponse`` (``log.proto``), written and parsed here.
"""

from dataclasses import dataclass

from alder.v1 import log_pb2
from alder_common.messages.wire_format import before, first_field


@dataclass(frozen=True, slots=True)
class Read:
    """The result of a log read: the fields of ``ReadResponse``, without copying the records.

    ``records`` is an Arrow IPC stream, or empty.
    """

    offset: int
    records: bytes | memoryview
    end_offset: int
    waited_us: int = 0
    generation: int = 0
    commits_revision: int = 0

    def SerializeToString(self) -> bytes:
        """Serializes the read as a ``ReadResponse``, with the records as the first field."""
        rest = log_pb2.ReadResponse(
            offset=self.offset,
            end_offset=self.end_offset,
            waited_us=self.waited_us,
            generation=self.generation,
            commits_revision=self.commits_revision,
        )
        head = before(log_pb2.ReadResponse.RECORDS_FIELD_NUMBER, len(self.records))
        return b"".join((head, self.records, rest.SerializeToString()))


ReadFields = Read | log_pb2.ReadResponse
"""The result of a read in either form. Both have the same fields."""


def parsed_read(message: bytes) -> ReadFields:
    """Parses a ``ReadResponse``. The records are not copied if they are its first field."""
    parts = first_field(log_pb2.ReadResponse.RECORDS_FIELD_NUMBER, memoryview(message))
    if parts is None or (rest := log_pb2.ReadResponse.FromString(bytes(parts[1]))).records:
        return log_pb2.ReadResponse.FromString(message)
    return Read(
        rest.offset,
        parts[0],
        rest.end_offset,
        rest.waited_us,
        rest.generation,
        rest.commits_revision,
    )
