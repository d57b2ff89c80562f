"""Imports the modules of a command with less processor time, which is most of its start."""

import gc
import os
from importlib import import_module
from types import ModuleType


def quick_import(name: str) -> ModuleType:
    """Imports leave hardly any garbage, so none is searched for meanwhile."""
    # numpy would start a thread for each core, for matrix products that Alder does not need.
    os.environ.setdefault("OPENBLAS_NUM_THREADS", "1")
    gc.disable()
    try:
        return import_module(name)
    finally:
        gc.enable()
