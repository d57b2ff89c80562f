"""Reads the member columns of one field, in a segment or in a chunk of the live tail.

A column that is not stored is parsed from the field's JSON. That happens in *pieces* of adjacent
rows, each of which is parsed once for all its columns, and then cached.
"""

import threading
from collections.abc import Callable, Iterator, Sequence
from functools import cached_property, reduce
from typing import Final, Protocol

import numpy as np
import pyarrow as pa

from alder.arrow_take import take_rows
from alder_common.arrays.buffers import converted, single_array, taken
from alder_common.arrays.json_tokens import Numbers, offsets_of, ranges
from alder_common.catalog.members import LIST, Structure, list_path
from alder_common.sql import lookalikes
from alder_common.sql.spellings import NONE, Spellings, merged, spellings_of
from leaf.format import shredding
from leaf.format.shredding import Shredded, Sparse, member_type, table_of
from leaf.indexes.base import ColumnIndex

_FEW_ROWS_MAX: Final = 1024
_FEW_SHARE: Final = 16
_STRING_BYTES: Final = 64


class Cached(Protocol):
    """Returns the value that is cached under a key; on a miss, caches the result of ``load``."""

    def __call__[T](self, key: bytes, load: Callable[[], T], size: Callable[[T], int], /) -> T: ...


class Piece:
    """What is known about some adjacent rows. It outlives the concatenation of tail chunks."""

    def __init__(self, rows: int, cached: Cached, key: bytes = b"") -> None:
        self.rows: Final = rows
        self.spellings: Final[dict[str, Spellings]] = {}
        self._cached, self._key = cached, key
        self._lock = threading.Lock()

    def once[T](self, name: str, load: Callable[[], T], size: Callable[[T], int]) -> T:
        """A cached value. Threads that need it at the same time wait for the first."""
        with self._lock:
            return self._cached(self._key + name.encode(), load, size)


