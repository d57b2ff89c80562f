"""Compiles the loops of a source module (:mod:`alder_common.compiled.library`) to an object file.

This runs as a process of its own. In a server, numba would take over 100 MB of memory, and hold the
interpreter's lock for seconds.
"""

import fcntl
import hashlib
import os
import sys
from importlib import import_module
from pathlib import Path
from types import ModuleType

from alder_common.compiled import library


def object_code(source: ModuleType, processor: library.Processor) -> bytes:
    """The machine code of all loops. A pointer of the type "pages" points to pointers to bytes."""
    # Imported late, because a process may find that another one has done the work.
    import llvmlite.binding as llvm
    import numba
    from numba.extending import register_jitable

    module, machine = llvm.parse_assembly(""), library.target_machine(processor)
    for helper in source.HELPERS:
        register_jitable(error_model="numpy")(helper)
    elements = vars(numba) | {"pages": numba.types.CPointer(numba.uint8)}
    for loop, signatures in source.POINTER_TYPES.items():
        for names in signatures:
            types = [numba.types.CPointer(elements[name]) for name in names]
            integers = [numba.int64] * (loop.__code__.co_argcount - len(types))
            compiled = numba.cfunc(numba.int64(*types, *integers), error_model="numpy")(loop)
            own = llvm.parse_assembly(compiled.inspect_llvm())
            own.get_function(compiled.native_name).name = library.symbol(loop, names)
            module.link_in(own)
    # Inlining the loops into numba's wrappers removes the wrappers' calls into Python.
    for function in module.functions:
        if not function.is_declaration and not function.name.startswith(library.PREFIX):
            function.linkage = "internal"
    passes = llvm.create_pass_builder(machine, llvm.create_pipeline_tuning_options(speed_level=3))
    passes.getModulePassManager().run(module, passes)
    # LLVM would abort the server when it loads code with an unknown symbol.
    for function in module.functions:
        if function.is_declaration and not function.name.startswith("llvm."):
            raise AssertionError(f"a loop calls {function.name}, which is not available to it")
    return bytes(machine.emit_object(module))


def write(source: ModuleType, path: Path, processor: library.Processor) -> None:
    """Creates the file with its checksum, unless another process has done so in the meantime."""
    with path.with_name(f"{source.__name__}.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if library.read(path) is None:
            code, temporary = object_code(source, processor), path.with_suffix(".new")
            temporary.write_bytes(hashlib.sha256(code).digest() + code)
            temporary.replace(path)


if __name__ == "__main__":
    name, file, cpu, features = sys.argv[1:]
    if cpu:  # Loops for vectors take long to compile, and numpy replaces them well.
        os.nice(10)
    write(import_module(name), Path(file), (cpu, features))
