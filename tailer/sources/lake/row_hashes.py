"""Finds the rows of new files that the log already has. See :mod:`tailer.sources.lake.follower`."""

from collections.abc import Iterator, Sequence
from functools import cached_property
from typing import Final

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray

from alder.catalog import paths
from alder_common.records.lake_commits import NOTE
from tailer.decode.engine import Engine, sql_text
from tailer.sources.lake.disk_array import DiskArray, as_bytes, chunks, zeros

ROW: Final = np.dtype([("hash", "S16"), ("offset", ">i8"), ("key", "S8"), ("version", ">i8")])
"""The hash of a row's document, the offset of its record, its key's hash and its version."""
Rows = NDArray[np.void]
Offsets = NDArray[np.int64]
NEW: Final = -1


def hashed(
    documents: pa.Array,
    generation: int,
    key_paths: Sequence[str],
    version_path: str,
    engine: Engine,
) -> Rows:
    """The rows of some documents, without offsets. Those of two generations never match."""
    # A new column adds a null to the end of each document.
    texts = {"hash": rf"""'{generation}' || regexp_replace(v, '(,"[^"\\]*":null)+}}$', '}}')"""}
    if members := list(map(_member, key_paths)):
        texts["key"] = " || chr(0) || ".join(members)
    found = engine.project([f"unhex(md5({one}))" for one in texts.values()], documents)
    rows = np.zeros(len(documents), ROW)
    for name, column in zip(texts, found, strict=True):
        hashes = column.fill_null(bytes(16)).cast(pa.binary(16))
        rows[name] = np.frombuffer(hashes.buffers()[1], "S16", len(rows), 16 * hashes.offset)
    if version_path:
        number = _member(version_path)
        time = f"epoch_us(TRY_CAST({number} AS TIMESTAMPTZ))"
        order = f"coalesce(TRY_CAST({number} AS BIGINT), {time}, 0)"
        rows["version"] = engine.project([order], documents)[0].to_numpy()
    rows["offset"] = NEW
    return rows


def _member(path: str) -> str:
    return f"TRY(v ->> {sql_text(paths.json_pointer(paths.split(path)))})"


def notes_of(rows: Rows, firsts: Sequence[int]) -> list[bytes]:
    """Records that each list the rows from one of ``firsts`` on.

    They must directly follow the records of the new rows, to which they point by their distance.
    """
    stored, is_new, notes = rows.copy(), rows["offset"] == NEW, []
    stored["offset"][is_new] = np.arange(-is_new.sum(), 0)
    for number, own in enumerate(np.split(stored, firsts[1:])):
        own["offset"][own["offset"] < 0] -= number
        notes.append(NOTE + own.tobytes())
    return notes


def rows_in(note: bytes, offset: int) -> Rows:
    """Parses a result of :func:`notes_of`, given its own offset."""
    rows = np.frombuffer(note, ROW, offset=len(NOTE)).copy()
    rows["offset"][rows["offset"] < 0] += offset
    return rows


class LooseRows:
    """The rows in the log that belong to no current file. All are added before any is claimed."""

    def __init__(self) -> None:
        self._rows = DiskArray(ROW)
        self._deleted = DiskArray(">i8")

    def add(self, rows: Rows) -> None:
        """Adds rows. After an interruption, the same row may be added twice."""
        self._rows.add(_with_inverted_offsets(rows))

    def exclude(self, offsets: Offsets) -> None:
        """Leaves out rows that an interrupted commit has already deleted."""
        self._deleted.add(offsets)

    def claim(self, hashes: NDArray[np.bytes_]) -> Offsets:
        """The offset of a loose row for each hash, as long as there is one, and otherwise NEW."""
        (loose, claimed), offsets = self._index, np.full(len(hashes), NEW)
        if not len(loose):
            return offsets
        order = np.argsort(hashes, kind="stable")
        hashes = hashes[order]
        # Equal rows take consecutive slots, after those that earlier batches have taken.
        firsts = as_bytes(loose).searchsorted(hashes.astype(f"S{ROW.itemsize}"))
        slots = firsts + claimed[firsts] + np.arange(len(hashes)) - hashes.searchsorted(hashes)
        has_match = slots < len(loose)
        has_match[has_match] = loose["hash"][slots[has_match]] == hashes[has_match]
        offsets[order[has_match]] = ~loose["offset"][slots[has_match]]
        np.add.at(claimed, firsts[has_match], 1)
        return offsets

    def unclaimed(self) -> Iterator[Rows]:
        """Yields the remaining rows."""
        (loose, claimed), claimed_until = self._index, 0
        for chunk in chunks(len(loose)):
            slots = np.arange(chunk.start, chunk.stop)
            ends = np.maximum.accumulate(np.maximum(slots + claimed[chunk], claimed_until))
            claimed_until = int(ends[-1])
            yield _with_inverted_offsets(loose[chunk][slots >= ends])

    @cached_property
    def _index(self) -> tuple[Rows, Offsets]:
        """The distinct rows by hash, and for the first row of each hash how many are claimed."""
        rows, deleted, count, last = self._rows.sorted(), self._deleted.sorted(), 0, NEW
        for chunk in chunks(len(rows)):
            offsets = ~rows["offset"][chunk]
            is_kept = np.diff(offsets, prepend=last) != 0
            if len(deleted):
                slots = as_bytes(deleted).searchsorted(as_bytes(offsets.astype(deleted.dtype)))
                is_kept &= deleted[np.minimum(slots, len(deleted) - 1)] != offsets
            kept = rows[chunk][is_kept]
            rows[count : count + len(kept)] = kept
            count, last = count + len(kept), int(offsets[-1])
        return rows[:count], zeros(count + 1, np.int64)


def _with_inverted_offsets(rows: Rows) -> Rows:
    """Makes the last of equal rows sort first. With a key, that is the one which queries see."""
    inverted = rows.copy()
    inverted["offset"] = ~rows["offset"]
    return inverted