class Members:
    """The members of one field. Thread-safe. Any method may raise AlderError(CORRUPT).

    Any member column may be read, whether or not it has values. Its rows are the elements of the
    innermost list around it, numbered through the whole segment or chunk.
    """

    def __init__(
        self,
        field: str,
        texts: Callable[[Numbers | range], pa.Array],
        pieces: Sequence[Piece],
        cached: Cached,
    ) -> None:
        """``texts`` reads the field's JSON, and ``pieces`` cover all rows."""
        self.field: Final = field
        self._texts, self._pieces, self._cached = texts, pieces, cached
        self._bounds = {"": offsets_of(np.array([piece.rows for piece in pieces], np.int64))}

    @cached_property
    def structure(self) -> Structure:
        """The flags of the field. They may include those of rows that a merge has removed."""
        pieces = range(len(self._pieces))
        return shredding.united(self.field, (self._shredded(at).structure for at in pieces))

    def may_have(self, name: str) -> bool:
        """False if a column is known to have only nulls."""
        return shredding.may_have(self.structure, name)

    def spellings(self, path: str) -> Spellings:
        """The spellings of the strings at a member path."""
        name = f"string:{path}"
        if not self.may_have(name):
            return NONE
        for at, piece in enumerate(self._pieces):
            if path not in piece.spellings:
                piece.spellings[path] = spellings_of(self._parsed(at, name).values)
        return reduce(merged, (piece.spellings[path] for piece in self._pieces), NONE)

    def lookalikes(self, key: str) -> Spellings:
        """The flags of a member's strings under a key of :mod:`alder_common.sql.lookalikes`."""
        name = f"string:{lookalikes.split_key(key)[1]}"
        if not self.may_have(name):
            return NONE
        for at, piece in enumerate(self._pieces):
            if key not in piece.spellings:
                piece.spellings[key] = lookalikes.find_flags(key, self._parsed(at, name).values)
        return NONE.union(*(piece.spellings[key] for piece in self._pieces))

    def offsets(self, path: str) -> Numbers:
        """The list at ``path`` in row ``i`` has the elements ``offsets[i]:offsets[i + 1]``."""

        def load() -> Numbers:
            lengths = self.compact(f"{LIST}:{path}", range(self._piece_bounds(list_path(path))[-1]))
            return offsets_of(np.asarray(lengths.fill_null(0)))

        return self._cached(b"offsets:" + path.encode(), load, lambda array: array.nbytes)

    def rows_of(self, path: str, elements: Numbers) -> Numbers:
        """The distinct rows of the segment that have these ascending rows of a member's table."""
        while path := list_path(path):
            elements = self.offsets(path).searchsorted(elements, "right") - 1
            elements = elements[np.diff(elements, prepend=-1) > 0]
        return elements

    def compact(self, name: str, rows: Numbers | range) -> pa.Array:
        """Reads ascending rows: codes if there is a :meth:`dictionary`. Integers may be narrow."""
        if not len(rows) or not self.may_have(name):
            return pa.nulls(len(rows), member_type(name))
        few = min(_FEW_ROWS_MAX, self._piece_bounds(table_of(name))[-1] // _FEW_SHARE)
        if name not in self.structure and len(rows) <= few:
            return self._of_few(name, np.asarray(rows))
        return single_array(pa.chunked_array(self._of_pieces(name, rows)))

    def column(self, name: str, rows: Numbers | range) -> pa.Array:
        """Reads ascending rows of a column, in its own type."""
        values, terms = self.compact(name, rows), self.dictionary(name)
        return converted(values, member_type(name)) if terms is None else take_rows(terms, values)

    def dictionary(self, name: str) -> pa.Array | None:
        """The sorted distinct values of a column; None if it is not stored as codes."""
        return None

    def indexes(self, name: str) -> Sequence[ColumnIndex]:
        """A column's indexes and, last, its zone map; none if it is not stored."""
        return ()

    def row_bytes(self, name: str) -> int:
        """Estimates the memory that a scan needs for one value of a column."""
        return _STRING_BYTES if member_type(name) == pa.string() else 8

    def _of_few(self, name: str, rows: Numbers) -> pa.Array:
        """Parses only the lists that have these rows."""
        owners = self.rows_of(shredding.path_of(name), rows)
        parsed = self._elements(table_of(name), owners)
        values = shredding.extract(self._texts(owners), name).dense(len(parsed))
        return values.take(parsed.searchsorted(rows))

    def _elements(self, table: str, rows: Numbers) -> Numbers:
        """The rows of a table that lie in some rows of the segment."""
        if not table:
            return rows
        above, offsets = self._elements(list_path(table), rows), self.offsets(table)
        return ranges(offsets[above], offsets[above + 1] - offsets[above])

    def _of_pieces(self, name: str, rows: Numbers | range) -> Iterator[pa.Array]:
        bounds = self._piece_bounds(table_of(name))
        if isinstance(rows, range):
            cuts = np.clip(bounds - rows.start, 0, len(rows))
        else:
            cuts = rows.searchsorted(bounds)
        for at in np.flatnonzero(np.diff(cuts)).tolist():
            own, begin = rows[cuts[at] : cuts[at + 1]], int(bounds[at])
            values = self._parsed(at, name).dense(int(bounds[at + 1]) - begin)
            if isinstance(own, range):
                yield values.slice(own.start - begin, len(own))
            else:
                yield taken(values, own - begin)

    def _piece_bounds(self, table: str) -> Numbers:
        """The first row of each piece in a table, and the table's number of rows."""
        if table not in self._bounds:
            self._bounds[table] = self.offsets(table)[self._piece_bounds(list_path(table))]
        return self._bounds[table]

    def _shredded(self, at: int) -> Shredded:
        def load() -> Shredded:
            return shredding.shred(self._texts_of(at), self.field)

        return self._pieces[at].once(f":{self.field}", load, lambda one: one.size_bytes)

    def _parsed(self, at: int, name: str) -> Sparse:
        if name in self.structure:
            shredded = self._shredded(at)
            if name in shredded.columns or not shredding.may_have(shredded.structure, name):
                return shredded.columns.get(name) or Sparse(pa.array([], member_type(name)))

        def load() -> Sparse:
            return shredding.extract(self._texts_of(at), name)

        return self._pieces[at].once(name, load, lambda one: one.size_bytes)

    def _texts_of(self, at: int) -> pa.Array:
        return self._texts(range(*self._bounds[""][at : at + 2]))
