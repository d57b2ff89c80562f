"""Compiles all loops in advance: ``python -m alder_server.compile [--install]``."""

import argparse
import platform

from alder_common.compiled import compiler
from alder_common.compiled.library import ANY_PROCESSOR, INSTALLED, WITH_AVX2
from leaf.compiled.library import LIBRARY as LEAF_LOOPS
from tailer.decode.json.scanner import LIBRARY as JSON_LOOPS


def main() -> None:
    """Writes the object files that are missing."""
    parser = argparse.ArgumentParser("python -m alder_server.compile", description=__doc__)
    parser.add_argument(
        "--install",
        action="store_true",
        help="compile for all processors of this architecture, into the Python environment",
    )
    parser.add_argument(
        "--bitcode", action="store_true", help="update the bitcode in the source tree"
    )
    given = parser.parse_args()
    for loops in JSON_LOOPS, LEAF_LOOPS:
        if given.bitcode:
            if compiler.shipped_module(loops.source) is None:
                compiler.write_bitcode(loops.source)
            continue
        if not given.install:
            compiler.write(loops.source, loops.cache_path(), loops.processor())
            continue
        INSTALLED.mkdir(parents=True, exist_ok=True)
        has_levels = loops.source.USES_VECTORS and platform.machine() == "x86_64"
        for processor in (ANY_PROCESSOR, WITH_AVX2) if has_levels else (ANY_PROCESSOR,):
            compiler.write(loops.source, INSTALLED / loops.file_name(processor), processor)


if __name__ == "__main__":
    main()
