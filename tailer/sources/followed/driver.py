"""The connector of a file source with ``follow=true``."""

import asyncio
import time
from collections.abc import Set
from concurrent.futures import ThreadPoolExecutor
from typing import Final

from alder.catalog.file_url import FileUrl
from alder.catalog.read_options import ReadOptions
from alder.common_errors import unavailable
from tailer.sources.connector import Connector, ConnectorLog, Target
from tailer.sources.driver import SourceDriver
from tailer.sources.files.links import Links
from tailer.sources.followed.batches import Batches
from tailer.sources.followed.follower import Follower
from tailer.sources.model import ReadLimits

POLL_S: Final = 0.25
_PROBLEMS_SHOWN: Final = 3


class Driver(SourceDriver):
    """The driver of files that grow."""

    def connector(self, targets: Set[Target]) -> Connector:
        return _FollowedFiles(next(iter(targets)), self.limits)


class _FollowedFiles(Connector):
    def __init__(self, target: Target, limits: ReadLimits) -> None:
        self._target = target
        self._url = target.source.url
        self._limits = limits

    async def run(self) -> None:
        source, log = self._target.source, self._target.log
        if source.paused:
            return
        await log.load()
        options = ReadOptions.parse(FileUrl.parse(self._url).options)
        follower = Follower(
            self._url, Batches(options, self._limits), log.state, links=Links.of(source)
        )
        # With one thread, the files are closed only after a cancelled read has ended.
        thread = ThreadPoolExecutor(1, "followed-files")
        try:
            while True:
                await self._poll(follower, log, thread)
                await asyncio.sleep(POLL_S)
        except OSError as error:
            raise unavailable(f"{self._url} can't be read: {error.strerror or error}") from error
        finally:
            thread.submit(follower.close)
            thread.shutdown(wait=False)

    async def _poll(
        self, follower: Follower, log: ConnectorLog, thread: ThreadPoolExecutor
    ) -> None:
        loop, begun_s, batches = asyncio.get_running_loop(), time.monotonic(), follower.poll()
        while batch := await loop.run_in_executor(thread, lambda: next(batches, None)):
            await log.append(*batch)
            self._report(follower)
        self._report(follower)
        if follower.is_current:
            self._target.current_at_s = begun_s

    def _report(self, follower: Follower) -> None:
        self._target.problem = "; ".join(follower.problems[:_PROBLEMS_SHOWN])
        self._target.warning = follower.warning
        self._target.backlog_bytes = follower.unread_bytes()
