"""Decodes JSON documents into typed columns.

Compiled loops decode most documents (``scanner``). The others go to a decoder in plain Python
(``reference``), which gives the same results.

Invariant: a row's columns and types, and whether it is rejected, depend only on its bytes and the
limits, never on the rest of its batch. There is one exception: if there are more paths than the
limit allows, the paths that this decoder saw first get the columns.
"""

from collections.abc import Iterable, Iterator
from functools import cached_property
from typing import Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from tailer.decode.engine import Engine
from tailer.decode.json.columns import Columns
from tailer.decode.json.key_tree import KeyTree
from tailer.decode.json.reference import Reference
from tailer.decode.json.scanner import Scanner
from tailer.decode.json.strict_parser import StrictParser
from tailer.decode.model import Decoded, DecodeLimits, NewPath, rejected_rows
from tailer.decode.parts import Part, join_parts

# A piece is decoded at once. At this size, its cells stay in the cache, and malloc reuses them.
_PIECE_BYTES_MIN: Final = 2 << 20
# Each column of a piece has a fixed cost, so documents with many paths get larger pieces.
_PIECE_BYTES_PER_PATH: Final = 4 << 10
_PIECE_BYTES_MAX: Final = 16 << 20
_PIECE_ROWS_MAX: Final = 65_536


class JsonDecoder:
    """Decodes the documents of one collection from one partition, in order. Not thread-safe.

    The number of columns is limited. ``known_paths`` are the dotted paths that already have
    columns; passing them makes a new decoder choose the same fields as its predecessor. Batches of
    fewer than ``fast_rows_min`` rows go to the reference decoder. A short-lived decoder can reuse
    the ``engine`` of an earlier one, because connecting is slow.
    """

    def __init__(
        self,
        limits: DecodeLimits | None = None,
        known_paths: Iterable[str] = (),
        fast_rows_min: int = 1,
        engine: Engine | None = None,
    ) -> None:
        self._limits = limits or DecodeLimits()
        self._fast_rows_min = fast_rows_min
        self._tree = KeyTree(self._limits.collection_fields_max, known_paths)
        self._parser = StrictParser(self._limits)
        self.engine: Final = engine or Engine()
        """The decoder's connection to DuckDB, which its thread may use between two calls."""

    def decode(
        self,
        values: pa.Array | pa.ChunkedArray,
        *,
        repairs: bool = False,
        packs: bool = False,
        templates: bool = False,
    ) -> Decoded:
        """Decodes a binary or string column with one JSON document per row.

        A bad document raises no error, but is listed in the result's ``rejected``. Raises TypeError
        for a column of another type. With ``repairs``, documents with NaN, an infinity or a
        repeated key are accepted, and the caller must use their new texts and types
        (:meth:`Decoded.texts`, :meth:`Decoded.declarations`). With ``packs``, the result may have
        packed columns (:mod:`alder_common.records.sparse_columns`).
        With ``templates``, it has the hashes of the documents' templates.
        """
        self._tree.overflow = False
        parts: list[Part] = []
        reasons: dict[int, str] = {}
        first_seen: list[NewPath] = []
        repaired: dict[int, str] = {}
        float_paths: dict[int, dict[str, str]] = {}
        start, hashes = 0, np.zeros(len(values), np.int64) if templates else None
        is_scanned = len(values) >= self._fast_rows_min
        for piece in self._pieces(values):
            reference, cells = Reference(self._parser, self._tree, piece, start, repairs), None
            if is_scanned:
                own = None if hashes is None else hashes[start:]
                cells = self._scanner.scan(piece, reference.decode, own)
            else:
                reference.decode([*range(len(piece))])
            kept = places = np.arange(len(piece))
            if reference.reasons:
                kept = np.delete(kept, np.array([*reference.reasons]) - start)
                places = kept.searchsorted(places)
            columns = Columns(len(kept), packs)
            if cells:
                cells.add_to(columns, places, self.engine)
            reference.add_to(columns, places)
            parts.append(Part(kept + start if start else kept, columns.by_name()))
            reasons |= reference.reasons
            repaired |= reference.repaired
            float_paths |= reference.float_paths
            first_seen += reference.first_seen
            start += len(piece)
        kept, table = join_parts(parts)
        rejected, overflow = rejected_rows(reasons), self._tree.overflow
        hashes = None if hashes is None else hashes[kept]
        return Decoded(
            table, kept, rejected, overflow, tuple(first_seen), repaired, hashes, float_paths
        )

    @property
    def top_level_keys(self) -> Iterable[str]:
        """The top-level keys of all documents so far, within the limit on fields."""
        return self._tree.nodes[0].children

    @cached_property
    def _scanner(self) -> Scanner:
        return Scanner(self._tree, self._limits)

    def _pieces(self, values: pa.Array | pa.ChunkedArray) -> Iterator[pa.Array]:
        """Slices the input into pieces that are decoded at once."""
        for rest in _binary_chunks(values):
            rest = rest.fill_null(b"") if rest.null_count else rest
            while len(rest):
                piece = rest.slice(0, _PIECE_ROWS_MAX) if len(rest) > _PIECE_ROWS_MAX else rest
                size = min(_PIECE_BYTES_PER_PATH * len(self._tree.nodes), _PIECE_BYTES_MAX)
                if piece.get_total_buffer_size() > (size := max(size, _PIECE_BYTES_MIN)):
                    total = np.cumsum(pc.binary_length(piece).to_numpy(), dtype=np.int64)
                    piece = piece[: max(1, total.searchsorted(size, side="right"))]
                yield piece
                rest = () if piece is rest else rest.slice(len(piece))


def _binary_chunks(values: pa.Array | pa.ChunkedArray) -> list[pa.Array]:
    chunks = values.chunks if isinstance(values, pa.ChunkedArray) else [values]
    if pa.types.is_binary(values.type) or pa.types.is_large_binary(values.type):
        return chunks
    if pa.types.is_string(values.type) or pa.types.is_null(values.type):
        return [chunk.cast(pa.binary()) for chunk in chunks]
    if pa.types.is_large_string(values.type):
        return [chunk.cast(pa.large_binary()) for chunk in chunks]
    raise TypeError(f"documents must have a binary or string type, not {values.type}")
