"""Speeds up the import of a command's modules, which is most of its startup time."""

import gc
import os
import sys
from importlib import import_module
from types import ModuleType


def quick_import(name: str) -> ModuleType:
    """Imports a module out of the garbage collector's sight, as imports create little garbage."""
    if name in sys.modules:
        return sys.modules[name]
    # numpy would start a thread for each core, for matrix products that Alder does not need.
    os.environ.setdefault("OPENBLAS_NUM_THREADS", "1")
    gc.disable()
    try:
        return import_module(name)
    finally:
        gc.freeze()  # Otherwise the next collection would visit all the new objects.
        gc.enable()
