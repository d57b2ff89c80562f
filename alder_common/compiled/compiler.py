"""Compiles the loops of a source module (:mod:`alder_common.compiled.library`) to an object file.

Numba needs half a minute for all loops. So each source module has numba's output beside it, as LLVM
bitcode for any processor (``make loops``), which only has to be optimised and translated for the
machine. Numba runs only if that bitcode is outdated.

This runs as a process of its own, because a server would keep the compiler's memory.
"""

import fcntl
import hashlib
import os
import sys
from contextlib import suppress
from importlib import import_module
from pathlib import Path
from types import ModuleType
from typing import Any

import llvmlite.binding as llvm

from alder_common.compiled import interpreter, library


def object_code(source: ModuleType, processor: library.Processor) -> bytes:
    """The machine code of all loops."""
    machine = library.target_machine(processor)
    module = shipped_module(source) or _portable_module(source)
    module.triple, module.data_layout = machine.triple, str(machine.target_data)
    if source.USES_VECTORS:
        _optimise(module, machine, vectorises=True)
    return bytes(machine.emit_object(module))


def shipped_module(source: ModuleType) -> Any:
    """The bitcode beside a source module; None if it is missing, outdated or too new for LLVM."""
    digest, content = library.source_digest(source), library.read(_bitcode_path(source)) or b""
    with suppress(RuntimeError):
        if content.startswith(digest):
            return llvm.parse_bitcode(content.removeprefix(digest))
    return None


def write_bitcode(source: ModuleType) -> None:
    """Updates the bitcode beside a source module."""
    bitcode = _portable_module(source).as_bitcode()
    _write(_bitcode_path(source), library.source_digest(source) + bitcode)


def _bitcode_path(source: ModuleType) -> Path:
    return Path(str(source.__file__)).with_suffix(".bc")


def _portable_module(source: ModuleType) -> Any:
    """All loops, for any processor."""
    import numba  # It takes most of a second, and is often not needed.
    from numba.extending import register_jitable

    # Numba would unroll loops for this machine, and LLVM can't vectorise them well after that.
    level = "0" if source.USES_VECTORS else "3"
    os.environ.update(NUMBA_OPT=level, NUMBA_LOOP_VECTORIZE="0")
    numba.core.config.reload_config()
    library.import_interpreter()
    interpreter.implement()
    module = llvm.parse_assembly("")
    for helper in source.HELPERS:
        register_jitable(error_model="numpy")(helper)
    for loop, signatures in source.POINTER_TYPES.items():
        for names in signatures:
            types = [numba.types.CPointer(getattr(numba, name)) for name in names]
            integers = [numba.int64] * (loop.__code__.co_argcount - len(types))
            compiled = numba.cfunc(numba.int64(*types, *integers), error_model="numpy")(loop)
            own = llvm.parse_assembly(compiled.inspect_llvm())
            own.get_function(compiled.native_name).name = library.symbol(loop, names)
            module.link_in(own)
    # Inlining the loops into numba's wrappers removes the wrappers' calls into Python.
    for function in module.functions:
        if not function.is_declaration and not function.name.startswith(library.PREFIX):
            function.linkage = "internal"
            if not source.USES_VECTORS:  # Such loops run over a few bytes, and gain from inlining.
                function.add_function_attribute("alwaysinline")
    _optimise(module, library.target_machine(library.ANY_PROCESSOR), vectorises=False)
    # LLVM would abort the server when it loads code with an unknown symbol.
    for function in module.functions:
        is_known = function.name.startswith(("llvm.", interpreter.IMPORT_PREFIX))
        if function.is_declaration and not is_known:
            raise AssertionError(f"a loop calls {function.name}, which is not available to it")
    return module


def _optimise(module: Any, machine: Any, vectorises: bool) -> None:
    tuning = llvm.create_pipeline_tuning_options(speed_level=3)
    tuning.loop_vectorization = tuning.loop_unrolling = vectorises
    passes = llvm.create_pass_builder(machine, tuning)
    passes.getModulePassManager().run(module, passes)


def _write(path: Path, content: bytes) -> None:
    temporary = path.with_suffix(".new")
    temporary.write_bytes(hashlib.sha256(content).digest() + content)
    temporary.replace(path)


def write(source: ModuleType, path: Path, processor: library.Processor) -> None:
    """Creates the file with its checksum, unless another process has done so in the meantime."""
    with path.with_name(f"{source.__name__}.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if library.read(path) is None:
            _write(path, object_code(source, processor))


if __name__ == "__main__":
    name, file, cpu, features = sys.argv[1:]
    write(import_module(name), Path(file), (cpu, features))
