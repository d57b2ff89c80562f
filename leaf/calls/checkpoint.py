"""Takes checkpoints of a leaf's shards, one shard at a time.

A push to a shard is blocked only while the checkpoint of that same shard is taken.
"""

import math
import time
from collections.abc import Iterator
from concurrent.futures import Executor
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from alder.catalog.positions import PositionVector
from alder.common_errors import unavailable
from alder.v1 import backup_pb2
from leaf.calls.readiness import Readiness
from leaf.format.segment_object import Location
from leaf.node import replica_directory
from leaf.node.open_shards import Shards
from leaf.node.repair import check_complete
from leaf.node.threads import uninterrupted
from leaf.node.tier.checks import as_chunks
from leaf.shard.shard import Shard


@dataclass(slots=True)
class CheckpointCalls:
    """Takes the checkpoints of a leaf's shards, and tracks redrives that could invalidate them."""

    shards: Shards
    readiness: Readiness
    threads: Executor
    storage: str = ""
    """The URL of the leaf's object storage."""
    _redrives: int = 0
    _redriven_s: float = -math.inf

    @contextmanager
    def redriving(self) -> Iterator[None]:
        """Marks a redrive as running for the duration of the ``with`` block.

        A redrive changes several shards, so checkpoints that are taken meanwhile may be
        inconsistent with each other.
        """
        self._redrives += 1
        try:
            yield
        finally:
            self._redrives -= 1
            self._redriven_s = time.monotonic()

    @property
    def since_redrive_s(self) -> float:
        """Seconds since the last redrive ended: 0 while one runs, infinite if there was none."""
        return 0 if self._redrives else time.monotonic() - self._redriven_s

    async def take(
        self, request: backup_pb2.HoldCheckpointRequest, target: Path
    ) -> backup_pb2.Checkpoint:
        """Writes checkpoints of the shards to ``target``, in the layout of a leaf's directory.

        Raises OSError, or AlderError if a shard is not open or can't be copied.
        """
        checkpoint = backup_pb2.Checkpoint()
        wanted = {(one.collection_id, one.shard): one.complete for one in request.shards}
        for key, complete in sorted(wanted.items()):
            self.readiness.check_open()
            await self.readiness.wait_for_shards(key[0], [key[1]])
            with self.shards.using([key]) as held:
                shard, collection = held.get(key), self.shards.collection(key)
                if shard is None or collection is None:
                    raise self.shards.refusal([key]) or unavailable(
                        f"shard {key[1]} of {collection.name if collection else 'a collection'} is "
                        "not open; try again, and see alder status if this lasts"
                    )
                if complete:
                    check_complete(held)
                directory = "/".join(shard.path.parts[-2:])
                at, objects = await uninterrupted(
                    self.threads, partial(_copy, shard, target, directory)
                )
            checkpoint.parts.add(
                directory=directory,
                topic=collection.log_topic,
                positions=at.to_proto(),
                objects=as_chunks(objects),
                storage=self.storage if objects else "",
            )
        checkpoint.since_redrive_s = self.since_redrive_s
        return checkpoint


def _copy(shard: Shard, root: Path, directory: str) -> tuple[PositionVector, list[Location]]:
    target = root / directory
    target.parent.mkdir(exist_ok=True)
    view = shard.checkpoint_view(target)
    if origin := replica_directory.noted_origin(shard.path):
        replica_directory.note_origin(target, int(origin))
    if objects := [one.blocks.location for one in view.segments if one.blocks.location]:
        replica_directory.note_objects(root, shard.path, (one.name for one in objects))
    return view.positions, objects
