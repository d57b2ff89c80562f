"""Vectorised decoding: one DuckDB statement extracts all frequent paths of a batch of documents.

DuckDB's ``from_json`` returns a value of type JSON as its original text, so no value is converted.
But it silently drops keys that are not in the requested structure. Therefore a row is accepted only
if the number of keys extracted equals the number of keys in its text. Each extracted key is one key
of the document, so the count is never too high. If the counts are equal, no key was dropped,
shadowed by a duplicate or misread.

A path whose values were almost all strings so far is read as VARCHAR, which is faster because
nothing has to be quoted and unquoted. But VARCHAR also turns numbers and booleans into strings. To
detect that, the expected number of quote characters is computed for documents without a backslash:
two for each key, two for each value read as VARCHAR, plus the quotes inside all other values. A
number or boolean that was read as VARCHAR makes this count two higher than the document's real
count. Lists and objects contain quotes of their own, so they are recognised by their first byte
instead.
"""

import json
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final

import duckdb
import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from tailer.decode.engine import Engine, sql_text
from tailer.decode.json.key_tree import Node, Plan, Slot
from tailer.decode.json.quote_scan import NULL_MARK, PADDING, Bytes, count_keys
from tailer.decode.json.survey import count_byte
from tailer.decode.json.typed_columns import scatter
from tailer.decode.model import Mask

# Higher than any number of quotes, so a row with this count never matches its document.
_NEVER: Final = 1 << 40


@dataclass(frozen=True, slots=True)
class Extracted:
    """The values that DuckDB extracted from a batch, and counts to check that no key was missed.

    ``cells`` has a column of JSON texts for each path. ``strings`` has a column of unquoted strings
    for each path that was read as VARCHAR. ``keys`` is the number of keys found in each row, or -1
    if the row is not valid JSON. ``quotes`` is the number of quote characters that the row should
    have; it is computed only for documents without a backslash.
    """

    cells: list[tuple[Node, pa.Array]]
    strings: list[tuple[Node, pa.Array]]
    keys: npt.NDArray[np.int64]
    quotes: npt.NDArray[np.int64]

    @property
    def doubtful(self) -> Mask:
        """A mask of the rows in which DuckDB may have returned a list or object as a string."""
        return self.quotes >= _NEVER

    def filter(self, mask: Mask) -> "Extracted":
        """The rows where the mask is set."""
        stay = pa.array(mask)
        cells = [(node, column.filter(stay)) for node, column in self.cells]
        strings = [(node, column.filter(stay)) for node, column in self.strings]
        return Extracted(cells, strings, self.keys[mask], self.quotes[mask])


def extract(documents: pa.Array, plan: Plan, engine: Engine, *, plain: bool) -> Extracted:
    """Extracts the paths that ``plan`` lists from a string column of JSON documents.

    Set ``plain`` only if no document contains a backslash. Raises duckdb.Error.
    """
    batch = _Batch(engine, len(documents), plain)
    structures = [sql_text(_structure(layer, plain)) for layer in plan.layers]
    try:
        structs = engine.project([f"from_json(v, {text})" for text in structures], documents)
    except duckdb.InvalidInputException:
        # Some row is not valid JSON. TRY_CAST finds out which, but it parses each row once more.
        checked = [f"from_json(TRY_CAST(v AS JSON), {text})" for text in structures]
        structs = engine.project(checked, documents)
    batch.add_layers(plan.layers, structs)
    for struct in structs:
        if struct.null_count:
            batch.keys[struct.is_null().to_numpy(zero_copy_only=False)] = -1
    return Extracted(batch.cells, batch.strings, batch.keys, batch.quotes + 2 * batch.own_keys)


