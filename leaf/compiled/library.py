"""Loads the compiled loops into this process, and has them compiled first if necessary.

No query waits for either: until the loops are loaded, their callers use numpy. The object file is
cached for each user, processor and version of the loops.
"""

import ctypes
import hashlib
import logging
import os
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Hashable
from contextlib import suppress
from functools import partial
from importlib import import_module
from pathlib import Path
from typing import Any, Final

import numpy as np

from leaf.compiled import source

logger = logging.getLogger(__name__)
_COMPILE_S_MAX: Final = 600
_PAUSE_S: Final = 0.025
_WAIT_S_MAX: Final = 1
_DIGEST_BYTES: Final = 32


class Library:
    """The compiled loops of a process. Thread-safe."""

    def __init__(self) -> None:
        self.functions: dict[Hashable, Callable[..., int]] = {}
        """By loop and, if it has several, the types of its arrays. Empty until they are loaded."""
        self._started = threading.Lock()
        self._engines: list[object] = []  # They own the memory of the code.

    def load_in_background(self, pauses: bool = True) -> None:
        """Starts to load the loops, unless that has been tried before.

        ``pauses``: the process serves queries, and will be idle soon.
        """
        if self._started.acquire(blocking=False):
            load = partial(self._try_to_load, pauses)
            threading.Thread(target=load, name="leaf-loops", daemon=True).start()

    def load(self) -> None:
        """Loads the loops. Raises OSError, ImportError or SubprocessError."""
        llvm, path = _llvm(), cache_path()
        if read(path) is None:
            # The child must import from the same directories as this process, and no others.
            command = [sys.executable, "-P", "-m", "leaf.compiled.compiler"]
            environment = os.environ | {"PYTHONPATH": os.pathsep.join(sys.path)}
            subprocess.run(
                command, env=environment, check=True, capture_output=True, timeout=_COMPILE_S_MAX
            )
        if (code := read(path)) is None:
            raise OSError(f"{path} is missing or damaged")
        llvm.check_jit_execution()
        engine = llvm.create_mcjit_compiler(llvm.parse_assembly(""), target_machine())
        engine.add_object_file(llvm.ObjectFileRef.from_data(code))
        engine.finalize_object()
        self._engines.append(engine)
        functions: dict[Hashable, Callable[..., int]] = {}
        for loop, signatures in source.POINTER_TYPES.items():
            for names in signatures:
                integers = [ctypes.c_int64] * (loop.__code__.co_argcount - len(names))
                kind = ctypes.CFUNCTYPE(ctypes.c_int64, *[ctypes.c_void_p] * len(names), *integers)
                address = engine.get_function_address(source.symbol(loop, names))
                types = () if loop in source.PAGE_LOOPS else map(np.dtype, names)
                functions[loop, *types] = kind(address)
        self.functions = functions  # All at once, because one operation may need several loops.

    def _try_to_load(self, pauses: bool = True) -> None:
        if pauses:
            _wait_for_pause()
        try:
            self.load()
        except (OSError, ImportError, subprocess.SubprocessError) as error:
            logger.warning(
                "large queries and loads run slower, because the compiled loops can't be loaded "
                "(%s); `python -m leaf.compiled.compiler` shows the cause",
                error,
            )


LIBRARY: Final = Library()


def cache_path() -> Path:
    """The path of the object file, in a directory that only this user can write. Raises OSError."""
    llvm = _llvm()
    own = Path(__file__).parent
    texts = [path.read_bytes() for path in (*sorted(own.glob("*source.py")), own / "compiler.py")]
    target = llvm.llvm_version_info, llvm.get_process_triple(), _processor()
    name = f"loops-{hashlib.sha256(repr((texts, target)).encode()).hexdigest()[:24]}.o"
    home = os.environ.get("XDG_CACHE_HOME") or os.path.expanduser("~/.cache")
    for folder in Path(home, "alder-loops"), Path(tempfile.gettempdir(), f"alder-{os.getuid()}"):
        with suppress(OSError):
            if folder.is_absolute() and _is_private(folder):
                return folder / name
    raise OSError("there is no private cache directory; set XDG_CACHE_HOME to a writable one")


def read(path: Path) -> bytes | None:
    """The code in an object file; None if the file is missing or damaged."""
    data = path.read_bytes() if path.exists() else b""
    code = data[_DIGEST_BYTES:]
    return code if hashlib.sha256(code).digest() == data[:_DIGEST_BYTES] else None


def target_machine() -> Any:
    """LLVM's description of this machine."""
    llvm = _llvm()
    llvm.initialize_native_target()
    llvm.initialize_native_asmprinter()
    target = llvm.Target.from_triple(llvm.get_process_triple())
    return target.create_target_machine(*_processor(), opt=3, jit=True)


def _wait_for_pause() -> None:
    """Waits a while for the process to be idle, because loading LLVM holds the GIL for 30 ms."""
    for _ in range(round(_WAIT_S_MAX / _PAUSE_S)):
        used_s = time.process_time()
        time.sleep(_PAUSE_S)
        if time.process_time() - used_s < _PAUSE_S / 8:
            return


def _is_private(folder: Path) -> bool:
    """Creates a directory. False if another user could put code there, or this user can't."""
    folder.mkdir(0o700, parents=True, exist_ok=True)
    status = folder.lstat()
    is_own = status.st_uid == os.getuid() and not status.st_mode & 0o022
    return is_own and os.access(folder, os.W_OK)


def _processor() -> tuple[str, str]:
    llvm = _llvm()
    try:
        return llvm.get_host_cpu_name(), llvm.get_host_cpu_features().flatten()
    except RuntimeError:  # LLVM can't list the features on every platform.
        return "", ""


def _llvm() -> Any:
    """Imports LLVM late, because a server with only small collections never needs it."""
    return import_module("llvmlite.binding")
