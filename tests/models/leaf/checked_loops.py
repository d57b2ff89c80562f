"""Runs the loops over pages as plain Python, where an index outside an array raises an error."""

import numpy as np

from leaf.compiled import page_loops, source


def in_python(loop, *arguments):
    """Replaces :func:`leaf.compiled.page_loops.run`."""
    passed = []
    for one in arguments:
        if isinstance(one, list):
            passed += [[np.frombuffer(page, np.uint8) for page in one], np.array([*map(len, one)])]
        elif isinstance(one, int):
            passed.append(one)
        else:
            kind = np.dtype(source.PAGE_LOOPS[loop][len(passed)])
            passed.append(np.frombuffer(one, kind, memoryview(one).nbytes // kind.itemsize))
    try:
        with np.errstate(over="ignore"):
            result = int(loop(*passed))
    except IndexError as error:  # Callers would take it for a damaged page.
        raise AssertionError from error
    if result < 0:
        raise page_loops.Malformed
    return result
