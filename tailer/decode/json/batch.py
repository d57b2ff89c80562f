"""Decodes one batch of a few thousand JSON documents from bytes to columns.

Rows that are too long or not UTF-8 are rejected first. Rows that match a known shape (a text
template, see ``shape``) are decoded next. The remaining rows are checked for depth and number of
keys, and DuckDB extracts their values in one vectorised statement.

Some of the rows with rare or new keys go to the strict parser, which parses them one by one in
Python. The decoder learns the keys from those rows, and then retries the extraction on the
remaining rows. Many rows that are still left are flattened (``flatten``). The first row with a new
path always goes to the strict parser. It reads rows in input order, so only the input determines
which fields get a column first.
"""

from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from typing import Final

import duckdb
import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from alder.catalog import paths
from alder.catalog.field_types import column_name
from tailer.decode.engine import Engine
from tailer.decode.json.cells import LongCells
from tailer.decode.json.extract import Extracted, extract, text_buffer
from tailer.decode.json.flatten import flatten
from tailer.decode.json.key_tree import Node, Plan, Structure
from tailer.decode.json.quote_scan import Bytes, Positions, mark_nulls, scan, skip_space
from tailer.decode.json.shape_matcher import Shapes
from tailer.decode.json.strict_parser import (
    EMPTY_REASON,
    Members,
    RefusedError,
    RepairableError,
    StrictParser,
    deep_reason,
    fields_reason,
    size_reason,
    text_of,
)
from tailer.decode.json.survey import survey
from tailer.decode.json.typed_columns import type_cells
from tailer.decode.model import DecodeLimits, Mask, NewPath, RowIndices
from tailer.decode.parts import NOTHING, Part, interleave

# How many rows are parsed in Python, to learn their keys, before DuckDB is retried on the rest.
_LEARN_ROWS: Final = 128
_LEARN_TRIES: Final = 4
# A column with fewer cells is cheaper to type together with other columns.
_SPARSE_CELLS: Final = 1_024

UNCLOSED_REASON: Final = "not valid JSON: a string has no closing quote"


@dataclass(frozen=True, slots=True)
class RoundResult:
    """The result of decoding one batch.

    ``part`` has the accepted rows, and ``reasons`` has the reason for each rejected row.
    ``strict_count`` is the number of rows that fell back to the slow row-by-row parser.
    ``first_seen`` lists the paths that occurred for the first time. ``repaired`` has the new text
    of each row that was repaired.
    """

    part: Part
    reasons: dict[int, str]
    strict_count: int
    first_seen: list[NewPath] = field(default_factory=list)
    repaired: dict[int, str] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class _Texts:
    """The documents of a batch, prepared for both the row-by-row parser and DuckDB.

    The row-by-row parser reads ``original``. DuckDB reads ``marked``, in which JSON nulls are
    replaced by a marker string (see ``mark_nulls``). Only the rows in the mask ``fast`` may be
    given to DuckDB. ``keys`` and ``quotes`` count the keys and quote characters of each row.
    ``quotes`` is correct only for the rows in the mask ``plain``, which contain no backslash.
    """

    original: pa.Array
    marked: pa.Array
    keys: npt.NDArray[np.int64]
    quotes: npt.NDArray[np.int64]
    fast: Mask
    plain: Mask

    def at(self, rows: RowIndices) -> pa.Array:
        """Returns the documents at these ascending row indices, in the form that DuckDB reads."""
        return self.marked if len(rows) == len(self.keys) else self.marked.take(pa.array(rows))


