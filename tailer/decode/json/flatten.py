"""Splits JSON documents into their values without knowing their keys, one level at a time.

That is slower for each value than extracting known paths (``extract``), but it costs nothing for
the paths that a document lacks.
"""

from dataclasses import dataclass

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from alder_common.arrays.buffers import numbers_of, true_mask
from alder_common.arrays.json_tokens import ObjectMembers, Tokens, slices
from tailer.decode.engine import Engine
from tailer.decode.json.key_tree import Node
from tailer.decode.model import Mask, RowIndices


@dataclass(frozen=True, slots=True)
class Flattened:
    """The values of a batch of documents, other than objects with members.

    The value ``texts[i]`` is JSON text or null, and lies in the row ``rows[i]`` at the path number
    ``slots[i]``. ``keys`` has, for each path, the number of its parent (-1 for the document) and
    its last key. ``failed`` marks the rows that need a parser, because they are invalid, have a
    key twice, or have white space in an empty object.
    """

    keys: list[tuple[int, str]]
    slots: RowIndices
    rows: RowIndices
    texts: pa.Array
    failed: Mask

    def nodes(self, root: Node) -> list[Node | None]:
        """The node of each path; None if the key tree lacks it."""
        found: list[Node | None] = []
        for parent, key in self.keys:
            above = root if parent < 0 else found[parent]
            found.append(above and above.children.get(key))
        return found


def flatten(documents: pa.Array, engine: Engine) -> Flattened:
    """Splits texts that begin like objects. Raises duckdb.Error."""
    failed = ~true_mask(engine.map("json_valid(v)", documents))
    tokens = Tokens(pc.if_else(failed, "{}", documents) if failed.any() else documents)
    keys: list[tuple[int, str]] = []
    levels: list[tuple[RowIndices, ...]] = []
    objects = tokens.roots()
    parents = np.full(len(objects.rows), -1)
    while len(objects.rows):
        members = tokens.members(objects)
        owners = members.values.rows
        values = members.values._replace(rows=objects.rows[owners])
        pairs = np.sort(owners << 32 | members.codes)
        failed[objects.rows[pairs[1:][pairs[1:] == pairs[:-1]] >> 32]] = True
        if levels:
            failed[objects.rows[np.bincount(owners, minlength=len(parents)) == 0]] = True
        slots = _numbered(parents[owners], members, keys)
        is_object = (tokens.data[values.begins] == ord("{")) & (values.ends - values.begins > 2)
        levels.append(tuple(one[~is_object] for one in (slots, *values[:3])))
        objects, parents = values.where(is_object), slots[is_object]
    slots, rows, begins, ends = map(np.concatenate, zip(*levels, strict=True))
    texts = slices(tokens.data, begins, ends)
    if (is_null := pc.equal(texts, "null")).true_count:
        valid = pc.invert(is_null).buffers()[1]
        texts = pa.Array.from_buffers(texts.type, len(texts), [valid, *texts.buffers()[1:]])
    return Flattened(keys, slots, rows, texts, failed)


def _numbered(
    parents: RowIndices, members: ObjectMembers, keys: list[tuple[int, str]]
) -> RowIndices:
    """Appends the distinct pairs of a parent and a key to ``keys``, and gives each pair's index."""
    pairs = pa.array(parents << 32 | members.codes).dictionary_encode()
    first, names = len(keys), members.keys.to_pylist()
    keys += [(pair >> 32, names[pair & 0xFFFF_FFFF]) for pair in pairs.dictionary.to_pylist()]
    return first + numbers_of(pairs.indices).astype(np.int64)
