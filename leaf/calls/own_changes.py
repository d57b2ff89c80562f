"""Keeps the uncommitted changes that aggregators send, for the queries of their transactions.

:mod:`aggregator.gather.change_delivery` explains the protocol. Nobody reports the end of a
transaction, so changes are dropped when they are no longer read, or when others need the memory.
"""

import asyncio
import threading
import time
from collections import OrderedDict
from collections.abc import Hashable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from typing import Final

from alder.catalog.model import Collection
from alder.catalog.positions import PositionVector
from alder.common_errors import over_limit
from alder.conversion.arrow_ipc import from_bytes
from alder.v1 import leaf_pb2
from alder_common.catalog.schema import first_seen_of
from alder_common.fragments.own_changes import changes_missing
from alder_common.interfaces.tiers import DocumentColumns, MakeDocumentColumns
from alder_common.tasks.lanes import Workers
from leaf.calls.push import header_of
from leaf.engine.duckdb_pool import Cancellation
from leaf.node.open_shards import ShardKey, Shards
from leaf.node.threads import in_turn
from leaf.query.model import FragmentResult
from leaf.shard.overlay import Basis, OverlaidViews, Overlay, OwnPush
from leaf.shard.shard import Shard
from leaf.snapshot.view import ShardView

IDLE_S_MAX: Final = 20.0
"""Changes that no request has read for so long are dropped."""
_IDLE_DECODERS_MAX: Final = 4
_OWN_SHARDS: Final = 1 << 30
"""In a fragment, a transaction's rows are a shard whose number is higher by this."""
_ADDED_COUNTS: Final = ("rows_total", "rows_scanned", "rows_candidate")


@dataclass(slots=True)
class _Entry:
    overlay: Overlay
    used_s: float = 0.0
    size_bytes: int = 0


class OwnChangesCalls:
    """The overlays of all transactions on one leaf. Use it on the event loop."""

    def __init__(
        self,
        shards: Shards,
        workers: Workers,
        documents: MakeDocumentColumns | None,
        size_bytes_max: int,
    ) -> None:
        self._shards = shards
        self._workers = workers
        self._decoders = None if documents is None else _Decoders(documents)
        self._size_bytes_max = size_bytes_max
        self._entries: OrderedDict[tuple[str, ShardKey], _Entry] = OrderedDict()
        """By the id of the changes and the shard, the least recently used first."""
        self.size_bytes = 0

    async def views(
        self,
        changes: leaf_pb2.OwnChanges,
        collection: Collection,
        views: Mapping[int, ShardView],
        cuts: Mapping[int, PositionVector] | None,
        timeout_s: float | None,
    ) -> dict[int, OverlaidViews]:
        """Takes what a request adds to the changes, and applies them to snapshots of open shards.

        Without ``cuts``, only the fields and types of the result are right. Raises the errors of
        :meth:`leaf.shard.overlay.Overlay.views`.
        """
        keys = [(collection.collection_id, number) for number in views]
        is_first = changes.HasField("after_version") and not changes.after_version
        if not (is_first or all((changes.id, key) in self._entries for key in keys)):
            raise changes_missing()
        entries = {key: self._entries.get((changes.id, key)) or _Entry(Overlay()) for key in keys}
        overlays = {key: entry.overlay for key, entry in entries.items()}
        with self._shards.using(keys) as shards:
            if len(shards) < len(keys):
                raise changes_missing()  # The request that sends them again reports the cause.
            apply = partial(self._apply, changes, collection, overlays, shards, views, cuts)
            try:
                return await in_turn(self._workers, apply, timeout_s)
            finally:
                self._keep(changes.id, entries)

    async def expire_forever(self) -> None:
        """Drops the changes that are no longer read, until cancelled."""
        while True:
            await asyncio.sleep(IDLE_S_MAX / 4)
            self.expire(time.monotonic() - IDLE_S_MAX)

    def expire(self, used_before_s: float) -> None:
        """Drops the changes that were last read before a time, and those beyond the limit."""
        while self._entries:
            oldest = next(iter(self._entries.values()))
            if oldest.used_s >= used_before_s and self.size_bytes <= self._size_bytes_max:
                return
            self.size_bytes -= self._entries.popitem(last=False)[1].size_bytes

    def _keep(self, changes_id: str, entries: Mapping[ShardKey, _Entry]) -> None:
        now_s = time.monotonic()
        for key, entry in entries.items():
            if (earlier := self._entries.pop((changes_id, key), None)) is not None:
                self.size_bytes -= earlier.size_bytes
            entry.used_s, entry.size_bytes = now_s, entry.overlay.size_bytes
            self._entries[changes_id, key] = entry
            self.size_bytes += entry.size_bytes
        self.expire(now_s - IDLE_S_MAX)

    def _apply(
        self,
        changes: leaf_pb2.OwnChanges,
        collection: Collection,
        overlays: Mapping[ShardKey, Overlay],
        shards: Mapping[ShardKey, Shard],
        views: Mapping[int, ShardView],
        cuts: Mapping[int, PositionVector] | None,
        cancellation: Cancellation,
    ) -> dict[int, OverlaidViews]:
        documents = None
        if collection.builds_on_earlier and self._decoders is not None:
            documents = partial(self._decoders.lend, collection)
        if changes.HasField("after_version"):
            pushes = _pushes_by_shard(changes.pushes)
            for (_, number), overlay in overlays.items():
                overlay.add(changes.after_version, changes.version, pushes.get(number, []))
        result = {}
        total_bytes = sum(overlay.size_bytes for overlay in overlays.values())
        for key, overlay in overlays.items():
            others_bytes = total_bytes - overlay.size_bytes
            basis = Basis(
                shards[key],
                views[key[1]],
                collection.settings,
                documents,
                partial(self._check_size, others_bytes),
                cancellation.check,
            )
            if cuts is None:
                result[key[1]] = overlay.views_at_any_cut(changes.version, basis)
            else:
                result[key[1]] = overlay.views(changes.version, basis, cuts[key[1]])
            total_bytes = others_bytes + overlay.size_bytes
        return result

    def _check_size(self, others_bytes: int, size_bytes: int) -> None:
        if others_bytes + size_bytes > self._size_bytes_max:
            raise over_limit(
                "the statement can't read the uncommitted changes of its transaction, because "
                f"they need more than {self._size_bytes_max >> 20} MiB of memory on a leaf; "
                "commit first"
            )


