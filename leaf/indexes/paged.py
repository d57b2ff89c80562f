"""Helpers for indexes that store one long sorted list of entries in pages."""

from collections.abc import Callable, Iterator
from itertools import pairwise
from typing import Final

import numpy as np
from numpy.typing import NDArray

from leaf.indexes.row_sets import Bounds, Numbers, of_ranges

_SLICES_MAX: Final = 64
"""More ranges than this are read page by page instead of range by range."""


def by_page(pages: NDArray[np.int64]) -> Iterator[tuple[int, slice]]:
    """Yields each distinct number of the ascending ``pages``, with the slice that has it."""
    if len(pages) == 1:
        yield pages.item(), slice(1)
    elif len(pages):
        changes = np.flatnonzero(pages[1:] != pages[:-1]) + 1
        for begin, end in pairwise([0, *changes.tolist(), len(pages)]):
            yield pages.item(begin), slice(begin, end)


def rows_in_ranges(
    begins: Bounds, ends: Bounds, page_entries: int, rows_of_page: Callable[[int], Numbers]
) -> Numbers:
    """Reads the row numbers of the entries in ascending, disjoint ranges ``[begin, end)``."""
    parts = [np.empty(0, dtype=np.uint32)]
    if len(begins) > _SLICES_MAX:
        filled = begins < ends
        pages, within = np.divmod(of_ranges(begins[filled], ends[filled]).rows(), page_entries)
        parts += [rows_of_page(page).take(within[own], mode="clip") for page, own in by_page(pages)]
        return np.concatenate(parts)
    for begin, end in zip(begins.tolist(), ends.tolist(), strict=True):
        if begin < end:
            for page in range(begin // page_entries, -(-end // page_entries)):
                first = page * page_entries
                parts.append(rows_of_page(page)[max(0, begin - first) : end - first])
    return np.concatenate(parts)
