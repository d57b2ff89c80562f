"""Runs blocking calls to the log's store on worker threads. Reopens the store after a failure.

After a failed write the state on disk is unknown, so no offset can be assigned safely. Writes are
rejected until the store has been reopened and its state has been read.
"""

import asyncio
import logging
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

from alder.common_errors import unavailable
from alder.errors import AlderError, Reason
from alder_log.place import Place, Recovered, Refusal, Storage
from alder_log.settings import LogSettings

logger = logging.getLogger(__name__)


class LogDisk:
    """Async access to the store, with one writer thread and several reader threads.

    The caller must serialize writing, opening and closing.
    """

    def __init__(self, place: Place, settings: LogSettings) -> None:
        self.failure: AlderError | None = None
        """The error after which the store must be reopened, if any."""
        self.shortage: AlderError | None = None
        """The error to report while the disk has too little free space, if any."""
        self._place = place
        self._settings = settings
        self._storage: Storage | None = None
        self._writer = ThreadPoolExecutor(1, thread_name_prefix="log-writer")

    async def open(self) -> Recovered:
        """Opens the store and reads its topics. Raises AlderError(UNAVAILABLE, CORRUPT)."""
        try:
            self._storage, recovered = await self._on_writer(self._opened)
        except AlderError as error:
            raise self._with_advice(error) from error
        self._readers = ThreadPoolExecutor(self._place.readers, thread_name_prefix="log-reader")
        return recovered

    async def reopen(self) -> Recovered | None:
        """Tries to reopen the store after a failure. Returns None if it still can't be opened."""
        try:
            await self._on_writer(lambda: self._place.check_reopening(self._storage))
            with suppress(AlderError):
                await self._close_store()
            recovered = await self.open()
        except AlderError as error:
            self.fail(error)
            return None
        self.failure = None
        logger.info("the log takes records again")
        return recovered

    async def close(self) -> None:
        """Closes the store. Acknowledged records are on disk even if closing fails."""
        try:
            await self._close_store()
        except AlderError as error:
            logger.warning("the log did not close cleanly: %s", error)
        self._writer.shutdown()

    async def read[Result](self, work: Callable[[Storage], Result]) -> Result:
        """Runs ``work`` on a reader thread. Raises AlderError(UNAVAILABLE, CORRUPT)."""
        try:
            loop = asyncio.get_running_loop()
            return await loop.run_in_executor(self._readers, work, self._open())
        except AlderError as error:
            if error.reason is not Reason.CORRUPT or self._storage is None:
                raise
            raise self._with_advice(error) from error

    async def write[Result](self, work: Callable[[Storage], Result]) -> Result:
        """Runs ``work`` on the writer thread. Raises Refusal, AlderError(UNAVAILABLE, CORRUPT)."""
        if self.failure is not None:
            raise self.failure.with_traceback(None)
        storage = self._open()
        try:
            return await self._on_writer(lambda: work(storage))
        except Refusal:
            raise
        except AlderError as error:
            raise self.fail(self._with_advice(error)) from error
        except Exception as error:
            logger.exception("a write of the log failed")
            raise self.fail(AlderError(Reason.INTERNAL, repr(error))) from error

    async def check_free_space(self) -> None:
        """Updates :attr:`shortage` from the free disk space.

        The log rejects appends during a shortage, to leave space for the catalog and for
        compactions.
        """
        free_bytes_min = self._settings.disk_free_bytes_min
        try:
            shortage = await self._on_writer(lambda: self._place.shortage(free_bytes_min))
        except OSError:
            return  # The next write reports the cause.
        if not shortage:
            if self.shortage is not None:
                logger.info("the disk of the log has enough free space again")
            self.shortage = None
        elif self.shortage is None:
            self.shortage = self._unavailable(shortage)
            logger.error("%s", self.shortage)

    def _opened(self) -> tuple[Storage, Recovered]:
        storage = self._place.open()
        try:
            return storage, storage.recover()
        except AlderError:
            with suppress(AlderError):
                storage.close()
            raise

    async def _close_store(self) -> None:
        storage, self._storage = self._storage, None
        if storage is not None:
            await self._on_writer(self._readers.shutdown)
            await self._on_writer(storage.close)

    def _open(self) -> Storage:
        if self._storage is None:
            raise (self.failure or closed()).with_traceback(None)
        return self._storage

    def fail(self, error: AlderError) -> AlderError:
        """Rejects writes until the store is reopened. Returns the error that they get."""
        failure = error if error.reason is Reason.CORRUPT else self._unavailable(error.message)
        if self.failure is None or self.failure.reason is not failure.reason:
            logger.error("%s", failure)
        self.failure = failure
        return failure

    def _unavailable(self, why: str) -> AlderError:
        message = (
            "the log takes no records for now; appends will be accepted again as soon as this "
            f"problem is solved: {why}"
        )
        return AlderError(Reason.UNAVAILABLE, message, self._settings.retry_s)

    def _with_advice(self, error: AlderError) -> AlderError:
        if error.reason is not Reason.CORRUPT:
            return error
        return AlderError(
            Reason.CORRUPT, f"{self._place.damage_advice()} ({error.message})", **error.metadata
        )

    async def _on_writer[Result](self, work: Callable[[], Result]) -> Result:
        return await asyncio.get_running_loop().run_in_executor(self._writer, work)


def closed() -> AlderError:
    """The error for a call that arrives while the server is stopping."""
    return unavailable("the log is closed, because its server is stopping; try again")
