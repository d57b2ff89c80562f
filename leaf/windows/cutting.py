"""Cuts the rows of a segment in a moving window into pieces that stay the same for long. No I/O.

Each end of the window lies in a *cell* of a grid. The rows in these two cells are the *edge*, which
every query reads. The spans between the cells get longer with their distance from the ends. So when
an end reaches the next cell, mostly a short span changes.

The *body* of a segment is the span of nearly all its values. The few rows outside of it, such as
late events, are cut off, so that the body stays one piece until an end of the window reaches it.
"""

from array import array
from bisect import bisect_left
from collections.abc import Iterable, Sequence
from itertools import pairwise
from statistics import median
from typing import Final, NamedTuple

import numpy as np
from numpy.typing import NDArray

from leaf.windows.ranges import ENDLESS, Span, hull

CELL_ROWS: Final = 1 << 15
"""A cell has between half as many and this many rows, if they are spread evenly.

Otherwise it has up to twice as many, or only one value.
"""
_LEVELS: Final = 8, 64, 512
"""The lengths of the spans between the cells, in cells."""
_OUTLIER_CELLS: Final = 64
"""Outside a body, cells are this many times as long, because they have few rows."""
_OUTLIER_SHARE: Final = 64
"""At each end, up to 1/N of a segment's values may lie outside its body."""
_MARGIN_SHARE: Final = 16
_SAMPLE_ROWS: Final = 1 << 15
_QUANTILES: Final = 512


class Spread(NamedTuple):
    """How a value is spread over the ``rows`` of a segment. ``extent`` has all values.

    Each of the ascending ``quantiles`` stands for an equal share of the rows.
    """

    rows: int
    extent: Span
    body: Span
    quantiles: Sequence[int]

    def rows_in(self, span: Span) -> float:
        """Estimates the number of rows in a span."""
        begin, end = (bisect_left(self.quantiles, one) for one in span)
        return (end - begin) * self.rows / len(self.quantiles)


class Cut(NamedTuple):
    """The cells of a segment's edge, and the spans of its pieces.

    ``brief`` spans change with the cells of a body; ``lasting`` ones rarely do.
    """

    cells: Sequence[Span]
    brief: Sequence[Span]
    lasting: Sequence[Span]


def spread_of(values: NDArray[np.integer], extent: Span) -> Spread:
    """The spread of at least one value."""
    sample = np.sort(values[:: max(1, len(values) // _SAMPLE_ROWS)])
    trimmed = len(sample) // _OUTLIER_SHARE
    low, high = int(sample[trimmed]), int(sample[-1 - trimmed]) + 1
    # The margin takes back the ordinary rows among those that were trimmed.
    margin = (high - low) // _MARGIN_SHARE
    body, step = Span(low - margin, high + margin).within(extent), -(-len(sample) // _QUANTILES)
    return Spread(len(values), extent, body, array("q", sample[step // 2 :: step].tolist()))


def cell_length(bound: int, segments: Iterable[Spread]) -> int:
    """The length of the cells at one end of a window."""
    spreads = [one for one in segments if one.extent.low < bound < one.extent.high]
    densities = [one.rows / (one.body.high - one.body.low) for one in spreads]
    pairs = zip(spreads, densities, strict=True)
    here = sum(density for one, density in pairs if one.body.low < bound < one.body.high)
    even = int(CELL_ROWS / (here or median(densities or [1])))
    length = 1 << max(even.bit_length() - 1, 0)

    def rows() -> float:
        return sum(one.rows_in(_cell(bound, length, one.body)) for one in spreads)

    # Updates of old rows make a body long, although most of its rows are still at its end.
    while length > 1 and rows() > 2 * CELL_ROWS:
        length //= 2
    return length


def cut(window: Span, spread: Spread, low_length: int, high_length: int) -> Cut:
    """Cuts a segment that the window divides. The lengths are those of the cells at its ends."""
    (low, high), body = window.clipped(spread.extent), spread.body
    cells, fine, coarse = list[Span](), set[int](), set[int]()
    if low > -ENDLESS:
        cells.append(_cell(low, low_length, body))
        if body.low <= low < body.high:
            steps = (-(-cells[-1].high // (n * low_length)) * n * low_length for n in _LEVELS)
            fine |= {cells[-1].high, *(one for one in steps if one < body.high)}
        coarse.add(body.low)
        low = cells[-1].high
    if high < ENDLESS:
        cells.append(_cell(high - 1, high_length, body))
        if body.low < high <= body.high:
            steps = (cells[-1].low // (n * high_length) * n * high_length for n in _LEVELS)
            fine |= {cells[-1].low, *(one for one in steps if one > body.low)}
        coarse.add(body.high)
        high = cells[-1].low
    if low > high:
        return Cut([hull(cells)], (), ())
    points = sorted({low, high, *(one for one in fine | coarse if low < one < high)})
    spans = [one for one in map(Span._make, pairwise(points)) if _overlap(one, spread.extent)]
    brief = [one for one in spans if not fine.isdisjoint(one)]
    return Cut(cells, brief, [one for one in spans if fine.isdisjoint(one)])


def core_of(
    window: Span, filled: Span, spreads: Sequence[Spread]
) -> tuple[Span, list[Span]] | None:
    """One span for all segments, whose values are in ``filled``, and the cells beside it.

    None if the window is within its cells. The span always has a lower bound.
    """
    (low, high), cells = window.clipped(filled), []
    if low > -ENDLESS:
        cells.append(_cell(low, cell_length(low, spreads), Span()))
    low = cells[0].high if cells else filled.low
    if high < ENDLESS:
        cells.append(_cell(high - 1, cell_length(high, spreads), Span()))
        high = cells[-1].low
    return (Span(low, high), cells) if low < high else None


def _overlap(one: Span, other: Span) -> bool:
    return not one.within(other).is_empty


def _cell(value: int, length: int, body: Span) -> Span:
    """The cell of a value. No cell reaches across an end of the body."""
    if value < body.low:
        region, length = Span(high=body.low), length * _OUTLIER_CELLS
    elif value >= body.high:
        region, length = Span(low=body.high), length * _OUTLIER_CELLS
    else:
        region = body
    begin = value - value % length
    return Span(begin, begin + length).within(region)
