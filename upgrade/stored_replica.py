"""A closed replica as the steps see it, with a way to rewrite its entries that survives a crash."""

import logging
import shutil
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Final

from alder.catalog.model import Collection
from alder.common_errors import unavailable
from alder_common.interfaces.tiers import MakeDocumentColumns
from alder_common.logs.repeats import ALWAYS
from alder_common.store.rocksdb import Store, prefix_end
from leaf.format import keyspace
from leaf.reshard.parent import in_chunks
from leaf.shard.recovery import Recovered
from leaf.snapshot.view import ShardView

logger = logging.getLogger(__name__)
PROGRESS_PREFIX: Final = b"upgrade:"
"""The prefix of the metadata keys that say how far each task of the running step has come."""
PROGRESS_INTERVAL_S: Final = 2.0
Entries = Mapping[bytes, bytes]


@dataclass(slots=True)
class StoredReplica:
    """An old replica. ``state`` and ``view`` describe it as it was before the running step."""

    name: str
    collection: Collection
    store: Store
    state: Recovered
    view: ShardView
    documents: MakeDocumentColumns
    _reported_s: float = field(default_factory=time.monotonic)

    def check_free_space(self, needed_bytes: int) -> None:
        """Raises AlderError(UNAVAILABLE) unless the disk has so much free space."""
        free_bytes = shutil.disk_usage(self.store.path).free
        if free_bytes < needed_bytes:
            raise unavailable(
                f"the upgrade of {self.name} needs {needed_bytes / 1e6:,.1f} MB of free space in "
                f"{self.store.path}, which has {free_bytes / 1e6:,.1f} MB; free up space, and the "
                "upgrade continues"
            )

    def report(self, task: str, done: int, total: int) -> None:
        """Logs the progress of a task, at most once in ``PROGRESS_INTERVAL_S``."""
        if time.monotonic() - self._reported_s >= PROGRESS_INTERVAL_S:
            self._reported_s = time.monotonic()
            message = "upgrading %s: %s, %d of about %d"
            logger.info(message, self.name, task, done, max(done, total), extra=ALWAYS)

    def rewrite(
        self, task: str, family: str, prefix: bytes, convert: Callable[[Entries], Entries]
    ) -> None:
        """Converts the values whose keys have a prefix, each exactly once.

        A batch also stores its last key, so that the task resumes behind that key after a crash.
        """
        store, progress_key = self.store, PROGRESS_PREFIX + task.encode()
        last_key = store.get(keyspace.META, progress_key)
        begin = prefix if last_key is None else last_key + b"\0"
        done = 0
        for entries in in_chunks(store.scan(family, begin, prefix_end(prefix))):
            batch = store.batch()
            batch.put_all(family, convert(entries))
            batch.put(keyspace.META, progress_key, next(reversed(entries)))
            store.write(batch)
            done += len(entries)
            self.report(task, done, self.view.rows_stored)
