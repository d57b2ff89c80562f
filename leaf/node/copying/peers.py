"""Requests to the leaves from which replicas are copied. Every request has a timeout."""

import asyncio
from collections.abc import Awaitable
from contextlib import aclosing, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final, Protocol

from alder.catalog.model import Collection
from alder.common_errors import unavailable
from alder.errors import AlderError, Reason
from alder.v1 import backup_pb2, leaf_pb2, proof_pb2
from alder_common.backup.pieces import receive
from alder_common.backup.transfer import Tell
from alder_common.interfaces.checkpoints import CheckpointClient
from alder_common.interfaces.tiers import NodeDirectory
from leaf.node.placement import ShardKey
from leaf.shard.scrub import FORMATS

READ_BYTES_PER_S_MIN: Final = 20 << 20
"""The slowest expected disk rate of a peer, by which timeouts grow with a replica's size.

A peer sends nothing while it flushes or checks the replica.
"""


class Peers(NodeDirectory, Protocol):
    """Provides clients for other leaves."""

    def checkpoints(self, node_id: str) -> CheckpointClient:
        """A leaf's checkpoint client. Raises UNAVAILABLE if the leaf is not in the catalog."""
        ...


@dataclass(frozen=True, slots=True)
class PeerReplica:
    """A client for a replica on a peer leaf. Methods raise AlderError."""

    peers: Peers
    leaf: str
    key: ShardKey
    timeout_s: float

    async def report(self, revision: int) -> tuple[leaf_pb2.ReplicaReport, list[leaf_pb2.Fragment]]:
        """Fetches the replica's state, and the fragments that recently ran on the peer leaf.

        Raises AlderError(UNAVAILABLE) if the replica is missing or can't serve queries yet.
        """
        request = leaf_pb2.ReplicasRequest(
            revision=revision, collection_id=self.key[0], with_fragments=True
        )
        while True:
            response = await self._in_time(self.peers.leaf(self.leaf).replicas(request))
            report = next((one for one in response.replicas if one.shard == self.key[1]), None)
            if report is not None and not report.incomplete:
                return report, list(response.fragments)
            if report is None or request.wait_ms:
                why = "is not on that leaf" if report is None else report.incomplete
                raise unavailable(f"shard {self.key[1]} {why}")
            # If the replica is being built, the peer responds as soon as it is done.
            request.wait_ms = round(self.timeout_s * 1_000 / 4)

    async def fetch(self, target: Path, size_bytes: int, tell: Tell, scrub: bool) -> bool:
        """Downloads a fresh checkpoint of the replica into the new directory ``target``.

        If the flag ``scrub`` is set, the peer is asked to scrub the checkpoint (check it for
        damage) during the transfer. Returns True if this leaf can skip its own scrub: the peer
        found no damage, and uses the same format versions as this leaf.
        """
        client = self.peers.checkpoints(self.leaf)
        request = backup_pb2.HoldCheckpointRequest(node_id=self.leaf, with_data=True, scrub=scrub)
        request.shards.add(collection_id=self.key[0], shard=self.key[1], complete=True)
        async with aclosing(client.hold(request)) as held:
            await self._in_time(anext(held, None), size_bytes)

            async def next_piece() -> backup_pb2.FilePiece:
                response = await self._in_time(anext(held, None))
                if response is None or not response.HasField("piece"):
                    raise unavailable("the peer ended the file transfer early")
                return response.piece

            await receive(next_piece, target, tell)
            # All files have arrived, so if the peer fails now, this leaf just scrubs them itself.
            with suppress(AlderError):
                last = await self._in_time(anext(held, None), size_bytes)
                return last is not None and last.sound_in == FORMATS
        return False

    async def have_checked(self, collection: Collection, size_bytes: int) -> None:
        """Asks the peer to check its replica and to repair any damage. Never raises."""
        request = proof_pb2.CheckStoredRequest(
            collection=collection.name, collection_id=self.key[0], shard=self.key[1]
        )
        with suppress(AlderError):
            await self._in_time(self.peers.prover(self.leaf).check_stored(request), size_bytes)

    async def _in_time[T](self, call: Awaitable[T], size_bytes: int = 0) -> T:
        timeout_s = self.timeout_s + size_bytes / READ_BYTES_PER_S_MIN
        try:
            async with asyncio.timeout(timeout_s):
                return await call
        except TimeoutError as error:
            raise AlderError(Reason.DEADLINE, f"no response within {timeout_s:.0f} s") from error
