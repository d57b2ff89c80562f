"""Measures the memory that Arrow reserves, including pages that are never touched."""

import ctypes
from contextlib import contextmanager

import pyarrow as pa


@contextmanager
def arrow_peak_below(size_bytes, what="the block"):
    """Fails if Arrow, on any thread, holds more than this at once for the block's work."""
    usual = pa.default_memory_pool()
    counting = pa.proxy_memory_pool(usual)
    # Buffers refer to their pool without owning it, so it must never be freed.
    ctypes.pythonapi.Py_IncRef(ctypes.py_object(counting))
    pa.set_memory_pool(counting)
    try:
        yield
    finally:
        pa.set_memory_pool(usual)
    assert counting.max_memory() < size_bytes, f"{what} took {counting.max_memory() >> 20} MiB"
