"""Decodes JSON documents into typed columns.

There are four ways to decode a row, and all give the same result:

- If the text between the values matches a known template (a shape), the values are sliced out
  without parsing (``shape_matcher``).
- For most other rows, DuckDB extracts the values in one vectorised statement (``extract``).
- If many rows have other keys, they are split into values level by level (``flatten``).
- The remaining rows are parsed in Python (``strict_parser``).

Invariant: a row's columns and types, and whether it is rejected, depend only on its bytes and the
limits, never on the rest of its batch. There is one exception: if there are more paths than the
limit allows, the paths that this decoder saw first get the columns.
"""

from collections.abc import Iterable, Iterator
from typing import Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from alder_common.records.sparse_columns import pack, packed_names, unpack
from tailer.decode.engine import Engine
from tailer.decode.json.batch import Round
from tailer.decode.json.key_tree import Structure
from tailer.decode.model import Decoded, DecodeLimits, NewPath, rejected_rows
from tailer.decode.parts import Part, join_parts

# The size of a piece that is decoded at once: small enough to bound memory, and large enough to
# amortise the fixed cost of a DuckDB statement.
_ROUND_BYTES_MAX: Final = 16 * 1024 * 1024
_ROUND_ROWS_MAX: Final = 32_768
_ROUND_ROWS_MIN: Final = 1_024
# For fewer rows, parsing in Python is faster than extracting with DuckDB. Measured per row: 0.08
# against 0.13 ms for 150 rows, 0.06 against 0.05 ms for 600.
_FAST_ROWS_MIN: Final = 384


class JsonDecoder:
    """Decodes the documents of one collection from one partition, in order. Not thread-safe.

    The number of columns is limited. ``known_paths`` are the dotted paths that already have
    columns; passing them makes a new decoder choose the same fields as its predecessor. Batches of
    fewer than ``fast_rows_min`` rows are parsed row by row. ``distinct_paths`` is the rule of that
    name in :class:`alder.catalog.capabilities.Capabilities`.
    """

    def __init__(
        self,
        limits: DecodeLimits | None = None,
        known_paths: Iterable[str] = (),
        fast_rows_min: int = _FAST_ROWS_MIN,
        *,
        distinct_paths: bool = True,
    ) -> None:
        limits = limits or DecodeLimits()
        self._structure = Structure(limits.collection_fields_max, known_paths)
        self.engine: Final = Engine()
        """The decoder's connection to DuckDB, which its thread may use between two calls."""
        self._round = Round(limits, self._structure, self.engine, fast_rows_min, distinct_paths)
        self._round_rows = _ROUND_ROWS_MIN

    def decode(
        self, values: pa.Array | pa.ChunkedArray, *, repairs: bool = False, packs: bool = False
    ) -> Decoded:
        """Decodes a binary or string column with one JSON document per row.

        A bad document raises no error, but is listed in the result's ``rejected``. Raises TypeError
        for a column of another type. With ``repairs``, documents with NaN or a repeated key are
        accepted, and the caller must use their new texts (:meth:`Decoded.texts`). With ``packs``,
        the result may have packed columns (:mod:`alder_common.records.sparse_columns`).
        """
        self._structure.overflow = False
        parts: list[Part] = []
        reasons: dict[int, str] = {}
        first_seen: list[NewPath] = []
        repaired: dict[int, str] = {}
        start = 0
        for texts in self._pieces(_binary_chunks(values)):
            result = self._round.decode(texts, repairs)
            repaired.update((row + start, text) for row, text in result.repaired.items())
            parts.append(Part(result.part.rows + start, result.part.columns))
            reasons.update((row + start, reason) for row, reason in result.reasons.items())
            first_seen += [one._replace(row=one.row + start) for one in result.first_seen]
            if self._structure.is_sparse:
                self._round_rows = _ROUND_ROWS_MAX
            elif result.strict_count * 10 > len(texts):
                self._round_rows = _ROUND_ROWS_MIN
            else:
                self._round_rows = min(2 * self._round_rows, _ROUND_ROWS_MAX)
            start += len(texts)
        kept, table = join_parts(parts)
        if packs:
            table = pack(table)
        elif packed_names(table):
            table = unpack(table)
            table = table.select(sorted(table.column_names))
        overflow = self._structure.overflow
        return Decoded(table, kept, rejected_rows(reasons), overflow, tuple(first_seen), repaired)

    def _pieces(self, chunks: list[pa.Array]) -> Iterator[pa.Array]:
        """Slices the input into pieces that are small enough to decode at once."""
        for chunk in chunks:
            start = 0
            while start < len(chunk):
                piece = chunk.slice(start, self._round_rows)
                if piece.get_total_buffer_size() > _ROUND_BYTES_MAX:
                    sizes = pc.binary_length(piece).fill_null(0).to_numpy(zero_copy_only=False)
                    total = np.cumsum(sizes, dtype=np.int64)
                    fitting = int(np.searchsorted(total, _ROUND_BYTES_MAX, side="right"))
                    piece = piece.slice(0, max(1, fitting))
                yield piece
                start += len(piece)


def _binary_chunks(values: pa.Array | pa.ChunkedArray) -> list[pa.Array]:
    chunks = values.chunks if isinstance(values, pa.ChunkedArray) else [values]
    if pa.types.is_string(values.type) or pa.types.is_null(values.type):
        return [chunk.cast(pa.binary()) for chunk in chunks]
    if pa.types.is_large_string(values.type):
        return [chunk.cast(pa.large_binary()) for chunk in chunks]
    if pa.types.is_binary(values.type) or pa.types.is_large_binary(values.type):
        return chunks
    raise TypeError(f"documents must have a binary or string type, not {values.type}")
