"""The interface for copying the data of a running node."""

from collections.abc import AsyncGenerator
from typing import Final, Protocol

from alder.v1 import backup_pb2

CONTROLLER: Final = ""
"""The node id that means the controller in a checkpoint request."""


class CheckpointClient(Protocol):
    """The checkpoints of a node, or of all nodes behind an aggregator."""

    def hold(
        self, request: backup_pb2.HoldCheckpointRequest, timeout_s: float | None = None
    ) -> AsyncGenerator[backup_pb2.HoldCheckpointResponse, None]:
        """Takes a checkpoint, describes it, and keeps it until the generator is closed."""
        ...

    async def read_chunk(
        self, request: backup_pb2.ReadChunkRequest, timeout_s: float | None = None
    ) -> backup_pb2.ReadChunkResponse:
        """Reads a chunk of a checkpoint that :meth:`hold` keeps."""
        ...
