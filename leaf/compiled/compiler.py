"""Compiles the loops into an object file: ``python -m leaf.compiled.compiler``.

This runs as a process of its own. In a server, numba would take over 100 MB of memory, and hold the
interpreter's lock for seconds.
"""

import fcntl
import hashlib
import os
from pathlib import Path

import llvmlite.binding as llvm
import numba
from numba.extending import register_jitable

from leaf.compiled import library, page_source, source


def object_code() -> bytes:
    """The machine code of all loops, for this machine's processor."""
    module, machine = llvm.parse_assembly(""), library.target_machine()
    for helper in source.HELPERS:
        register_jitable(error_model="numpy")(helper)
    elements = vars(numba) | {page_source.PAGES: numba.types.CPointer(numba.uint8)}
    for loop, signatures in source.POINTER_TYPES.items():
        for names in signatures:
            types = [numba.types.CPointer(elements[name]) for name in names]
            integers = [numba.int64] * (loop.__code__.co_argcount - len(types))
            compiled = numba.cfunc(numba.int64(*types, *integers), error_model="numpy")(loop)
            own = llvm.parse_assembly(compiled.inspect_llvm())
            own.get_function(compiled.native_name).name = source.symbol(loop, names)
            module.link_in(own)
    # Inlining the loops into numba's wrappers removes the wrappers' calls into Python.
    for function in module.functions:
        if not function.is_declaration and not function.name.startswith(source.PREFIX):
            function.linkage = "internal"
    passes = llvm.create_pass_builder(machine, llvm.create_pipeline_tuning_options(speed_level=3))
    passes.getModulePassManager().run(module, passes)
    # LLVM would abort the server when it loads code with an unknown symbol.
    for function in module.functions:
        if function.is_declaration and not function.name.startswith("llvm."):
            raise AssertionError(f"a loop calls {function.name}, which is not available to it")
    return bytes(machine.emit_object(module))


def write(path: Path) -> None:
    """Creates the file with its checksum, unless another process has done so in the meantime."""
    with path.with_name("compile.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if library.read(path) is None:
            code, temporary = object_code(), path.with_suffix(".new")
            temporary.write_bytes(hashlib.sha256(code).digest() + code)
            temporary.replace(path)


if __name__ == "__main__":
    os.nice(10)
    write(library.cache_path())
