"""Loads a module's compiled loops into this process, and has them compiled first if necessary.

Such a *source* module has ``POINTER_TYPES``, which lists for each loop the element types of its
pointers, and ``HELPERS``, the functions that loops call. A loop takes pointers and then integers,
and returns an integer. It must not allocate, raise or call a library, because it is loaded without
numba's runtime. With ``USES_VECTORS``, the loops are vectorised for this machine's processor. Those
in ``WITH_LOCK`` keep the interpreter's lock, and may use :mod:`alder_common.compiled.interpreter`.

An object file is cached for each user, processor and version of the loops. An installation may also
bring object files that run on many processors, as the image does. After a change to a source
module, run ``make loops``.
"""

import ctypes
import hashlib
import os
import platform
import subprocess
import sys
import tempfile
import threading
from collections.abc import Callable, Hashable
from contextlib import suppress
from functools import cached_property
from importlib import import_module
from pathlib import Path
from types import ModuleType
from typing import Any, ClassVar, Final

import llvmlite
import numpy as np

from alder.common_errors import unavailable
from alder_common.compiled import interpreter

Processor = tuple[str, str]
"""LLVM's name of a processor, and its features."""
Functions = dict[Hashable, Callable[..., int]]
"""Compiled loops, by loop and the types of its arrays, and also by loop alone."""

PREFIX: Final = "alder"
ANY_PROCESSOR: Final[Processor] = ("", "")
WITH_AVX2: Final[Processor] = ("x86-64-v3", "")
INSTALLED: Final = Path(sys.prefix, "share", "alder-loops")
_AVX2_FEATURES: Final = frozenset(
    f"+{name}" for name in ("avx", "avx2", "bmi", "bmi2", "f16c", "fma", "lzcnt", "movbe", "xsave")
)
_ELEMENTS: Final = {np.dtype(code).name: np.dtype(code) for code in "bhiqBHIQd"}
_COMPILE_S_MAX: Final = 600
_DIGEST_BYTES: Final = 32


class Library:
    """The compiled loops of one source module in this process. Thread-safe."""

    _all: ClassVar[list[Library]] = []

    def __init__(self, source: ModuleType) -> None:
        self.source: Final = source
        self._lock = threading.Lock()
        self._functions: Functions = {}
        self._engine: Any = None  # It owns the memory of the code.
        self._all.append(self)

    @classmethod
    def load_all(cls) -> None:
        """Loads the loops of all imported modules. Raises AlderError.

        A server calls this before it forks, so that its processes share the memory, and no query
        or append waits for the loops.
        """
        for library in cls._all:
            library.load()

    @cached_property
    def functions(self) -> Functions:
        """The loops, which the first use loads."""
        return self.load()

    def load(self) -> Functions:
        """Loads the loops, unless that has been done. Raises AlderError."""
        with self._lock:
            if not self._functions:
                try:
                    self._functions = self._link(self.stored_code() or self._compile())
                except (OSError, subprocess.SubprocessError) as error:
                    raise unavailable(f"the compiled loops can't be loaded: {error}") from error
            return self._functions

    def _link(self, code: bytes) -> Functions:
        """Makes machine code callable. Raises OSError if the system forbids that."""
        llvm = _llvm()
        llvm.check_jit_execution()
        import_interpreter()
        machine = target_machine(ANY_PROCESSOR)
        self._engine = engine = llvm.create_mcjit_compiler(llvm.parse_assembly(""), machine)
        engine.add_object_file(llvm.ObjectFileRef.from_data(code))
        engine.finalize_object()
        functions: Functions = {}
        for loop, signatures in self.source.POINTER_TYPES.items():
            make = ctypes.PYFUNCTYPE if loop in self.source.WITH_LOCK else ctypes.CFUNCTYPE
            for names in signatures:
                integers = [ctypes.c_int64] * (loop.__code__.co_argcount - len(names))
                kind = make(ctypes.c_int64, *[ctypes.c_void_p] * len(names), *integers)
                function = kind(engine.get_function_address(symbol(loop, names)))
                functions[loop,] = functions[loop, *map(_ELEMENTS.get, names)] = function
        return functions

    def _compile(self) -> bytes:
        """Has a child process write the object file, and returns its machine code."""
        path = self.cache_path()
        # The child must import from the same directories as this process, and no others.
        command = [sys.executable, "-P", "-m", "alder_common.compiled.compiler"]
        command += [self.source.__name__, str(path), *self.processor()]
        environment = os.environ | {"PYTHONPATH": os.pathsep.join(sys.path)}
        child = subprocess.run(
            command, env=environment, capture_output=True, text=True, timeout=_COMPILE_S_MAX
        )
        if (code := read(path)) is None:
            cause = child.stderr.strip().rpartition("\n")[2] or f"exit code {child.returncode}"
            raise OSError(
                f"the compiler did not write {path} ({cause}); "
                "`python -m alder_server.compile` shows the details"
            )
        return code

    def stored_code(self) -> bytes | None:
        """The machine code, if there is an object file."""
        has_avx2 = set(self.processor()[1].split(",")) >= _AVX2_FEATURES
        with suppress(OSError):
            installed = INSTALLED / self.file_name(WITH_AVX2 if has_avx2 else ANY_PROCESSOR)
            return read(installed) or read(self.cache_path())
        return None

    def processor(self) -> Processor:
        """The processor for which the cached code is compiled."""
        with suppress(RuntimeError):  # LLVM can't list the features on every platform.
            if self.source.USES_VECTORS:
                return _llvm().get_host_cpu_name(), _llvm().get_host_cpu_features().flatten()
        return ANY_PROCESSOR

    def file_name(self, processor: Processor) -> str:
        """The name of an object file."""
        target = llvmlite.__version__, sys.platform, platform.machine(), processor
        digest = hashlib.sha256(source_digest(self.source) + repr(target).encode())
        return f"loops-{digest.hexdigest()[:24]}.o"

    def cache_path(self) -> Path:
        """The path of the object file, where only this user can write. Raises OSError."""
        home = os.environ.get("XDG_CACHE_HOME") or os.path.expanduser("~/.cache")
        temporary = Path(tempfile.gettempdir(), f"alder-{os.getuid()}")
        for folder in Path(home, "alder-loops"), temporary:
            with suppress(OSError):
                if folder.is_absolute() and _is_private(folder):
                    return folder / self.file_name(self.processor())
        raise OSError("there is no private cache directory; set XDG_CACHE_HOME to a writable one")


