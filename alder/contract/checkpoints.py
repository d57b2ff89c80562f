"""The protocol by which copies of a running node's data are taken."""

from collections.abc import AsyncGenerator
from typing import Final, Protocol

from alder.v1 import backup_pb2

CONTROLLER: Final = ""
"""Stands for the controller where a request names a node."""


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
        """A chunk of a checkpoint that is held."""
        ...
