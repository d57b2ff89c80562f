"""Tells apart the equal rows of a database table that has no key.

Such a row is pushed with a hash of its values as its key. Equal rows form a stack: the first keeps
that key, each further one gets a number after it, and a deletion takes the last. The size of a
stack is not stored, but found among the current documents, so splits and merges have nothing to
adjust.
"""

import re
from collections.abc import Callable
from dataclasses import replace
from typing import Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from alder_common.records.change_events import NO_KEY
from leaf.rows.key_map import distinct_keys
from leaf.rows.merge_patches import KeyDocument
from leaf.rows.pushed_rows import PushedRows, is_deletion

Read = Callable[[pa.Array], list[bytes | None]]
"""Fetches the current documents of keys."""
_HASH: Final = re.escape(NO_KEY) + r"[0-9a-f]{32}\)"
_NUMBERED: Final = re.compile(rf"({_HASH})\d+".encode())


def have_no_key(rows: PushedRows) -> NDArray[np.bool_]:
    """A mask of the rows whose key is a hash of their values."""
    return np.asarray(pc.match_substring_regex(rows.table.column("_key"), f"^{_HASH}$"))


def pushed_key(key: bytes) -> bytes:
    """The key from which the slot of a stored key was computed."""
    found = _NUMBERED.fullmatch(key)
    return found[1] if found else key


def with_numbered_keys(rows: PushedRows, read: Read) -> PushedRows:
    """Gives each inserted row a free key, and each deletion the key of an equal row."""
    if not (mask := have_no_key(rows)).any():
        return rows
    keys = rows.table.column("_key").combine_chunks()
    hashes, owners = distinct_keys(keys.filter(mask))
    sizes, numbers = _sizes(hashes, read).tolist(), []
    for owner, deletes in zip(owners.tolist(), is_deletion(rows.table)[mask].tolist(), strict=True):
        numbers.append(max(sizes[owner] - deletes, 0))
        sizes[owner] = numbers[-1] + (not deletes)
    numbered = _numbered(hashes.take(owners), np.array(numbers)).cast(pa.string())
    keys = pc.replace_with_mask(keys, pa.array(mask), numbered)
    return replace(
        rows, table=rows.table.set_column(rows.table.column_names.index("_key"), "_key", keys)
    )


def _sizes(hashes: pa.Array, read: Read) -> NDArray[np.int64]:
    """Finds the first free number of each hash, by doubling and then by bisection."""
    low, high = np.zeros(len(hashes), np.int64), np.full(len(hashes), -1)
    while len(left := np.flatnonzero(low != high)):
        probes = np.where(high[left] < 0, 2 * low[left], (low[left] + high[left]) // 2)
        stored = read(_numbered(hashes.take(left), probes))
        is_used = np.array([bool(one and KeyDocument.stored(one).text) for one in stored])
        low[left[is_used]], high[left[~is_used]] = probes[is_used] + 1, probes[~is_used]
    return low


def _numbered(hashes: pa.Array, numbers: NDArray[np.int64]) -> pa.Array:
    texts = pa.array(numbers, mask=numbers == 0).cast(pa.string()).fill_null("")
    return pc.binary_join_element_wise(hashes, texts.cast(pa.binary()), b"")
