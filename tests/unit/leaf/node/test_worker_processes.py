"""Worker processes produce the same segments as sealing in-process."""

import asyncio
import multiprocessing
import os
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from functools import partial
from importlib.util import find_spec
from pathlib import Path

import numpy as np
import pyarrow as pa
import pytest
from fork_server import FRESH_VARIABLE
from waiting import until

from leaf.node.worker_pools import LOWEST_PRIORITY, SEAL_PRIORITY, seal_pool
from leaf.node.worker_processes import WorkerProcesses
from leaf.rows.row_ids import pack_row_ids
from leaf.segment.builder import seal
from leaf.snapshot.memtable import MemtableChunk


def pushed(stream: int, first: int, rows: int) -> pa.Table:
    offsets = np.arange(first, first + rows, dtype=np.int64)
    times = pa.array(offsets).cast(pa.timestamp("us"))
    return pa.table(
        {
            "_birth": pack_row_ids(stream, offsets),
            "_time": times,
            "_log_time": times,
            "_doc": [f'{{"n":{n}}}' for n in offsets.tolist()],
            "int:n": offsets,
        }
    )


def test_rows_of_interleaved_partitions_are_sealed_in_row_id_order(tmp_path: Path) -> None:
    turns = [(2, 0), (0, 40), (1, 7), (0, 140), (2, 100), (1, 107)]
    tables = [pushed(stream, first, 100) for stream, first in turns]
    with ThreadPoolExecutor(2) as threads:
        workers = WorkerProcesses(1, tmp_path, threads)
        tail = [MemtableChunk(*one) for one in enumerate(tables)]
        sealed = asyncio.run(workers.seal(tail, (), (), threads))
    assert sealed == seal(tables)
    assert not list(tmp_path.iterdir())


def test_a_background_process_is_killed_when_its_caller_is_cancelled(tmp_path: Path) -> None:
    begun, others = tmp_path / "begun", set(multiprocessing.active_children())
    endless = partial(exec, f"import time; open({str(begun)!r}, 'w').close(); time.sleep(3600)")

    async def cancel() -> None:
        workers = WorkerProcesses(1, tmp_path)
        task = asyncio.create_task(workers.run_in_background(endless, ThreadPoolExecutor(1)))
        await until(begun.exists)
        task.cancel()
        await asyncio.wait([task])

    asyncio.run(cancel())
    assert set(multiprocessing.active_children()) <= others


def test_the_urgent_steps_of_a_merge_run_in_the_seal_worker(tmp_path):
    urgent, others = [True], set(multiprocessing.active_children())
    with closing(WorkerProcesses(1, tmp_path)) as workers:
        workers.start()
        with workers.merging(is_urgent=lambda: urgent[0]) as compute:
            assert compute(os.nice, 0) == min(os.nice(0) + SEAL_PRIORITY, LOWEST_PRIORITY)
            (started,) = set(multiprocessing.active_children()) - others
            assert compute(os.getpid) == started.pid
            urgent[0] = False
            assert compute(os.getpid) != started.pid
            assert compute(os.nice, 0) == LOWEST_PRIORITY


@pytest.mark.slow
def test_no_worker_imports_pandas(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setenv(FRESH_VARIABLE, "1")
    assert find_spec("pandas")
    loaded = partial(eval, "{'pandas', 'leaf.segment.builder'} & __import__('sys').modules.keys()")
    workers = WorkerProcesses(1, tmp_path)
    with workers.merging() as compute, seal_pool(1) as sealing:
        assert compute(loaded) == sealing.submit(loaded).result() == {"leaf.segment.builder"}
    assert asyncio.run(workers.run_in_background(loaded, ThreadPoolExecutor(1))) == {
        "leaf.segment.builder"
    }