def import_interpreter() -> None:
    """Tells LLVM where the functions of CPython are that loops may call."""
    for name in interpreter.IMPORTS:
        address = ctypes.cast(ctypes.pythonapi[name], ctypes.c_void_p).value
        _llvm().add_symbol(interpreter.IMPORT_PREFIX + name, address)


def source_digest(source: ModuleType) -> bytes:
    """A hash of the compiler, and of each ``*source.py`` in a source module's folder."""
    sources = sorted(Path(str(source.__file__)).parent.glob("*source.py"))
    paths = *sources, Path(__file__).with_name("compiler.py"), Path(interpreter.__file__)
    return hashlib.sha256("".join(path.read_text("utf-8") for path in paths).encode()).digest()


def symbol(loop: Callable[..., int], types: tuple[str, ...]) -> str:
    """The name of a compiled loop in the object file."""
    return "_".join([PREFIX, loop.__name__, *types])


def read(path: Path) -> bytes | None:
    """The content of a file that begins with its checksum; None if it is missing or damaged."""
    data = path.read_bytes() if path.exists() else b""
    code = data[_DIGEST_BYTES:]
    return code if hashlib.sha256(code).digest() == data[:_DIGEST_BYTES] else None


def target_machine(processor: Processor) -> Any:
    """LLVM's description of a processor of this machine's architecture."""
    llvm = _llvm()
    llvm.initialize_native_target()
    llvm.initialize_native_asmprinter()
    target = llvm.Target.from_triple(llvm.get_process_triple())
    return target.create_target_machine(*processor, opt=3, jit=True)


def _is_private(folder: Path) -> bool:
    """Creates a directory. False if another user could put code there, or this user can't."""
    folder.mkdir(0o700, parents=True, exist_ok=True)
    status = folder.lstat()
    is_own = status.st_uid == os.getuid() and not status.st_mode & 0o022
    return is_own and os.access(folder, os.W_OK)


def _llvm() -> Any:
    """Imports LLVM late, because most commands that import the loops never run one."""
    return import_module("llvmlite.binding")
