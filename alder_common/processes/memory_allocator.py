"""Reduces the memory that a server's processes hold without using it.

A bulk load allocates and frees buffers of megabytes on a dozen threads. Both glibc and Arrow's own
allocator keep freed memory for the thread that freed it. So each thread holds its own peak usage,
and together these peaks make up a third of a server's memory. If all threads and Arrow share a few
malloc arenas, each thread can reuse what another has freed.

Free memory is given back to the system only on request, and rarely, because the same load will
probably need it again.
"""

import asyncio
import ctypes
import resource
from contextlib import suppress
from typing import Final

import pyarrow as pa

ARENAS: Final = 2
REUSED_BYTES: Final = 8 << 20
"""A block of this size is freed at startup, to raise glibc's mmap threshold.

glibc returns a large block to the system at once, until it has freed a larger one. A new process
would otherwise page-fault on every message, which doubles the cost of a copy.
"""
BURST_BYTES: Final = 16 << 20
_LIBC: Final = ctypes.CDLL(None)
_M_ARENA_MAX: Final = -8
"""``M_ARENA_MAX`` of glibc's ``malloc.h``: the option for the number of arenas."""


def share_memory() -> None:
    """Makes Arrow and all new threads share a few malloc arenas, if the platform supports it."""
    pa.set_memory_pool(pa.system_memory_pool())
    if hasattr(_LIBC, "mallopt"):
        _LIBC.mallopt(_M_ARENA_MAX, ARENAS)
        bytes(REUSED_BYTES)


def give_back_memory() -> None:
    """Gives free memory back to the system, if the platform supports it. Takes milliseconds."""
    if hasattr(_LIBC, "malloc_trim"):
        _LIBC.malloc_trim(REUSED_BYTES)


async def give_back_after_bursts(interval_s: float = 2.0) -> None:
    """Gives free memory back whenever the process has grown and then stopped. Runs until cancelled.

    Allocations wait meanwhile, so a process that does not grow is left alone.
    """
    kept = before = _resident_bytes()
    while True:
        await asyncio.sleep(interval_s)
        resident = _resident_bytes()
        if resident - before < BURST_BYTES <= resident - kept:
            await asyncio.to_thread(give_back_memory)
            kept = resident = _resident_bytes()
        kept, before = min(kept, resident), resident


def _resident_bytes() -> int:
    """The resident memory of this process, or 0 outside Linux."""
    with suppress(OSError), open("/proc/self/statm") as statistics:
        return int(statistics.read().split()[1]) * resource.getpagesize()
    return 0


def keep_reserve() -> None:
    """Leaves a free block in malloc's heap, for small allocations while the process can't grow.

    Some libraries crash if a small allocation fails. DuckDB can't take the block for its vectors,
    because it has its own allocator.
    """
    with suppress(MemoryError):
        pa.allocate_buffer(REUSED_BYTES * 7 // 8, pa.system_memory_pool())
