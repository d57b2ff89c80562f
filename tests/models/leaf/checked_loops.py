"""Runs the loops over pages as plain Python, where an index outside an array raises an error."""

from types import SimpleNamespace
from unittest.mock import patch

import numpy as np
import pyarrow as pa

from alder.common_errors import corrupt
from alder_common.compiled.interpreter import words_at
from leaf.compiled import page_loops, source
from leaf.format.pages import PAGE_ROWS, decode_page
from leaf.segment import page_reader
from leaf.segment.raw_blocks import FORMS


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


def with_checked_indexes(loop):
    """Replaces a compiled loop that takes the address of a run."""

    def run(address, *integers):
        try:
            with np.errstate(over="ignore"):
                return int(loop(words_at(address), *integers))
        except (IndexError, ValueError) as error:
            raise AssertionError from error

    return run


def plainly_decoded(page, kind, rows):
    """What the decoder of single pages, which has no compiled loop, makes of a stored page."""
    values = decode_page(page, kind, "page")
    if len(values) != rows:
        raise corrupt("the page has an unexpected number of rows")
    return values


def picked(payload, kind, rows):
    """Some rows of one page; None for a type that the loops lack. Raises Malformed."""
    form = FORMS.get(kind.value_type if pa.types.is_list(kind) else kind)
    facts = form and page_loops.integers([form, PAGE_ROWS, PAGE_ROWS, 0]).tobytes()
    column = SimpleNamespace(name="it", kind=kind, facts=facts)
    with patch.multiple(page_reader, run=in_python, fetch=lambda _, at: [payload] * len(at)):
        return page_reader.read_values([[column]], np.array(rows, np.int64)).get("it")
