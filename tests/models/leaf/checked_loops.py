"""Runs the loops over pages as plain Python, where an index outside an array raises an error."""

import struct
from contextlib import suppress
from itertools import accumulate
from unittest.mock import Mock, patch

import numpy as np
import pyarrow as pa

from alder_common.compiled.interpreter import words_at
from leaf.compiled import page_loops, source
from leaf.compiled.fetch_source import fetch
from leaf.compiled.library import LIBRARY
from leaf.compiled.search_source import search
from leaf.format.frame import unframed
from leaf.format.page_runs import decode_values
from leaf.format.pages import PAGE_ROWS, decoding, presence_of
from leaf.segment import page_reader, picked_rows, raw_blocks
from leaf.segment.descriptions import StoredPart
from leaf.segment.page_cache import PageCache
from leaf.segment.raw_blocks import FORMS


def in_python(loop, *arguments):
    """Replaces :func:`leaf.compiled.page_loops.run`."""
    passed = []
    for one in arguments:
        if isinstance(one, int):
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


def decode_page(page, kind, what):
    """Decodes a stored page of any number of rows. Its strings go through no compiled loop."""
    with decoding(what):
        return decode_values(memoryview(unframed(page, what)), kind, PAGE_ROWS)


def plainly_decoded(page, kind, rows):
    """What a page of numbers or strings means, found without any compiled loop."""
    with decoding("page"):
        found, present, body = presence_of(memoryview(unframed(page, "page")), PAGE_ROWS)
        if found != rows:
            raise ValueError("the page has an unexpected number of rows")
        if kind == pa.string():
            return decode_page(page, kind, "page")
        present = np.ones(rows, np.bool_) if present is None else present
        values, count = np.zeros(rows, kind.to_pandas_dtype()), int(present.sum())
        if count:
            values[present] = (_floats if kind == pa.float64() else _integers)(bytes(body), count)
        return pa.array(values, kind, mask=~present)


def _floats(body, count):
    if len(body) == 8 * count:
        return [struct.unpack("<d", body[at::count])[0] for at in range(count)]
    return _integers(body[1:], count) / [10.0**places for places in range(10)][body[0]]


def _integers(body, count):
    are_deltas, base, first, width = struct.unpack_from(">BqqB", body)
    stored, data = count - are_deltas, body[18:]
    if are_deltas > 1 or width > 8 or len(data) != stored * width:
        raise ValueError("the integer data has the wrong length")
    parts = (data[at::stored] if width > 2 else data[at * width :][:width] for at in range(stored))
    values = [base + int.from_bytes(part, "little") for part in parts]
    values = accumulate(values, initial=first) if are_deltas else values
    return np.array([one % (1 << 64) for one in values], np.uint64).view(np.int64)


class _OnePage(StoredPart):
    def __init__(self, kind):
        self.blocks = Mock(scope=0, cache=PageCache(0), location=None)
        form = FORMS[kind.value_type if pa.types.is_list(kind) else kind]
        facts = form, PAGE_ROWS, PAGE_ROWS
        self._column = Mock(facts=facts, kind=kind, key=0, index=None, hash_bits=0)

    def raw_column(self, _):
        return self._column


def picked(payload, kind, rows):
    """Some rows of one page; None for a type that the loops lack, and if they refuse the page."""
    if (kind.value_type if pa.types.is_list(kind) else kind) not in FORMS:
        return None
    with (
        patch.object(raw_blocks, "load", lambda _, keys: dict.fromkeys(keys, payload)),
        patch.object(page_reader, "type_of", lambda _: kind),
        patch.dict(LIBRARY.functions, {(fetch,): with_checked_indexes(fetch)}),
        patch.object(picked_rows, "outputs_of", page_reader.outputs_of.__wrapped__),
        suppress(page_reader.TooLarge),
    ):
        return picked_rows.PickedRows.of(_OnePage(kind), np.array(rows)).picked(("it",)).get("it")
    return None


def damage_blocks(monkeypatch, cache, damage):
    """Runs the search and the fetch as Python, over blocks of which ``damage`` replaces some."""
    load = raw_blocks.load

    def damaged(columns, keys):
        blocks = load(columns, keys)
        cache.clear()  # The run finds only what it has loaded itself.
        return blocks | damage(blocks)

    monkeypatch.setattr(raw_blocks, "load", damaged)
    for loop in (search, fetch):
        monkeypatch.setitem(LIBRARY.functions, (loop,), with_checked_indexes(loop))
