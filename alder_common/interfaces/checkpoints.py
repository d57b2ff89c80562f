"""The interface for copying the data of a running node."""

from collections.abc import AsyncGenerator
from typing import Final, Protocol

from alder.v1 import backup_pb2

CONTROLLER: Final = ""
"""The node id that means the controller in a checkpoint request."""


class CheckpointClient(Protocol):
    """The interface for taking and reading checkpoints, point-in-time copies of a node's data.

    A node serves its own checkpoints. An aggregator forwards the calls to any node.
    """

    def hold(
        self, request: backup_pb2.HoldCheckpointRequest, timeout_s: float | None = None
    ) -> AsyncGenerator[backup_pb2.HoldCheckpointResponse]:
        """Takes a checkpoint and yields its description.

        The checkpoint is kept until the generator is closed.
        """
        ...

    async def read_chunk(
        self, request: backup_pb2.ReadChunkRequest, timeout_s: float | None = None
    ) -> backup_pb2.ReadChunkResponse:
        """Reads a chunk of a checkpoint that :meth:`hold` keeps."""
        ...
