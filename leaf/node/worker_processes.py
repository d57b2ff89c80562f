"""The worker processes that seal live tails and merge segments.

Both tasks are CPU-bound. In the leaf's own process they would hold the GIL and delay pushes and
queries.

- Workers that seal start with the leaf, so that a bulk load does not wait for their imports. A
  worker that dies is replaced.
- No request waits for a merge, so each merge runs in its own process at the lowest priority. The
  process ends with the merge, which releases its memory.
- Rows go to a worker in a memory-mapped file, because a pipe would copy them several times.
- A worker ends by itself when its leaf is gone, even if the leaf was killed.
"""

import asyncio
import os
import signal
import threading
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import BrokenExecutor, Executor, ProcessPoolExecutor
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from tempfile import NamedTemporaryFile
from typing import Final, ParamSpec, TypeVar

import pyarrow as pa

from alder.catalog.index_settings import IndexSetting
from alder.common_errors import unavailable
from alder.runtime.lanes import stopped
from leaf.node.worker_pools import low_priority_pool, merge_pool, seal_pool
from leaf.segment.builder import SealedSegment, seal
from leaf.segment.merge_columns import Compute

P = ParamSpec("P")
T = TypeVar("T")
_ROWS_PREFIX: Final = "sealing-"


class WorkerProcesses:
    """Runs seals and merges in worker processes, or in the given executor."""

    def __init__(self, workers: int, directory: Path, executor: Executor | None = None) -> None:
        """``directory`` holds the temporary files through which rows reach the workers."""
        self._workers = workers
        self._directory = directory
        self._given_executor = executor
        self._own_pool: ProcessPoolExecutor | None = None
        self._stopping = threading.Event()

    def start(self) -> None:
        """Starts a seal worker without waiting for it."""
        if self._given_executor is None:
            self._seal_pool().submit(_do_nothing)

    async def seal(
        self,
        tables: Sequence[pa.Table],
        cluster_by: Sequence[str],
        indexes: Sequence[IndexSetting],
        threads: Executor,
    ) -> SealedSegment:
        """Builds a segment from tables of rows, in a worker process.

        The tables reach the worker through a temporary file, which is written on a thread of the
        pool ``threads``. Raises AlderError(UNAVAILABLE) if the file can't be written or the worker
        died. If the worker died, the next call starts a new one.
        """
        loop = asyncio.get_running_loop()
        path = await loop.run_in_executor(threads, self._write, tables)
        try:
            executor = self._given_executor or self._seal_pool()
            return await loop.run_in_executor(executor, _seal_file, path, cluster_by, indexes)
        except BrokenExecutor as error:
            self._own_pool = None
            raise unavailable("the seal worker process died; it will be restarted") from error
        except OSError as error:
            raise unavailable(f"rows can't be sealed now: {error}") from error
        finally:
            await loop.run_in_executor(threads, partial(path.unlink, missing_ok=True))

    @contextmanager
    def merging(self, wanted: Callable[[], bool] = lambda: True) -> Iterator[Compute]:
        """Yields a function that runs each step of one segment merge in a dedicated process.

        The function raises AlderError(UNAVAILABLE) if the process has died, if :meth:`stop` was
        called, or if the callback ``wanted`` returns False.
        """
        if self._given_executor is not None:
            yield _ProcessCompute(self._given_executor, self._stopping, wanted)
            return
        with merge_pool() as executor:
            yield _ProcessCompute(executor, self._stopping, wanted)

    async def run_in_background(self, call: Callable[[], T], threads: Executor) -> T:
        """Runs long work in its own process, which is killed if the caller is cancelled.

        Raises the errors of the call, and AlderError(UNAVAILABLE) if the process died.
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
            raise unavailable("the worker process died; try again") from error
        finally:
            pool.shutdown(wait=False)

    def stop(self) -> None:
        """Aborts running merges at their next step."""
        self._stopping.set()

    def close(self) -> None:
        """Shuts down the worker processes. No seal may be running."""
        if self._own_pool is not None:
            self._own_pool.shutdown(cancel_futures=True)
            self._own_pool = None

    def remove_leftovers(self) -> None:
        """Removes the temporary files of seals that were interrupted when the leaf was killed."""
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
            raise unavailable(
                f"rows can't be written to a temporary file for sealing: {error}"
            ) from error
        return path

    def _seal_pool(self) -> ProcessPoolExecutor:
        if self._own_pool is None:
            self._own_pool = seal_pool(self._workers)
        return self._own_pool


@dataclass(eq=False, repr=False)
class _ProcessCompute:
    """Runs the steps of a merge in a process. Implements ``merge_job.Compute``."""

    executor: Executor
    stopping: threading.Event
    wanted: Callable[[], bool]

    def __call__(self, function: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> T:
        if self.stopping.is_set():
            raise unavailable("the leaf is stopping; the merge will be repeated after a restart")
        if not self.wanted():
            raise unavailable("the shard is being closed; its merge was aborted")
        try:
            return self.executor.submit(function, *args, **kwargs).result()
        except BrokenExecutor as error:
            raise unavailable("the merge worker process died; it will be restarted") from error


def _do_nothing() -> None:
    """Does nothing. Submitting it to a pool makes the pool start a worker process early."""


def _seal_file(
    path: Path, cluster_by: Sequence[str], indexes: Sequence[IndexSetting]
) -> SealedSegment:
    """Seals the tables in a file into a segment. It runs in a worker process."""
    return seal([_read(path)], cluster_by, indexes)


def _read(path: Path) -> pa.Table:
    """Copies all rows of a file into one table, so that the file's mapped pages are released.

    A segment's rows must be sorted by row id, but in a live tail the rows of different partitions
    are interleaved. So the file's tables are concatenated in the order of their first row ids,
    which usually leaves the rows fully sorted.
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
