"""The memory allocator: threads share its memory, and what is free goes back to the system."""

import asyncio
import subprocess
import sys

import pytest
from waiting import WAIT_S_MAX

from alder_common.processes import memory_allocator

SHARED = """
import threading
import numpy as np
import pyarrow as pa
from alder_common.processes.memory_allocator import share_memory

share_memory()
barrier = threading.Barrier(12)

def work():
    barrier.wait()
    for size in range(1000, 100_000, 1000):
        np.ones(size)
    barrier.wait()

threads = [threading.Thread(target=work) for _ in range(12)]
[thread.start() for thread in threads]
[thread.join() for thread in threads]
before = pa.system_memory_pool().bytes_allocated()
strings = pa.array(["x" * 100] * 10_000).take(pa.array(range(10_000)))
assert pa.system_memory_pool().bytes_allocated() - before >= 1_000_000
print(pa.default_memory_pool().backend_name)
"""


GIVEN_BACK = """
import numpy as np
from pathlib import Path
from alder_common.processes.memory_allocator import give_back_memory, share_memory

def resident() -> int:
    return int(Path("/proc/self/statm").read_text().split()[1]) * 4096

share_memory()
arrays = [np.ones(8_000) for _ in range(3_000)]
last = arrays[-1]
arrays.clear()
before = resident()
give_back_memory()
print("less" if resident() < before - 100_000_000 else f"{before} {resident()}")
"""


@pytest.mark.slow
@pytest.mark.parametrize(("program", "said"), [(SHARED, "system"), (GIVEN_BACK, "less")])
def test_memory_is_shared_and_returned_to_the_system(program: str, said: str) -> None:
    done = subprocess.run(
        [sys.executable, "-c", program],
        capture_output=True,
        text=True,
        timeout=WAIT_S_MAX,
        check=False,
    )
    assert done.stdout.strip() == said, done.stderr


def test_memory_is_given_back_once_after_each_burst_and_never_during_one(monkeypatch):
    megabytes = [100, 100, 101, 150, 200, 201, 130, 131, 132, 160, 160, 155, 155]
    left, given_at = list(megabytes), []
    monkeypatch.setattr(memory_allocator, "_resident_bytes", lambda: left.pop(0) << 20)
    monkeypatch.setattr(
        memory_allocator, "give_back_memory", lambda: given_at.append(megabytes[-len(left) - 1])
    )
    with pytest.raises(IndexError):
        asyncio.run(memory_allocator.give_back_after_bursts(0))
    assert given_at == [201, 160]