class Round:
    """Decodes batches of JSON documents one at a time.

    It remembers the keys and text templates (shapes) of earlier batches, to decode later ones
    faster.
    """

    def __init__(
        self,
        limits: DecodeLimits,
        structure: Structure,
        engine: Engine,
        fast_rows_min: int,
        distinct_paths: bool,
    ) -> None:
        self._distinct_paths = distinct_paths
        self._limits = limits
        self._fast_rows_min = max(1, fast_rows_min)
        self._structure = structure
        self._parser = StrictParser(limits, distinct_paths)
        self._engine = engine
        # Matching row by row stays competitive for larger batches than parsing row by row. For 400
        # events of many shapes it takes 8 ms, and batch matching takes 17 ms.
        self._shapes = Shapes(structure, self._engine, self._fast_rows_min * 3 // 2)

    def decode(self, values: pa.Array, repairs: bool) -> RoundResult:
        """Decodes a binary column of JSON documents. Result indices refer to ``values``."""
        reasons = _unreadable(values, self._limits)
        readable = _without(len(values), reasons)
        shaped = self._shaped(values, readable)
        if len(shaped.rows) == len(readable):
            return RoundResult(shaped, reasons, 0)
        others = np.setdiff1d(readable, shaped.rows, assume_unique=True)
        rest = values.take(others) if len(others) < len(values) else values
        texts, refused = self._prepare(rest)
        todo = _without(len(others), refused)
        parts: list[Part] = []
        first_seen: list[NewPath] = []
        repaired: dict[int, str] = {}
        strict_count = tries = 0

        def parse(rows: RowIndices) -> Part:
            nonlocal strict_count
            strict_count += len(rows)
            return self._strict(texts, rows, refused, first_seen, repaired if repairs else None)

        while len(todo):
            done = self._fast(texts, todo[texts.fast[todo]])
            parts.extend(done)
            if done_count := sum(len(part.rows) for part in done):
                self._structure.observe(done_count)
            for part in done:
                todo = np.setdiff1d(todo, part.rows, assume_unique=True)
            left = np.count_nonzero(texts.fast[todo])
            may_learn = tries < _LEARN_TRIES and not self._structure.is_sparse
            if not may_learn or left - _LEARN_ROWS < self._fast_rows_min:
                is_few = left < self._fast_rows_min
                parts += [parse(todo)] if is_few else self._flattened(texts, todo, parse)
                break
            parts.append(parse(todo[:_LEARN_ROWS]))
            todo, tries = todo[_LEARN_ROWS:], tries + 1
        part = interleave(parts)
        if not self._structure.is_sparse:
            intact = np.setdiff1d(part.rows, list(repaired)) if repaired else part.rows
            self._shapes.learn(rest, intact)
        reasons.update((int(others[row]), reason) for row, reason in refused.items())
        part = interleave([shaped, Part(others[part.rows], part.columns)])
        first_seen = [one._replace(row=int(others[one.row])) for one in first_seen]
        repaired = {int(others[row]): text for row, text in repaired.items()}
        return RoundResult(part, reasons, strict_count, first_seen, repaired)

    def _shaped(self, values: pa.Array, readable: RowIndices) -> Part:
        """Decodes the rows that match a known text template (shape).

        Only the rows at the indices in ``readable`` are tried.
        """
        if self._structure.is_sparse:
            return NOTHING
        whole = len(readable) == len(values)
        part = self._shapes.decode(values if whole else values.take(pa.array(readable)))
        return Part(readable[part.rows], part.columns)

    def _prepare(self, values: pa.Array) -> tuple[_Texts, dict[int, str]]:
        """Checks the raw bytes. Returns the prepared texts, and the reasons for rejected rows."""
        data, offsets = text_buffer(values)
        first, stuck = skip_space(data, offsets[:-1])
        fast = ~(stuck | (data[first] != ord("{")))
        seen = survey(data, offsets, self._limits.depth_max)
        keys, quotes, nulls = seen.keys, seen.quotes, [seen.nulls]
        unclosed = (quotes & 1).astype(np.bool_)
        deep = np.zeros(len(values), dtype=np.bool_)
        odd = np.flatnonzero(~seen.plain)
        if len(odd):
            odd_data, odd_offsets = text_buffer(values.take(pa.array(odd)))
            found = scan(odd_data, odd_offsets, self._limits.depth_max)
            keys[odd], unclosed[odd], deep[odd] = found.keys, found.unclosed, found.deep
            fast[odd] &= ~found.strict
            row = np.searchsorted(odd_offsets, found.nulls, side="right") - 1
            nulls.append(found.nulls + (offsets[odd] - odd_offsets[:-1])[row])
        marked = _marked(data, offsets, np.concatenate(nulls))
        many_keys = keys > self._limits.document_fields_max
        # Only the strict parser can tell how many of the keys have distinct paths.
        fast &= ~many_keys
        return _Texts(values, marked, keys, quotes, fast, seen.plain), {
            **_reasons(many_keys & (not self._distinct_paths), fields_reason(self._limits)),
            **_reasons(unclosed, UNCLOSED_REASON),
            **_reasons(deep, deep_reason(self._limits)),
        }

    def _fast(self, texts: _Texts, rows: RowIndices) -> list[Part]:
        """Uses DuckDB to decode the rows whose keys are all frequent. Other rows are skipped."""
        plan = self._structure.root.plan
        if plan is None or not plan.layers:
            return []
        plain = self._extracted(texts, rows[texts.plain[rows]], plan, plain=True)
        others = self._extracted(texts, rows[~texts.plain[rows]], plan, plain=False)
        return [plain, others]

    def _extracted(self, texts: _Texts, rows: RowIndices, plan: Plan, *, plain: bool) -> Part:
        if len(rows) < self._fast_rows_min:
            return NOTHING
        try:
            found = extract(texts.at(rows), plan, self._engine, plain=plain)
            whole = found.keys == texts.keys[rows]
            if plain:
                retyped = (found.quotes != texts.quotes[rows]) & (whole | found.doubtful)
                texts.plain[rows[retyped]] = False
                whole &= ~retyped
            if not whole.all():
                found = found.filter(whole)
            part, refused = self._typed(rows[whole], found)
        except duckdb.Error:
            # Parsing these rows one by one will find the row that DuckDB fails on.
            self._engine.reset()
            texts.fast[rows] = False
            return NOTHING
        return part if refused is None else part.filter(~refused)

    def _typed(self, rows: RowIndices, found: Extracted) -> tuple[Part, Mask | None]:
        columns = {
            column_name("string", node.path): values
            for node, values in found.strings
            if values.null_count < len(values)
        }
        sparse = []
        refused = np.zeros(len(rows), dtype=np.bool_)
        for node, column in found.cells:
            valid = len(column) - column.null_count
            if valid < max(_SPARSE_CELLS, len(column) // 8):
                sparse.append((node, column))
                continue
            typed = type_cells(column, self._engine, null_marks=True)
            for tag, values in typed.columns.items():
                columns[column_name(tag, node.path)] = values
            if "string" in typed.columns:
                strings = typed.columns["string"]
                node.strings += len(strings) - strings.null_count
            if typed.refused is not None:
                refused |= typed.refused
        if sparse:
            cells = LongCells.of_columns(sparse)
            typed = type_cells(cells.texts, self._engine, null_marks=True)
            columns.update(cells.columns(typed, len(rows), packs=False))
            if typed.refused is not None:
                refused[cells.rows[typed.refused]] = True
        return Part(rows, columns), refused if refused.any() else None

    def _flattened(
        self, texts: _Texts, rows: RowIndices, parse: Callable[[RowIndices], Part]
    ) -> list[Part]:
        """Decodes rows with any keys. ``parse`` decodes those that need the strict parser."""
        fast = rows[texts.fast[rows]]
        try:
            found = flatten(texts.original.take(fast).cast(pa.string()), self._engine)
            typed = type_cells(found.texts, self._engine, null_marks=False)
        except duckdb.Error:
            self._engine.reset()
            return [parse(rows)]
        is_done = ~found.failed
        if typed.refused is not None:
            is_done[found.rows[typed.refused]] = False
        root = self._structure.root
        is_new = np.asarray([not (node and node.seen) for node in found.nodes(root)], np.bool_)
        new = np.flatnonzero(is_new[found.slots] & is_done[found.rows])
        _, firsts = np.unique(found.slots[new], return_index=True)
        is_done[found.rows[new[firsts]]] = False
        parsed = parse(np.setdiff1d(rows, fast[is_done], assume_unique=True))
        nodes = found.nodes(root)
        is_field = np.asarray([bool(node and node.field) for node in nodes], np.bool_)
        kept = is_done[found.rows]
        if not (self._structure.overflow or is_field[found.slots[kept]].all()):
            return [parsed, parse(fast[is_done])]  # The parser has refused the first row of a path.
        kept &= is_field[found.slots]
        counts = np.bincount(found.slots[kept]).tolist()
        for node, count in zip(fields := [node or root for node in nodes], counts, strict=False):
            node.atoms += count
        self._structure.observe(count := int(np.count_nonzero(is_done)))
        cells = LongCells(fields, found.slots, np.cumsum(is_done)[found.rows] - 1, found.texts)
        columns = cells.columns(typed, count, self._structure.is_sparse, kept)
        return [parsed, Part(fast[is_done], columns)]

    def _strict(
        self,
        texts: _Texts,
        rows: RowIndices,
        refused: dict[int, str],
        first_seen: list[NewPath],
        repaired: dict[int, str] | None,
    ) -> Part:
        """Parses rows one by one and returns their columns. Adds invalid rows to ``refused``.

        New paths are added to ``first_seen``. Only this method can find a new path, because the
        faster ways of decoding accept only rows whose paths are all known.
        """
        if not len(rows):
            return NOTHING
        found = _Cells()
        good: list[int] = []
        documents = texts.original.take(rows).cast(_text_type(texts.original)).to_pylist()
        for row, document in zip(rows.tolist(), documents, strict=True):
            try:
                members = self._parse(document, row, repaired)
            except RefusedError as error:
                refused[row] = str(error)
                continue
            new = self._walk(self._structure.root, members, len(good), found)
            if new:
                places = enumerate(_paths("", members))
                first_seen.extend(NewPath(path, row, at) for at, path in places if path in new)
            good.append(row)
        self._structure.observe(len(rows))
        return self._columns_of(np.asarray(good, dtype=np.int64), found.collected(), refused)

    def _parse(self, document: str, row: int, repaired: dict[int, str] | None) -> Members:
        try:
            return self._parser.parse(document)
        except RepairableError:
            if repaired is None:
                raise
        members = self._parser.repair(document)
        repaired[row] = text_of(members)
        return members

    def _walk(self, parent: Node, members: Members, place: int, found: "_Cells") -> set[str]:
        """Adds the values of a JSON object to ``found``, and returns the paths that are new."""
        new: set[str] = set()
        for key, value in members:
            node = self._structure.child(parent, key)
            if node is None:
                continue
            if isinstance(value, Members) and value:
                new |= self._walk(node, value, place, found)
            elif self._structure.admit(node):
                node.atoms += 1
                if not node.seen:
                    node.seen = True
                    new.add(node.path)
                if value is not None:
                    found.add(place, node, text_of(value))
        return new

    def _columns_of(self, rows: RowIndices, cells: LongCells, refused: dict[int, str]) -> Part:
        """Converts the JSON texts of all paths to typed columns in one step.

        If DuckDB fails, the rows are bisected to find the bad row, which is added to ``refused``.
        """
        try:
            typed = type_cells(cells.texts, self._engine, null_marks=False)
            return Part(rows, cells.columns(typed, len(rows), self._structure.is_sparse))
        except duckdb.Error as error:
            self._engine.reset()
            if len(rows) == 1:
                refused[int(rows[0])] = f"DuckDB cannot read it: {str(error).splitlines()[0]}"
                return NOTHING
        half = len(rows) // 2
        nodes, slots, places, values = cells
        at = int(places.searchsorted(half))
        first = LongCells(nodes, slots[:at], places[:at], values[:at])
        second = LongCells(nodes, slots[at:], places[at:] - half, values[at:])
        return interleave(
            [
                self._columns_of(rows[:half], first, refused),
                self._columns_of(rows[half:], second, refused),
            ]
        )


class _Cells:
    """Collects the values of documents that are parsed row by row."""

    def __init__(self) -> None:
        self._nodes: dict[Node, int] = {}
        self._slots: list[int] = []
        self._rows: list[int] = []
        self._texts: list[str] = []

    def add(self, row: int, node: Node, text: str) -> None:
        self._slots.append(self._nodes.setdefault(node, len(self._nodes)))
        self._rows.append(row)
        self._texts.append(text)

    def collected(self) -> LongCells:
        slots, rows = np.asarray(self._slots, np.int64), np.asarray(self._rows, np.int64)
        return LongCells(list(self._nodes), slots, rows, pa.array(self._texts, pa.string()))


def _paths(parent: str, members: Members) -> Iterator[str]:
    """The paths of the values of an object, in order."""
    for key, value in members:
        path = paths.child(parent, key)
        if isinstance(value, Members) and value:
            yield from _paths(path, value)
        else:
            yield path


def _marked(data: Bytes, offsets: Positions, nulls: Positions) -> pa.Array:
    """Returns the documents as a string column, with JSON nulls replaced by ``NULL_MARK``."""
    marked = mark_nulls(data, nulls)
    buffers = [None, pa.py_buffer(offsets.astype(np.int32)), pa.py_buffer(marked)]
    return pa.StringArray.from_buffers(len(offsets) - 1, buffers[1], buffers[2])


def _unreadable(values: pa.Array, limits: DecodeLimits) -> dict[int, str]:
    """Returns a quarantine reason for each row that is empty, too long or not UTF-8."""
    lengths = pc.binary_length(values)
    sizes = (lengths.fill_null(0) if lengths.null_count else lengths).to_numpy()
    reasons = {int(row): EMPTY_REASON for row in np.flatnonzero(sizes == 0)}
    for row in np.flatnonzero(sizes > limits.document_size_bytes_max):
        reasons[int(row)] = size_reason(int(sizes[row]), limits)
    rest = _without(len(values), reasons)
    readable = values.take(rest) if reasons else values
    try:
        readable.cast(_text_type(values))
    except pa.ArrowInvalid:
        for row, value in zip(rest.tolist(), readable, strict=True):
            try:
                value.as_py().decode()
            except UnicodeDecodeError as error:
                reasons[row] = f"invalid UTF-8 at byte {error.start}"
    return reasons


def _text_type(values: pa.Array) -> pa.DataType:
    return pa.large_string() if pa.types.is_large_binary(values.type) else pa.string()


def _without(row_count: int, rows: dict[int, str]) -> RowIndices:
    if not rows:
        return np.arange(row_count)
    stay = np.ones(row_count, dtype=np.bool_)
    stay[list(rows)] = False
    return np.flatnonzero(stay)


def _reasons(mask: Mask, reason: str) -> dict[int, str]:
    return {int(row): reason for row in np.flatnonzero(mask)}
