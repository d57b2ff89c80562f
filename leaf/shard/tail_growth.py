"""Adds pushed rows to a shard's live tail, and decides when and how much of it is sealed.

Large pushes mean that a backlog is being loaded. Their rows are kept in mapped files, and sealed
into larger segments than live rows are, so that fewer merges rebuild their indexes.
"""

import shutil
import weakref
from collections.abc import Callable
from dataclasses import replace
from math import inf
from pathlib import Path
from typing import Final

from alder.conversion.arrow_ipc import exceeds
from alder_common.records.template_hashes import TEMPLATE_HASHES
from leaf.settings import LeafSettings
from leaf.shard.seal_plan import tail_to_seal
from leaf.shard.write_set import WriteSet
from leaf.snapshot.mapped_rows import MappedRows, mapped_tables
from leaf.snapshot.memtable import MemtableChunk, appended
from leaf.snapshot.view import ShardView

BACKLOG_PUSH_BYTES: Final = 1 << 20
"""A tailer that keeps up with a loading client pushes its messages one by one, and each counts."""
BACKLOG_PAUSE_S: Final = 0.5
"""After this time without a large push, the live tail is sealed at its usual size again."""
_BACKLOG_ROWS_FACTOR: Final = 14
"""By default, this leaves room below ``segment_rows_max`` for the push that crosses the limit."""
_BACKLOG_BYTES_FACTOR: Final = 2
_NEARLY_FULL: Final = 0.8
"""The push that fills one segment may take a part of the space that the next one needs."""


class TailGrowth:
    """The timing of one live tail. Methods that change it need the replica's lock."""

    def __init__(
        self, settings: LeafSettings, scratch: Path | None, clock: Callable[[], float]
    ) -> None:
        self._settings = settings
        self._scratch = scratch
        self._clock = clock
        self._since_s = clock()
        self._large_push_s = -inf
        self.urgent_before = 0
        """The blocks before this number are sealed at once, because of an erasure."""
        self.files: Final[set[Path]] = set()
        """The mapped files that still exist."""

    def mapped(self, write_set: WriteSet) -> WriteSet:
        """Moves the rows of a large push to a mapped file."""
        block, table = write_set.block, write_set.block.table
        if self._scratch is None or not exceeds(table, BACKLOG_PUSH_BYTES):
            return write_set
        try:
            # The files must not fill the disk so far that the leaf stops sealing them.
            spare_bytes = shutil.disk_usage(self._scratch).free - self._settings.disk_free_bytes_min
            if spare_bytes < self._settings.tail_bytes_max:
                return write_set
            if write_set.templates is not None:
                table = table.append_column(TEMPLATE_HASHES, write_set.templates)
            file = MappedRows(self._scratch, [table])
            (table,) = mapped_tables(file.path)
        except OSError:
            # The rows stay on the heap. If the disk keeps failing, their seal reports it.
            return write_set
        self._large_push_s = self._clock()
        self.files.add(file.path)
        weakref.finalize(file, self.files.discard, file.path)
        return replace(write_set, block=replace(block, table=table), file=file)

    def with_rows(self, before: ShardView, write_set: WriteSet, sealing_to_block: int) -> ShardView:
        """The snapshot after a push, with the pushed rows in its live tail."""
        table = write_set.block.table
        if not table.num_rows:
            return write_set.view
        if not before.tail:
            self._since_s = self._clock()
        # The pushed table may keep far more of the decoder's memory alive than its rows need.
        encoded = None if write_set.file else write_set.block.encoded
        table = table if encoded is None else encoded.table()
        chunk = MemtableChunk(before.counters.block_next, table, (), write_set.file, encoded)
        return replace(write_set.view, tail=appended(before.tail, chunk, sealing_to_block))

    @property
    def since_large_push_s(self) -> float:
        """The time since the last push of a bulk load. Needs no lock."""
        return self._clock() - self._large_push_s

    def is_long(self, view: ShardView) -> bool:
        """True in a bulk load, but not after the one large push of a stream that has paused."""
        return view.tail_rows >= 2 * self._settings.seal_rows

    def is_due(self, view: ShardView, has_waited: bool) -> bool:
        """True if the tail is large or old enough to seal. ``has_waited`` makes it count as old."""
        rows, size_bytes = self._limits(self.since_large_push_s < BACKLOG_PAUSE_S)
        is_old = has_waited or self._clock() - self._since_s >= self._settings.seal_age_s
        return (
            self.is_urgent(view)
            or view.tail_rows >= rows
            or view.tail_bytes >= size_bytes
            or (is_old and (view.tail_rows >= self._settings.seal_rows_min or _has_expired(view)))
        )

    def is_urgent(self, view: ShardView) -> bool:
        """True if the tail has blocks that must be sealed at once."""
        return bool(view.tail) and view.tail[0].first_block < self.urgent_before

    def fills_segment(self, view: ShardView, can_grow: bool) -> bool:
        """True if :meth:`begin_seal` would find enough rows for a segment of the full size.

        If pushes have to wait for a seal, the tail can't grow, and nearly that size is enough.
        """
        rows, size_bytes = self._limits(any(chunk.file for chunk in view.tail))
        share = 1 if can_grow else _NEARLY_FULL
        return view.tail_rows >= share * rows or view.tail_bytes >= share * size_bytes

    def begin_seal(self, view: ShardView, halvings: int) -> tuple[tuple[MemtableChunk, ...], int]:
        """Returns the chunks for the next segment, and the number of the first block after them.

        The usual size of a segment is halved ``halvings`` times, down to one chunk.
        """
        self._since_s = self._clock()
        limits = self._limits(not halvings and any(chunk.file for chunk in view.tail))
        return tail_to_seal(view, *(max(1, limit >> halvings) for limit in limits))

    def _limits(self, is_backlog: bool) -> tuple[int, int]:
        """The rows and bytes that fill a new segment."""
        rows, size_bytes = self._settings.seal_rows, self._settings.seal_bytes
        if not is_backlog:
            return rows, size_bytes
        larger = min(_BACKLOG_ROWS_FACTOR * rows, self._settings.segment_rows_max)
        return max(rows, larger), _BACKLOG_BYTES_FACTOR * size_bytes


def _has_expired(view: ShardView) -> bool:
    """True if the tail has rows that have left the history. Only a segment can drop them."""
    if not (view.tail and view.log_time.expires_rows):
        return False
    oldest_us = view.log_time.oldest_us(view.log_time.floor())
    return oldest_us is not None and any(chunk.time_low_us < oldest_us for chunk in view.tail)