class _Decoders:
    """Decoders of patched documents, which take longer to create than a small statement does.

    The decoder of a shard can't be used, because it would count these fields towards its limit.
    """

    def __init__(self, make: MakeDocumentColumns) -> None:
        self._make = make
        self._idle: OrderedDict[Hashable, DocumentColumns] = OrderedDict()
        self._lock = threading.Lock()

    @contextmanager
    def lend(self, collection: Collection) -> Iterator[DocumentColumns]:
        """Provides a decoder that no other thread uses."""
        identity = collection.collection_id, collection.settings
        with self._lock:
            decoder = self._idle.pop(identity, None)
        decoder = decoder or self._make(collection, ())
        decoder.forget_fields()
        yield decoder
        with self._lock:
            self._idle[identity] = decoder
            if len(self._idle) > _IDLE_DECODERS_MAX:
                self._idle.popitem(last=False)


def _pushes_by_shard(messages: Sequence[leaf_pb2.ApplyRequest]) -> dict[int, list[OwnPush]]:
    pushes: dict[int, list[OwnPush]] = {}
    for message in messages:
        first_seen = first_seen_of(message.fields)
        for part in message.shards:
            rows = from_bytes(data) if (data := part.rows) else None
            push = OwnPush(header_of(message, part, first_seen), rows, message.overflow)
            pushes.setdefault(part.shard, []).append(push)
    return pushes


def as_shards(overlaid: Mapping[int, OverlaidViews]) -> dict[int, ShardView]:
    """The snapshots for a fragment, whose result must then go through :func:`join_scans`."""
    views = {number: pair.committed for number, pair in overlaid.items()}
    return views | {_OWN_SHARDS + n: pair.own for n, pair in overlaid.items() if pair.own.tail}


def join_scans(result: FragmentResult) -> None:
    """Reports a transaction's rows as part of their shards."""
    result.scans, result.joined = _join_scans(result.scans), _join_scans(result.joined)
    if (final_scans := result.final_scans) is not None:
        result.final_scans = lambda: _join_scans(final_scans())


def _join_scans(scans: Sequence[leaf_pb2.ShardScan]) -> tuple[leaf_pb2.ShardScan, ...]:
    by_shard = {scan.shard: scan for scan in scans}
    for own in [by_shard.pop(number) for number in [*by_shard] if number >= _OWN_SHARDS]:
        scan = by_shard[own.shard - _OWN_SHARDS]
        for name in _ADDED_COUNTS:
            setattr(scan, name, getattr(scan, name) + getattr(own, name))
    return tuple(by_shard.values())