class _Batch:
    """Collects the extracted values of a set of JSON objects, and counts their keys and quotes.

    ``own_keys`` counts only the keys that were requested from DuckDB. ``quotes`` does not include
    the quotes around those keys.
    """

    def __init__(self, engine: Engine, row_count: int, plain: bool) -> None:
        self.cells: list[tuple[Node, pa.Array]] = []
        self.strings: list[tuple[Node, pa.Array]] = []
        self.keys = np.zeros(row_count, dtype=np.int64)
        self.own_keys = np.zeros(row_count, dtype=np.int64)
        self.quotes = np.zeros(row_count, dtype=np.int64)
        self._engine = engine
        self._plain = plain
        self._objects: dict[Node, Mask] = {}

    def add_layers(self, layers: list[dict[str, Slot]], structs: list[pa.Array]) -> None:
        for layer, struct in zip(layers, structs, strict=True):
            self._add_struct(layer, struct)
        for present in self._objects.values():
            self.own_keys += present
        self.keys += self.own_keys

    def _add_struct(self, level: dict[str, Slot], struct: pa.Array) -> Mask:
        """Collects the members of a struct column.

        Returns a mask of the rows that have at least one member.
        """
        any_present = np.zeros(len(self.keys), dtype=np.bool_)
        for slot, column in zip(level.values(), struct.flatten(), strict=True):
            if slot.inner:
                present = self._add_struct(slot.inner, column)
                # DuckDB also returns an empty struct for a string or a list, so a value is known to
                # be an object only if it has members. Its members may be in several layers.
                known = self._objects.get(slot.node)
                self._objects[slot.node] = present if known is None else known | present
            else:
                present = self._add_leaf(slot.node, column)
            any_present |= present
        return any_present

    def _add_leaf(self, node: Node, values: pa.Array) -> Mask:
        if values.null_count == len(values):
            return np.zeros(len(values), dtype=np.bool_)
        present: Mask = values.is_valid().to_numpy(zero_copy_only=False)
        self.own_keys += present
        node.atoms += len(values) - values.null_count
        data = np.frombuffer(values.buffers()[2], dtype=np.uint8)
        if self._plain and node.textual:
            self._add_strings(node, values, data, present)
        else:
            self._add_cells(node, values, data)
        return present

    def _add_strings(self, node: Node, values: pa.Array, data: Bytes, present: Mask) -> None:
        self.quotes += 2 * present.astype(np.int64)
        if bool(((data | 32) == ord("{")).any()):
            doubtful = pc.or_(pc.starts_with(values, "["), pc.starts_with(values, "{"))
            self.quotes[doubtful.fill_null(False).to_numpy(zero_copy_only=False)] += _NEVER
        if bool((data == NULL_MARK[1]).any()):
            marked = pc.equal(values, NULL_MARK[1:-1].decode())
            values = pc.if_else(marked, pa.scalar(None, values.type), values)
        node.strings += len(values) - values.null_count
        self.strings.append((node, values))

    def _add_cells(self, node: Node, cells: pa.Array, data: Bytes) -> None:
        self.cells.append((node, cells))
        if self._plain:
            self.quotes += count_byte(cells, ord('"'))
        if bool((data == ord("{")).any()):
            self._count_in_lists(cells)
            if node.plan is not None:
                node.atoms -= self._add_objects(node.plan, cells)

    def _count_in_lists(self, cells: pa.Array) -> None:
        lists = pc.and_(pc.starts_with(cells, "["), pc.match_substring(cells, "{"))
        rows = np.flatnonzero(lists.fill_null(False).to_numpy(zero_copy_only=False))
        if len(rows):
            data, offsets = text_buffer(cells.take(pa.array(rows)))
            self.keys[rows] += count_keys(data, offsets)

    def _add_objects(self, plan: Plan, cells: pa.Array) -> int:
        """Extracts the members of the JSON objects in ``cells``, and returns the number of objects.

        This is needed for a path that holds objects in some rows and other values in other rows.
        """
        objects = pc.starts_with(cells, "{").fill_null(False)
        rows = np.flatnonzero(objects.to_numpy(zero_copy_only=False))
        if not len(rows):
            return 0
        texts = cells.take(pa.array(rows))
        inner = extract(texts, plan, self._engine, plain=self._plain)
        self.keys[rows] += inner.keys
        if self._plain:
            self.quotes[rows] += inner.quotes - count_byte(texts, ord('"'))
        for mine, its in ((self.cells, inner.cells), (self.strings, inner.strings)):
            mine.extend((node, scatter(column, rows, len(cells))) for node, column in its)
        return len(rows)


def text_buffer(texts: pa.Array) -> tuple[npt.NDArray[np.uint8], npt.NDArray[np.int64]]:
    """Returns the bytes and the row offsets of a string or binary column that has no nulls.

    ``PADDING`` zero bytes are appended, so that a scan can look ahead without a bounds check. There
    is one more offset (int64) than there are rows.
    """
    buffers = texts.buffers()
    wide = pa.types.is_large_string(texts.type) or pa.types.is_large_binary(texts.type)
    if not len(texts):
        return np.zeros(PADDING, dtype=np.uint8), np.zeros(1, dtype=np.int64)
    offsets = np.frombuffer(buffers[1], dtype=np.int64 if wide else np.int32)
    offsets = offsets[texts.offset : texts.offset + len(texts) + 1]
    start, stop = int(offsets[0]), int(offsets[-1])
    data = np.zeros(stop - start + PADDING, dtype=np.uint8)
    if stop > start:
        data[:-PADDING] = np.frombuffer(buffers[2], dtype=np.uint8)[start:stop]
    return data, np.subtract(offsets, start, dtype=np.int64)


def _structure(level: dict[str, Slot], plain: bool) -> str:
    return "{" + ",".join(_members(level, plain)) + "}"


def _members(level: dict[str, Slot], plain: bool) -> Iterator[str]:
    for slot in level.values():
        leaf = '"VARCHAR"' if plain and slot.node.textual else '"JSON"'
        inner = _structure(slot.inner, plain) if slot.inner else leaf
        yield f"{json.dumps(slot.node.key)}:{inner}"
