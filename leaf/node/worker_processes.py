"""The worker processes that seal live tails and merge segments.

Both tasks are CPU-bound. In the leaf's own process they would hold the GIL and delay pushes and
queries.

- Workers that seal start with the leaf, so that a bulk load does not wait for their imports. A
  worker that dies is replaced.
- Merges run at the lowest priority, in processes that end when no further merge is due. But beside
  a steady stream, the seal workers merge. Busy queries would otherwise starve the merges for good,
  and each further process holds 100 MB of modules.
- Rows go to a worker in a memory-mapped file, because a pipe would copy them several times. The
  sealed segment comes back in a file too, so that the worker does not wait for the leaf to read it.
- A worker ends by itself when its leaf is gone, even if the leaf was killed.
"""

import asyncio
import os
import pickle
import signal
import threading
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import BrokenExecutor, Executor, ProcessPoolExecutor
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

from alder.catalog.index_settings import IndexSetting
from alder.common_errors import unavailable
from alder.errors import AlderError
from alder_common.processes.memory_allocator import give_back_memory
from alder_common.tasks.lanes import stopped
from leaf.node.worker_pools import low_priority_pool, merge_pool, seal_pool
from leaf.segment.builder import SealedSegment, seal
from leaf.segment.merge_columns import Compute
from leaf.snapshot.mapped_rows import MappedRows, mapped_tables
from leaf.snapshot.memtable import MemtableChunk


class WorkerProcesses:
    """Runs seals and merges in worker processes, or in the given executor."""

    def __init__(self, workers: int, directory: Path, executor: Executor | None = None) -> None:
        """``directory`` holds the temporary files through which rows reach the workers."""
        self._workers = workers
        self._directory = directory
        self._given_executor = executor
        self._own_pool: ProcessPoolExecutor | None = None
        self._merge_pool: ProcessPoolExecutor | None = None
        self._merge_workers = 0
        self._stopping = threading.Event()

    def start(self) -> None:
        """Starts a seal worker without waiting for it."""
        if self._given_executor is None:
            self._seal_pool().submit(_do_nothing)

    def give_back_memory(self) -> None:
        """Asks an idle seal worker to release what its last seals have left in its heap."""
        if self._own_pool is not None:
            with suppress(BrokenExecutor):  # The next seal replaces the pool.
                self._own_pool.submit(give_back_memory)

    async def seal(
        self,
        tail: Sequence[MemtableChunk],
        cluster_by: Sequence[str],
        indexes: Sequence[IndexSetting],
        threads: Executor,
        plain: bool = False,
    ) -> SealedSegment:
        """Builds a segment from live tail chunks, in a worker process.

        The chunks that are not in a file yet are written to one, on a thread of ``threads``. Raises
        AlderError(UNAVAILABLE) if that fails or the worker died. The next call starts a new worker.
        """
        loop = asyncio.get_running_loop()
        paths = [chunk.file.path for chunk in tail if chunk.file]
        files: list[MappedRows] = []
        try:
            if tables := [chunk.table for chunk in tail if not chunk.file]:
                rest = await loop.run_in_executor(threads, MappedRows, self._directory, tables)
                files.append(rest)
                paths.append(rest.path)
            output = await loop.run_in_executor(threads, MappedRows, self._directory, ())
            files.append(output)
            executor = self._given_executor or self._seal_pool()
            await loop.run_in_executor(
                executor, _seal_files, paths, output.path, cluster_by, indexes, plain
            )
            return await loop.run_in_executor(threads, _read_segment, output.path)
        except BrokenExecutor as error:
            self._own_pool = None
            raise unavailable("the seal worker process died; it will be restarted") from error
        except OSError as error:
            raise unavailable(f"rows can't be sealed now: {error}") from error
        finally:
            for file in files:
                await loop.run_in_executor(threads, file.remove)

    @contextmanager
    def merging(
        self,
        wanted: Callable[[], bool] = lambda: True,
        workers: int = 1,
        is_urgent: Callable[[], bool] = lambda: False,
    ) -> Iterator[Compute]:
        """Yields a function that runs each step of a segment merge in one of ``workers``.

        While ``is_urgent`` returns True, the steps take turns with seals in their workers instead.
        The function raises AlderError(UNAVAILABLE) if the process has died, if :meth:`stop` was
        called, or if the callback ``wanted`` returns False.
        """
        if (given := self._given_executor) is not None:
            yield _ProcessCompute(lambda: given, self._stopping, wanted)
            return
        if self._merge_pool is None or workers != self._merge_workers:
            self.end_merging()
            self._merge_pool, self._merge_workers = merge_pool(workers), workers
        pool = self._merge_pool

        def executor() -> Executor:
            return (self._own_pool or pool) if is_urgent() else pool

        try:
            yield _ProcessCompute(executor, self._stopping, wanted)
        except BaseException:
            self.end_merging(wait=True)
            raise

    def end_merging(self, *, wait: bool = False) -> None:
        """Ends the processes that merge. No merge may be running."""
        if self._merge_pool is not None:
            self._merge_pool.shutdown(wait)
            self._merge_pool = None

    async def run_in_background[T](self, call: Callable[[], T], threads: Executor) -> T:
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
        """Shuts down the worker processes. No seal or merge may be running."""
        self.end_merging(wait=True)
        if self._own_pool is not None:
            self._own_pool.shutdown(cancel_futures=True)
            self._own_pool = None

    def _seal_pool(self) -> ProcessPoolExecutor:
        if self._own_pool is None:
            self._own_pool = seal_pool(self._workers)
        return self._own_pool


@dataclass(eq=False, repr=False)
class _ProcessCompute:
    """Runs the steps of a merge in a process. Implements ``merge_job.Compute``."""

    executor: Callable[[], Executor]
    stopping: threading.Event
    wanted: Callable[[], bool]

    def __call__[**P, T](self, function: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> T:
        if self.stopping.is_set():
            raise unavailable("the leaf is stopping; the merge will be repeated after a restart")
        if not self.wanted():
            raise unavailable("the shard is being closed; its merge was aborted")
        try:
            return self.executor().submit(function, *args, **kwargs).result()
        except BrokenExecutor as error:
            raise unavailable("the merge worker process died; it will be restarted") from error


@contextmanager
def on_build_failure(note: Callable[[], None]) -> Iterator[None]:
    """Calls ``note`` if the block fails in a way that its rows may have caused.

    That is an unexpected error or a dead worker. A full disk or a damaged block is no reason to
    build another kind of segment.
    """
    try:
        yield
    except Exception as error:
        if not isinstance(error, AlderError) or isinstance(error.__cause__, BrokenExecutor):
            note()
        raise


def _do_nothing() -> None:
    """Does nothing. Submitting it to a pool makes the pool start a worker process early."""


def _seal_files(
    paths: Sequence[Path],
    output: Path,
    cluster_by: Sequence[str],
    indexes: Sequence[IndexSetting],
    plain: bool,
) -> None:
    """Seals the tables in these files into the empty file ``output``, in a worker process."""
    tables = [table for path in paths for table in mapped_tables(path, for_seal=True)]
    with output.open("r+b") as file:
        pickle.dump(seal(tables, cluster_by, indexes, plain), file)


def _read_segment(path: Path) -> SealedSegment:
    """Reads the output of :func:`_seal_files`."""
    with path.open("rb") as file:
        sealed: SealedSegment = pickle.load(file)
    return sealed
