"""Finds the rows of new files that the log already has. See :mod:`tailer.sources.lake.follower`."""

import tempfile
from collections.abc import Iterator
from functools import cached_property
from typing import Final

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray

from alder_common.records.lake_commits import NOTE
from tailer.decode.engine import Engine

ROW: Final = np.dtype([("hash", "S16"), ("offset", ">i8")])
"""The hash of a row's document, and the offset of its record."""
Rows = NDArray[np.void]
Offsets = NDArray[np.int64]
NEW: Final = -1
_SORTED: Final = np.dtype(f"S{ROW.itemsize}")
_CHUNK_ROWS: Final = 1 << 20


def hashed(documents: pa.Array, generation: int, engine: Engine) -> Rows:
    """The rows of some documents, without offsets. Those of two generations never match."""
    # A new column adds a null to the end of each document.
    text = r"""regexp_replace(v, '(,"[^"\\]*":null)+}$', '}')"""
    hashes = engine.map(f"unhex(md5('{generation}' || {text}))", documents).cast(pa.binary(16))
    rows = np.empty(len(documents), ROW)
    rows["hash"] = np.frombuffer(hashes.buffers()[1], "S16", len(rows), 16 * hashes.offset)
    rows["offset"] = NEW
    return rows


def note_of(rows: Rows) -> bytes:
    """The record that lists some rows. It must directly follow the records of the new ones."""
    stored, is_new = rows.copy(), rows["offset"] == NEW
    stored["offset"][is_new] = np.arange(-is_new.sum(), 0)
    return NOTE + stored.tobytes()


def rows_in(note: bytes, offset: int) -> Rows:
    """Parses the result of :func:`note_of`, given its own offset."""
    rows = np.frombuffer(note, ROW, offset=len(NOTE)).copy()
    rows["offset"][rows["offset"] < 0] += offset
    return rows


class LooseRows:
    """The rows in the log that belong to no current file. All are added before any is claimed.

    They are in temporary files, because one compaction may remove all files of a table.
    """

    def __init__(self) -> None:
        self._file = tempfile.TemporaryFile()  # noqa: SIM115 - see close
        self._deleted: list[Offsets] = []
        self._count = 0

    def add(self, rows: Rows) -> None:
        """Adds rows. After an interruption, the same row may be added twice."""
        self._file.write(rows.tobytes())
        self._count += len(rows)

    def exclude(self, offsets: Offsets) -> None:
        """Leaves out rows that an interrupted commit has already deleted."""
        self._deleted.append(offsets)

    def claim(self, rows: Rows) -> None:
        """Gives each row the offset of an equal loose row, as long as there is one."""
        if not self._count:
            return
        loose, claimed = self._index
        order = np.argsort(rows["hash"], kind="stable")
        hashes = rows["hash"][order]
        # Equal rows take consecutive slots, after those that earlier batches have taken.
        firsts = loose.view(_SORTED).searchsorted(hashes.astype(_SORTED))
        slots = firsts + claimed[firsts] + np.arange(len(rows)) - hashes.searchsorted(hashes)
        has_match = slots < len(loose)
        has_match[has_match] = loose["hash"][slots[has_match]] == hashes[has_match]
        rows["offset"][order[has_match]] = loose["offset"][slots[has_match]]
        np.add.at(claimed, firsts[has_match], 1)

    def unclaimed(self) -> Iterator[Offsets]:
        """Yields the offsets of the remaining rows, in ascending order."""
        if not self._count:
            return
        (loose, claimed), count, claimed_until = self._index, 0, 0
        left = _on_disk(len(loose) + 1)
        for begin in range(0, len(loose), _CHUNK_ROWS):
            slots = np.arange(begin, min(begin + _CHUNK_ROWS, len(loose)))
            ends = np.maximum.accumulate(np.maximum(slots + claimed[slots], claimed_until))
            offsets, claimed_until = loose["offset"][slots[slots >= ends]], int(ends[-1])
            left[count : count + len(offsets)] = offsets
            count += len(offsets)
        left[:count].sort()
        for begin in range(0, count, _CHUNK_ROWS):
            yield np.array(left[begin : min(begin + _CHUNK_ROWS, count)])

    def close(self) -> None:
        """Removes the temporary file."""
        self._file.close()

    @cached_property
    def _index(self) -> tuple[Rows, Offsets]:
        """The distinct rows by hash, and for the first row of each hash how many are claimed."""
        self._file.flush()
        stored = np.asarray(np.memmap(self._file, _SORTED, "r+"))
        stored.sort()
        rows, count, last = stored.view(ROW), 0, NEW
        deleted = np.concatenate([np.empty(0, np.int64), *self._deleted])
        for begin in range(0, len(rows), _CHUNK_ROWS):
            chunk = rows[begin : begin + _CHUNK_ROWS]
            offsets = chunk["offset"].astype(np.int64)
            kept = chunk[(np.diff(offsets, prepend=last) != 0) & ~np.isin(offsets, deleted)]
            rows[count : count + len(kept)] = kept
            count, last = count + len(kept), int(offsets[-1])
        return rows[:count], _on_disk(count + 1)


def _on_disk(count: int) -> Offsets:
    """An array of zeros. Its space is written first, since a full disk would crash a mapping."""
    with tempfile.TemporaryFile() as file:
        for begin in range(0, count, _CHUNK_ROWS):
            file.write(bytes(8 * min(_CHUNK_ROWS, count - begin)))
        file.flush()
        return np.asarray(np.memmap(file, np.int64, "r+"))
