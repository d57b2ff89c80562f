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

from dataclasses import dataclass, field
from typing import Final

import duckdb
import numpy as np
import pyarrow as pa

from alder.catalog.field_types import column_name
from tailer.decode.engine import Engine
from tailer.decode.json.cells import LongCells
from tailer.decode.json.extract import Extracted, extract
from tailer.decode.json.flatten import flatten
from tailer.decode.json.key_tree import Plan, Structure
from tailer.decode.json.shape_matcher import Shapes
from tailer.decode.json.strict_parser import (
    StrictParser,
)
from tailer.decode.json.strict_rows import StrictRows
from tailer.decode.json.texts import Texts, prepare, rows_without, unreadable
from tailer.decode.json.typed_columns import type_cells
from tailer.decode.model import DecodeLimits, Mask, NewPath, RowIndices
from tailer.decode.parts import NOTHING, Part, interleave

# How many rows are parsed in Python, to learn their keys, before DuckDB is retried on the rest.
_LEARN_ROWS: Final = 128
_LEARN_TRIES: Final = 4
# A column with fewer cells is cheaper to type together with other columns.
_SPARSE_CELLS: Final = 1_024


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
        reasons = unreadable(values, self._limits)
        readable = rows_without(len(values), reasons)
        shaped = self._shaped(values, readable)
        if len(shaped.rows) == len(readable):
            return RoundResult(shaped, reasons, 0)
        others = np.setdiff1d(readable, shaped.rows, assume_unique=True)
        rest = values.take(others) if len(others) < len(values) else values
        texts, refused = prepare(rest, self._limits, self._distinct_paths)
        todo = rows_without(len(others), refused)
        parts: list[Part] = []
        strict = StrictRows(self._parser, self._structure, self._engine, rest, refused, repairs)
        tries = 0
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
                parts += [strict.decode(todo)] if is_few else self._flattened(texts, todo, strict)
                break
            parts.append(strict.decode(todo[:_LEARN_ROWS]))
            todo, tries = todo[_LEARN_ROWS:], tries + 1
        part, repaired = interleave(parts), strict.repaired
        if not self._structure.is_sparse:
            intact = np.setdiff1d(part.rows, list(repaired)) if repaired else part.rows
            self._shapes.learn(rest, intact)
        reasons.update((int(others[row]), reason) for row, reason in refused.items())
        part = interleave([shaped, Part(others[part.rows], part.columns)])
        first_seen = [one._replace(row=int(others[one.row])) for one in strict.first_seen]
        repaired = {int(others[row]): text for row, text in repaired.items()}
        return RoundResult(part, reasons, strict.count, first_seen, repaired)

    def _shaped(self, values: pa.Array, readable: RowIndices) -> Part:
        """Decodes the rows that match a known text template (shape).

        Only the rows at the indices in ``readable`` are tried.
        """
        if self._structure.is_sparse:
            return NOTHING
        whole = len(readable) == len(values)
        part = self._shapes.decode(values if whole else values.take(pa.array(readable)))
        return Part(readable[part.rows], part.columns)

    def _fast(self, texts: Texts, rows: RowIndices) -> list[Part]:
        """Uses DuckDB to decode the rows whose keys are all frequent. Other rows are skipped."""
        plan = self._structure.root.plan
        if plan is None or not plan.layers:
            return []
        plain = self._extracted(texts, rows[texts.plain[rows]], plan, plain=True)
        others = self._extracted(texts, rows[~texts.plain[rows]], plan, plain=False)
        return [plain, others]

    def _extracted(self, texts: Texts, rows: RowIndices, plan: Plan, *, plain: bool) -> Part:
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

    def _flattened(self, texts: Texts, rows: RowIndices, strict: StrictRows) -> list[Part]:
        """Decodes rows with any keys. ``strict`` decodes those that need the strict parser."""
        fast = rows[texts.fast[rows]]
        try:
            found = flatten(texts.original.take(fast).cast(pa.string()), self._engine)
            typed = type_cells(found.texts, self._engine, null_marks=False)
        except duckdb.Error:
            self._engine.reset()
            return [strict.decode(rows)]
        is_done = ~found.failed
        if typed.refused is not None:
            is_done[found.rows[typed.refused]] = False
        root = self._structure.root
        is_new = np.asarray([not (node and node.seen) for node in found.nodes(root)], np.bool_)
        new = np.flatnonzero(is_new[found.slots] & is_done[found.rows])
        _, firsts = np.unique(found.slots[new], return_index=True)
        is_done[found.rows[new[firsts]]] = False
        parsed = strict.decode(np.setdiff1d(rows, fast[is_done], assume_unique=True))
        nodes = found.nodes(root)
        is_field = np.asarray([bool(node and node.field) for node in nodes], np.bool_)
        kept = is_done[found.rows]
        if not (self._structure.overflow or is_field[found.slots[kept]].all()):
            # The parser has refused the first row of a path.
            return [parsed, strict.decode(fast[is_done])]
        kept &= is_field[found.slots]
        counts = np.bincount(found.slots[kept]).tolist()
        for node, count in zip(fields := [node or root for node in nodes], counts, strict=False):
            node.atoms += count
        self._structure.observe(count := int(np.count_nonzero(is_done)))
        cells = LongCells(fields, found.slots, np.cumsum(is_done)[found.rows] - 1, found.texts)
        columns = cells.columns(typed, count, self._structure.is_sparse, kept)
        return [parsed, Part(fast[is_done], columns)]
