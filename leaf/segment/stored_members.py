"""Reads the members of a field in a segment, from their columns where these are stored."""

from collections.abc import Sequence
from typing import Final

import pyarrow as pa

from alder_common.arrays.buffers import single_array
from alder_common.arrays.json_tokens import Numbers
from alder_common.sql import lookalikes
from alder_common.sql.spellings import Spellings, spellings_of
from leaf.format.pages import PAGE_BYTES_TARGET
from leaf.format.segment_meta import SegmentMeta
from leaf.format.shredding import list_columns, list_texts, member_type
from leaf.indexes.base import ColumnIndex
from leaf.segment.blocks import SegmentBlocks
from leaf.segment.columns import ColumnPages
from leaf.segment.members import Members, Piece

PIECE_PAGES: Final = 128
"""The pages of JSON that are parsed together: a few megabytes."""


class SegmentMembers(Members):
    """The members of one field of a segment.

    It has no reference to the Segment, whose blocks are deleted as soon as it is unused.
    """

    def __init__(
        self, field: str, blocks: SegmentBlocks, pages: ColumnPages, meta: SegmentMeta
    ) -> None:
        names = [name for name in list_columns(field) if name in meta.columns]

        def texts(rows: Numbers | range) -> pa.Array:
            own = [single_array(pa.chunked_array(pages.column(name, rows))) for name in names]
            return list_texts(own, len(rows))

        page_rows = meta.columns[names[0]].page_rows if names else meta.rows
        # Pages of very long values exceed their target size, so fewer of them make a piece.
        step = page_rows * min(PIECE_PAGES, page_rows)
        pieces = [
            Piece(min(step, meta.rows - at), blocks.cached, b"piece %d " % at)
            for at in range(0, meta.rows, step)
        ]
        super().__init__(field, texts, pieces, blocks.cached)
        self.stored: Final = {name: meta.columns[name] for name in meta.member_columns(field)}
        """The metadata of the stored member columns."""
        self._blocks, self._pages = blocks, pages
        self._spellings: dict[str, Spellings] = {}
        self._indexes: dict[str, Sequence[ColumnIndex]] = {}
        if field in meta.lists:
            self.structure = frozenset(meta.lists[field].structure)
        elif not names:
            self.structure = frozenset()
        self._is_structure_stored = field in meta.lists or not names

    def needs_parsing(self, name: str) -> bool:
        """False if a column is stored, or the metadata shows that it has only nulls."""
        return name not in self.stored and (not self._is_structure_stored or self.may_have(name))

    def spellings(self, path: str) -> Spellings:
        """The spellings of the strings at a member path."""
        meta = self.stored.get(name := f"string:{path}")
        if meta is None:
            return super().spellings(path)
        if meta.spellings is not None:
            return frozenset(meta.spellings)
        if path not in self._spellings:
            strings = self.dictionary(name) or pa.chunked_array(self._pages.uncached(name))
            self._spellings[path] = spellings_of(strings)
        return self._spellings[path]

    def lookalikes(self, key: str) -> Spellings:
        name = f"string:{lookalikes.split_key(key)[1]}"
        if name not in self.stored:
            return super().lookalikes(key)
        strings = self.dictionary(name) or pa.chunked_array(self._pages.uncached(name))
        return lookalikes.find_flags(key, strings)

    def compact(self, name: str, rows: Numbers | range) -> pa.Array:
        """Reads ascending rows: codes if there is a :meth:`dictionary`. Integers may be narrow."""
        if name in self.stored:
            if not len(rows):
                return pa.array([], pa.int32() if self.stored[name].coded else member_type(name))
            parts = self._pages.compact(name, rows)
            return parts[0] if len(parts) == 1 else pa.concat_arrays(parts)
        return super().compact(name, rows)

    def dictionary(self, name: str) -> pa.Array | None:
        """The sorted distinct values of a column; None if it is not stored as codes."""
        meta = self.stored.get(name)
        return self._blocks.terms(name, meta) if meta is not None and meta.coded else None

    def indexes(self, name: str) -> Sequence[ColumnIndex]:
        """A column's indexes and, last, its zone map; none if it is not stored."""
        if name in self.stored and name not in self._indexes:
            self._indexes[name] = self._blocks.indexes(name, self.stored[name])
        return self._indexes.get(name, ())

    def row_bytes(self, name: str) -> int:
        """Estimates the memory that a scan needs for one value of a column."""
        meta = self.stored.get(name)
        if meta is None:
            return super().row_bytes(name)
        return max(16 if meta.coded else 8, PAGE_BYTES_TARGET // meta.page_rows)
