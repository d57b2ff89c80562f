"""Checks a checkpoint for damage while it is sent, so that the receiver can skip its own check."""

from collections.abc import Callable
from concurrent.futures import Executor
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from alder.errors import AlderError
from alder_common.store.links import link_files
from alder_common.store.rocksdb import Store
from leaf.engine.duckdb_pool import Cancellation
from leaf.format import keyspace
from leaf.node.threads import interruptible
from leaf.shard.recovery import outline
from leaf.shard.scrub import FORMATS, Scrub


@dataclass(slots=True)
class SourceScrub:
    """Scrubs (checks for damage) the checkpoints that this leaf sends to other leaves.

    Only one scrub runs at a time, because a leaf that many peers copy from is already busy.
    """

    threads: Executor
    _busy: bool = False

    async def sound_in(self, checkpoint: Path) -> str:
        """Scrubs a checkpoint. Returns this leaf's format versions if all its shards are intact.

        Returns an empty string if there is damage, if the scrub fails, or if another scrub is
        running.
        """
        if self._busy:
            return ""
        self._busy, stop = True, Cancellation()
        try:
            call = partial(_is_intact, checkpoint, stop.check)
            return FORMATS if await interruptible(self.threads, call, stop, None) else ""
        except AlderError, OSError:
            return ""
        finally:
            self._busy = False


def _is_intact(checkpoint: Path, check: Callable[[], None]) -> bool:
    for shard in sorted(checkpoint.glob("*/*")):
        # Opening a store writes a file, which must not end up among the files being sent.
        (links := shard / "scrubbed").mkdir()
        link_files(shard, links)
        store = Store(links, keyspace.FAMILIES, read_only=True)
        if any(Scrub(store, outline(store)[0], shard.name, check).damages_everywhere()):
            return False
    return True
