"""Finds the keys that would lose their row, although the table still has one.

A table may have several rows with one key, of which the collection has only the last. If a commit
deletes just that one, as a deduplication may, the others have to be appended again. That does
not help if they have a lower version, because leaves remember the version of a deleted row.
"""

from collections.abc import Iterable
from typing import Final

import numpy as np
from numpy.typing import NDArray

from tailer.sources.lake.disk_array import DiskArray, as_bytes, chunks, zeros
from tailer.sources.lake.row_hashes import Rows

_ENTRY: Final = np.dtype([("key", "S8"), ("rank", ">u8"), ("inverted_offset", ">i8")])


class LostKeys:
    """The keys of deleted rows, except those for which :meth:`notice` has seen a later row."""

    def __init__(self, deleted: Iterable[Rows]) -> None:
        entries = DiskArray(_ENTRY)
        for rows in (one[one["key"] != b""] for one in deleted):
            part = np.empty(len(rows), _ENTRY)
            part["key"], part["inverted_offset"] = rows["key"], ~rows["offset"]
            part["rank"] = _ranks(rows)
            entries.add(part)
        self._entries = entries.sorted()
        self._has_later, self._has_equal, self._has_lower = (
            zeros(len(self._entries), np.bool_) for _ in range(3)
        )
        keys = self._entries["key"]
        changes = (keys[1:][one] != keys[:-1][one] for one in chunks(len(keys) - 1))
        self.count = bool(len(keys)) + sum(map(np.count_nonzero, changes))

    def notice(self, rows: Rows) -> bool:
        """Takes note of rows that stay. True if one of them precedes a deleted row of its key."""
        slots, has_match = self._find(rows)
        slots, rows = slots[has_match], rows[has_match]
        ranks, deleted = _ranks(rows), self._entries[slots]
        is_equal = ranks == deleted["rank"]
        is_later = is_equal & (rows["offset"] > ~deleted["inverted_offset"])
        is_later |= ranks < deleted["rank"]
        self._has_equal[slots[is_equal]] = True
        self._has_lower[slots[~is_equal & ~is_later]] = True
        self.count -= int(np.count_nonzero(~self._has_later[np.unique(slots[is_later])]))
        self._has_later[slots[is_later]] = True
        return not is_later.all()

    @property
    def has_only_lower_versions(self) -> bool:
        """True if the rows that stay have a lower version than a deleted row, for some key."""
        return any(
            (self._has_lower[one] & ~self._has_equal[one] & ~self._has_later[one]).any()
            for one in chunks(len(self._entries))
        )

    def include(self, rows: Rows) -> NDArray[np.bool_]:
        """A mask of the rows that have one of these keys."""
        slots, has_match = self._find(rows)
        has_match[has_match] = ~self._has_later[slots[has_match]]
        return has_match

    def _find(self, rows: Rows) -> tuple[NDArray[np.intp], NDArray[np.bool_]]:
        """For each row, the slot of its key's newest deleted row, and whether there is one."""
        slots = as_bytes(self._entries).searchsorted(rows["key"].astype(f"S{_ENTRY.itemsize}"))
        has_match = slots < len(self._entries)
        has_match[has_match] = self._entries["key"][slots[has_match]] == rows["key"][has_match]
        return slots, has_match


def _ranks(rows: Rows) -> NDArray[np.uint64]:
    """Numbers whose bytes sort the highest version first."""
    return rows["version"].astype(np.uint64) ^ np.uint64((1 << 63) - 1)
