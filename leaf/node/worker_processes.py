"""The worker processes that seal and merge.

Both only compute, and would hold the interpreter lock of the leaf's own process, so that pushes and
queries had to wait.

- Workers that seal start with the leaf, so that a bulk load does not wait for their imports. One
  that dies is replaced.
- Nobody waits for a merge. Each has a process of its own at the lowest priority, which ends with
  the merge and gives its memory back.
- Rows go to a worker in a file that it maps, because a pipe would copy them several times.
- A worker ends by itself when its leaf is gone, even if the leaf was killed.
"""

import asyncio
import logging
import os
import signal
import threading
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import BrokenExecutor, Executor, ProcessPoolExecutor
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from tempfile import NamedTemporaryFile
from typing import Final, ParamSpec, TypeVar

import pyarrow as pa

from alder.catalog.index_settings import IndexSetting
from alder.errors import AlderError, Reason
from alder.runtime.lanes import stopped
from leaf.node.worker_pools import low_priority_pool, merge_pool, seal_pool
from leaf.segment.builder import SealedSegment, seal
from leaf.segment.merge_job import Compute

logger = logging.getLogger(__name__)
P = ParamSpec("P")
T = TypeVar("T")
_ROWS_PREFIX: Final = "sealing-"


class WorkerProcesses:
    """Seals and merges in worker processes, or in an executor that is given."""

    def __init__(self, workers: int, directory: Path, executor: Executor | None = None) -> None:
        """``directory`` is where rows are put for the workers to read."""
        self._workers = workers
        self._directory = directory
        self._given_executor = executor
        self._own_pool: ProcessPoolExecutor | None = None
        self._stopping = threading.Event()

    def start(self) -> None:
        """Starts a process that seals; returns at once."""
        if self._given_executor is None:
            self._seal_pool().submit(_do_nothing)

    async def seal(
        self,
        tables: Sequence[pa.Table],
        cluster_by: Sequence[str],
        indexes: Sequence[IndexSetting],
        threads: Executor,
    ) -> SealedSegment:
        """The segment that a worker makes of some tables. ``threads`` write them to a file for it.

        Raises AlderError(UNAVAILABLE) where they can't be written, or where the worker died; the
        next call starts another.
        """
        loop = asyncio.get_running_loop()
        path = await loop.run_in_executor(threads, self._write, tables)
        try:
            executor = self._given_executor or self._seal_pool()
            return await loop.run_in_executor(executor, _seal_file, path, cluster_by, indexes)
        except BrokenExecutor as error:
            self._own_pool = None
            raise AlderError(
                Reason.UNAVAILABLE, "the worker process that seals died; it is started again"
            ) from error
        except OSError as error:
            raise AlderError(Reason.UNAVAILABLE, f"rows can't be sealed now: {error}") from error
        finally:
            await loop.run_in_executor(threads, partial(path.unlink, missing_ok=True))

    @contextmanager
    def merging(self, wanted: Callable[[], bool] = lambda: True) -> Iterator[Compute]:
        """A process for one merge. The thread that merges calls it for each part of the merge.

        Such a call raises AlderError(UNAVAILABLE) if the process died, after :meth:`stop`, and
        once the merge is not ``wanted`` any more.
        """
        if self._given_executor is not None:
            yield _ProcessCompute(self._given_executor, self._stopping, wanted)
            return
        with merge_pool() as executor:
            yield _ProcessCompute(executor, self._stopping, wanted)

    async def run_aside(self, call: Callable[[], T], threads: Executor) -> T:
        """Runs long work in a process of its own, which is killed if the caller is cancelled.

        Raises what the call raises, and AlderError(UNAVAILABLE) if the process died.
        """
        if self._given_executor is not None:
            job = threads.submit(call)
            try:
                return await asyncio.wrap_future(job)
            finally:
                await stopped(job, _do_nothing)
        loop = asyncio.get_running_loop()
        pool = low_priority_pool()
        try:
            process_id = await loop.run_in_executor(pool, os.getpid)
            try:
                return await loop.run_in_executor(pool, call)
            except asyncio.CancelledError:
                with suppress(ProcessLookupError):
                    os.kill(process_id, signal.SIGKILL)
                await asyncio.to_thread(pool.shutdown)
                raise
        except BrokenExecutor as error:
            raise AlderError(Reason.UNAVAILABLE, "the worker process died") from error
        finally:
            pool.shutdown(wait=False)

    def stop(self) -> None:
        """Breaks off merges that run."""
        self._stopping.set()

    def close(self) -> None:
        """Ends the processes. Nothing may be sealing."""
        if self._own_pool is not None:
            self._own_pool.shutdown(cancel_futures=True)
            self._own_pool = None

    def remove_leftovers(self) -> None:
        """Removes files of rows that a killed leaf left behind."""
        for path in self._directory.glob(f"{_ROWS_PREFIX}*"):
            path.unlink()

    def _write(self, tables: Sequence[pa.Table]) -> Path:
        try:
            with NamedTemporaryFile(dir=self._directory, prefix=_ROWS_PREFIX, delete=False) as file:
                path = Path(file.name)
                try:
                    for table in tables:
                        with pa.ipc.new_stream(file, table.schema) as writer:
                            writer.write_table(table)
                    file.flush()
                except OSError:
                    path.unlink()
                    raise
        except OSError as error:
            raise AlderError(
                Reason.UNAVAILABLE, f"rows can't be written down to be sealed: {error}"
            ) from error
        return path

    def _seal_pool(self) -> ProcessPoolExecutor:
        if self._own_pool is None:
            self._own_pool = seal_pool(self._workers)
        return self._own_pool


class _ProcessCompute:
    """Runs functions of a merge in a process: a :class:`leaf.segment.merge_job.Compute`."""

    def __init__(
        self, executor: Executor, stopping: threading.Event, wanted: Callable[[], bool]
    ) -> None:
        self._executor = executor
        self._stopping = stopping
        self._wanted = wanted

    def __call__(self, function: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> T:
        if self._stopping.is_set():
            raise AlderError(Reason.UNAVAILABLE, "the leaf is stopping; it merges when it is back")
        if not self._wanted():
            raise AlderError(Reason.UNAVAILABLE, "the shard is being closed")
        try:
            return self._executor.submit(function, *args, **kwargs).result()
        except BrokenExecutor as error:
            raise AlderError(
                Reason.UNAVAILABLE, "the worker process that merges died; it is started again"
            ) from error


def _do_nothing() -> None:
    """The first task of a worker process, so that it starts before it is needed."""


def _seal_file(
    path: Path, cluster_by: Sequence[str], indexes: Sequence[IndexSetting]
) -> SealedSegment:
    """Runs in a worker process. Makes the segment of the tables in a file."""
    return seal([_read(path)], cluster_by, indexes)


def _read(path: Path) -> pa.Table:
    """All rows of a file as one table, copied, so that the mapped pages of the file are free again.

    Rows of a segment are in the order of their row ids, but partitions take turns in a live tail.
    So the tables are sorted by their first row ids, and most often no row needs to be moved again.
    """
    tables = []
    with pa.memory_map(str(path)) as source:
        while source.tell() < source.size():
            with pa.ipc.open_stream(source) as reader:
                tables.append(reader.read_all())
    tables.sort(key=_first_row_id)
    return pa.concat_tables(tables, promote_options="default").combine_chunks()


def _first_row_id(table: pa.Table) -> int:
    row_id: int = table.column("_birth")[0].as_py()
    return row_id
