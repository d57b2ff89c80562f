"""Finds the keys that would lose their row, although the table still has one.

A table may have several rows with one key, of which the collection has only the last. If a commit
deletes just that one, as a deduplication may, the others have to be appended again.
"""

from collections.abc import Iterable
from typing import Final

import numpy as np
from numpy.typing import NDArray

from tailer.sources.lake.disk_array import DiskArray, as_bytes, chunks, zeros
from tailer.sources.lake.row_hashes import Rows

_ENTRY: Final = np.dtype([("key", "S8"), ("inverted_offset", ">i8")])


class LostKeys:
    """The keys of deleted rows, except those for which :meth:`notice` has seen a later row."""

    def __init__(self, deleted: Iterable[Rows]) -> None:
        entries = DiskArray(_ENTRY)
        for rows in (one[one["key"] != b""] for one in deleted):
            part = np.empty(len(rows), _ENTRY)
            part["key"], part["inverted_offset"] = rows["key"], ~rows["offset"]
            entries.add(part)
        self._entries = entries.sorted()
        self._has_later = zeros(len(self._entries), np.bool_)
        keys = self._entries["key"]
        changes = (keys[1:][one] != keys[:-1][one] for one in chunks(len(keys) - 1))
        self.count = bool(len(keys)) + sum(map(np.count_nonzero, changes))

    def notice(self, rows: Rows) -> bool:
        """Takes note of rows that stay. True if one of them precedes a deleted row of its key."""
        slots, has_match = self._find(rows)
        slots = slots[has_match]
        is_later = rows["offset"][has_match] > ~self._entries["inverted_offset"][slots]
        self.count -= int(np.count_nonzero(~self._has_later[np.unique(slots[is_later])]))
        self._has_later[slots[is_later]] = True
        return not is_later.all()

    def include(self, rows: Rows) -> NDArray[np.bool_]:
        """A mask of the rows that have one of these keys."""
        slots, has_match = self._find(rows)
        has_match[has_match] = ~self._has_later[slots[has_match]]
        return has_match

    def _find(self, rows: Rows) -> tuple[NDArray[np.intp], NDArray[np.bool_]]:
        """For each row, the slot of the last deleted row with its key, and whether there is one."""
        slots = as_bytes(self._entries).searchsorted(rows["key"].astype(f"S{_ENTRY.itemsize}"))
        has_match = slots < len(self._entries)
        has_match[has_match] = self._entries["key"][slots[has_match]] == rows["key"][has_match]
        return slots, has_match
