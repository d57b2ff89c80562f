"""Removes the bytes of erased records from a shard's files.

Ordinary seals and merges rewrite the rows, dictionaries and indexes. Every step can be repeated, so
after a crash the purge simply starts again.
"""

from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, replace
from itertools import islice
from pathlib import Path
from typing import Final

import numpy as np

from alder_common.records.erasures import RecordSet
from alder_common.store.purging import purge
from leaf.format import keyspace
from leaf.rows.erasure_state import ErasureState, RecordRows
from leaf.rows.key_map import ROW_ID, all_versions
from leaf.rows.row_ids import RowIds
from leaf.rows.tombstones import chain_ends
from leaf.segment.row_lookup import rows_with_ids
from leaf.shard.compaction import Compaction
from leaf.shard.digest_history import DigestHistory
from leaf.shard.erasing import Erasing
from leaf.shard.state import ReplicaState
from leaf.shard.tail_growth import TailGrowth
from leaf.snapshot.partial_store import PartialStore

_KEYS_AT_ONCE: Final = 65_536


@dataclass(eq=False, repr=False)
class Purging:
    """Purges one shard. ``write_out`` writes its applied pushes, and needs the replica's lock."""

    replica: ReplicaState
    write_out: Callable[[], None]
    tail: TailGrowth
    compaction: Compaction
    partials: PartialStore
    digests: DigestHistory
    rounds: int = 0
    """How often the store's files were purged. Query processes then replace their hard links."""

    def steps(self, copies: Callable[[], Iterable[Path]]) -> Iterator[bool]:
        """Purges the erasures so far. Yields between steps: True if it waits for other work.

        ``copies`` lists the temporary directories that may link to the shard's files. No step keeps
        a snapshot, because that would keep its segments. Raises AlderError and OSError.
        """
        replica, state, has_erased = self.replica, self.replica.view.erasures, dict[int, bool]()
        # Even a block without erased rows can have a few of their bytes, as Arrow's padding.
        self.tail.urgent_before = replica.view.counters.block_next
        yield from self._erase_keys_without_rows(state.records)
        while self._request_rewrites(state.hidden, has_erased):
            yield True
        # Running queries may still read the old segments.
        old = {*replica.segments.stored}
        while old := (old & replica.segments.stored) - self._segments():
            replica.segments.collect()
            yield True
        self.partials.forget_segments(self._segments())
        yield from (False for _ in purge(replica.store, keyspace.FAMILIES))
        paths = {*copies(), *self.tail.files}
        self.rounds += 1
        while paths := {*filter(Path.exists, paths)} - self._tail_files():
            yield True
        self._finish(state)

    def _segments(self) -> set[int]:
        return self.replica.manifest.numbers

    def _tail_files(self) -> set[Path]:
        return {chunk.file.path for chunk in self.replica.view.tail if chunk.file}

    def _erase_keys_without_rows(self, records: RecordSet) -> Iterator[bool]:
        """If no erased version of a key is a stored row, only the whole key map shows the key."""
        with self.replica.lock:
            self.write_out()  # The stored key map must be as new as the tombstones.
        store, begin = self.replica.store, b""
        erased = RecordRows(self.replica.view.streams, records)
        successors = self._latest_after(erased)
        while chunk := list(islice(store.scan(keyspace.KEYS, begin), _KEYS_AT_ONCE)):
            versions, owners = all_versions([entry for _, entry in chunk])
            is_affected = erased.mask(versions[:, ROW_ID]) | np.isin(
                versions[:, ROW_ID], successors
            )
            if keys := [chunk[at][0] for at in np.unique(owners[is_affected])]:
                with self.replica.lock:
                    self.write_out()
                    Erasing(self.replica, records).apply_to_keys(keys)
            begin = chunk[-1][0] + b"\0"
            yield False

    def _latest_after(self, erased: RecordRows) -> RowIds:
        """The latest versions of the keys that still have tombstones of erased versions."""
        tombstones = self.replica.view.tombstones
        if not any(erased.mask(block.deleted).any() for block in tombstones.blocks()):
            return np.empty(0, np.int64)
        every = tombstones.whole()
        return chain_ends(every)[erased.mask(every.deleted)]

    def _request_rewrites(self, hidden: RowIds, has_erased: dict[int, bool]) -> bool:
        """Asks for seals and merges. Returns False once none of the rows is stored."""
        view = self.replica.view
        possible = view.segments.chosen(view.segments.may_have(hidden))
        for one in possible:
            if one.number not in has_erased:
                has_erased[one.number] = bool(rows_with_ids(one, hidden).count)
        segments = frozenset(one.number for one in possible if has_erased[one.number])
        self.compaction.with_erased = segments
        return self.tail.is_urgent(view) or bool(segments)

    def _finish(self, purged: ErasureState) -> None:
        replica = self.replica
        with replica.lock:
            # The positions must be stored, or a crash would let the records arrive again.
            self.write_out()
            view, batch = replica.view, replica.store.batch()
            state = ErasureState(
                view.erasures.applied_until,
                purged.applied_until,
                view.erasures.records - purged.records.before(view.positions),
                np.setdiff1d(view.erasures.hidden, purged.hidden, assume_unique=True),
            )
            batch.put(keyspace.META, keyspace.ERASURES_KEY, state.encode())
            replica.publish(batch, replica.manifest, replace(view, erasures=state))
            self.digests.clear()
