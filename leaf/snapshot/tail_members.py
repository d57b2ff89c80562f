"""Keeps the parsed lists of the live tail, also when its chunks are concatenated.

They are freed with their chunk, and are limited to a multiple of the size of their JSON.
"""

from itertools import pairwise
from typing import Final

import pyarrow as pa

from alder_common.arrays.buffers import single_array, string_parts
from alder_common.arrays.json_tokens import Numbers
from alder_common.records.sparse_columns import TableColumns
from alder_common.telemetry.metrics import Cache
from leaf.format.shredding import list_columns, list_texts, run_bounds
from leaf.segment.members import Members, Piece
from leaf.segment.page_cache import PageCache

KEPT_BYTES_MIN: Final = 256 << 10
"""Less JSON than this is parsed again after a concatenation, so that a chunk has few pieces."""
_GROWTH_MAX: Final = 6
"""Parsed lists are usually smaller than their text, but a digit and a comma become 8 bytes."""
_CACHE_BYTES_MIN: Final = 1 << 20


class TailMembers:
    """The members of all fields of a chunk. Thread-safe."""

    def __init__(self, columns: TableColumns) -> None:
        self._columns = columns
        self._members: dict[str, Members] = {}
        self._kept: dict[str, dict[int, Piece]] = {}
        """For each field, the large pieces by their first row."""

    def reuse(self, part: TailMembers, begin: int) -> None:
        """Takes over the parsed lists of a chunk whose rows are now those from ``begin`` on."""
        for field, pieces in part._kept.copy().items():
            moved = {begin + row: piece for row, piece in pieces.items()}
            self._kept.setdefault(field, {}).update(moved)

    def of(self, field: str) -> Members:
        """The members of a field, which the chunk need not have."""
        if field not in self._members:
            self._members[field] = self._opened(field)
        return self._members[field]

    def _opened(self, field: str) -> Members:
        columns = list(map(self._columns.column, filter(self._columns.has, list_columns(field))))

        def texts(rows: Numbers | range) -> pa.Array:
            own = [
                one.slice(rows.start, len(rows)) if isinstance(rows, range) else one.take(rows)
                for one in columns
            ]
            return list_texts(list(map(single_array, own)), len(rows))

        pieces = dict(self._kept.get(field, {}))
        kept = dict(pieces)
        ends = [0, *(row + piece.rows for row, piece in kept.items())]
        for gap in list(map(range, ends, [*kept, self._columns.table.num_rows], strict=False)):
            offsets, _ = string_parts(new := texts(gap))
            for begin, end in pairwise(run_bounds(new)):
                size = int(offsets[end] - offsets[begin])
                pieces[gap[begin]] = Piece(end - begin, _cache(size).get_or_load)
                if size >= KEPT_BYTES_MIN:
                    kept[gap[begin]] = pieces[gap[begin]]
        self._kept[field] = dict(sorted(kept.items()))
        cache = _cache(sum(one.nbytes for one in columns))
        return Members(field, texts, [pieces[row] for row in sorted(pieces)], cache.get_or_load)


def _cache(text_bytes: int) -> PageCache:
    return PageCache(_CACHE_BYTES_MIN + _GROWTH_MAX * text_bytes, Cache.TAIL_LISTS)
