"""Predicts which appended records a tailer will quarantine, so that their sender learns of it.

A screen vouches for nearly all records at a fraction of the cost of decoding them. Only the others
go through a tailer's row builder, which gives the same reasons as the quarantine will have.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Final

import pyarrow as pa

from alder.catalog.model import Collection, Snapshot
from alder.conversion import log_records
from alder_common.lru import LruCache
from tailer.rows.screening import Screen
from tailer.rows.trial import Trials
from tailer.settings import TailerSettings

logger = logging.getLogger(__name__)
_FEW_DOCUMENTS: Final = 16
"""So many are screened at once. More are screened in a task, while the log writes them."""
_ON_LOOP_BYTES_MAX: Final = 256 << 10
"""Screening so many bytes on the event loop takes about as long as handing them to a thread."""
_SCREENS_MAX: Final = 256


class Predictor:
    """Predicts rejections for any collection. Its methods may run on several threads."""

    def __init__(self, settings: TailerSettings) -> None:
        self.trials: Final = Trials(settings)
        self._limits = settings.decode
        self._screens: LruCache[int, tuple[Collection, Screen]] = LruCache(_SCREENS_MAX)

    def screen(self, collection: Collection) -> Screen:
        """The screen for the collection's current settings."""
        known = self._screens.get(collection.collection_id)
        if known is None or known[0] is not collection:
            known = collection, Screen(collection, self._limits)
            self._screens.put(collection.collection_id, known)
        return known[1]

    def rejected(self, collection: Collection, documents: Sequence[bytes]) -> dict[int, str]:
        """The reason for each document that would go to quarantine, by its index."""
        if not (rows := self.screen(collection).doubtful(documents)):
            return {}
        return self.trials.rejected(collection, log_records.table_of(documents), rows)


class AppendInspector:
    """Implements :class:`alder_log.appending.Inspector`. Use it on the log's event loop.

    Trials have a thread of their own, so one sender's bad records don't delay the good records of
    others.
    """

    def __init__(self, snapshot: Callable[[], Snapshot], settings: TailerSettings) -> None:
        self._snapshot = snapshot
        self._predictor = Predictor(settings)
        self._screening = ThreadPoolExecutor(2, "alder-screen")
        self._trying = ThreadPoolExecutor(1, "alder-trial")

    def __call__(
        self, name: str, records: pa.Table | list[bytes]
    ) -> Awaitable[Mapping[int, str]] | None:
        """Starts to check the records of the collection ``name``; None if all are accepted."""
        if (collection := self._snapshot().collections.get(name)) is None:
            return None
        screen = self._predictor.screen(collection)
        is_few = isinstance(records, list) and len(records) <= _FEW_DOCUMENTS
        if is_few and not screen.doubtful(records):
            return None
        return asyncio.ensure_future(self._rejected(collection, screen, records))

    def close(self) -> None:
        """Ends the threads once their current work is done."""
        for threads in self._screening, self._trying:
            threads.shutdown(wait=False, cancel_futures=True)

    async def _rejected(
        self, collection: Collection, screen: Screen, records: pa.Table | list[bytes]
    ) -> Mapping[int, str]:
        run = asyncio.get_running_loop().run_in_executor
        try:
            if isinstance(records, list) or records.get_total_buffer_size() <= _ON_LOOP_BYTES_MAX:
                rows = screen.doubtful(records)
            else:
                rows = await run(self._screening, screen.doubtful, records)
            if rows:
                table = log_records.table_of(records) if isinstance(records, list) else records
                trials = self._predictor.trials
                return await run(self._trying, trials.rejected, collection, table, rows)
        except Exception:
            # The records are being stored, so an error would make their sender repeat them.
            logger.exception("the records of an append to %s can't be checked", collection.name)
        return {}
