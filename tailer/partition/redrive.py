"""Reads quarantined records again with the current settings, and applies those that now decode.

A record is read from its source, which has the whole record with its key and time. It is decoded
like any other record, but is sent to the leaves with a separate call, because the shards are
already past its offset.

The new row may belong to a different shard than the one that has the record in quarantine. The row
is made durable first, and only then is the record removed from quarantine. If a redrive is
interrupted between the two steps, the record stays in quarantine; the next redrive finds the row
and removes the record. So nothing is lost or duplicated.

All replicas get the same changes. The rows go to all replicas before any replica removes a record
from its quarantine. So while any replica lacks a redriven row, the record is still in quarantine on
all replicas.
"""

import asyncio
from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import Executor
from dataclasses import dataclass, replace
from typing import Final

import numpy as np
import pyarrow as pa

from alder.catalog import model
from alder.catalog.positions import PositionVector
from alder.catalog.sources import Source, SourcePartition
from alder.common_errors import conflict, unavailable
from alder.conversion.arrow_ipc import to_bytes
from alder.errors import AlderError
from alder.v1 import quarantine_pb2
from alder.v1.quarantine_pb2 import ShardRedrive
from alder_common.catalog.slots import slots_of_offsets
from alder_common.interfaces.tiers import PushDirectory
from tailer.partition.events import ReplicaId
from tailer.partition.fence import Fence
from tailer.partition.grouping import map_of
from tailer.partition.leaf_calls import LeafPositions, PositionCalls
from tailer.rows.routing import rows_by_shard, take_rows, without_empty_columns
from tailer.rows.row_builder import Builder, Rows
from tailer.settings import TailerSettings
from tailer.sources.model import Offsets, PartitionSource, RawBatch, loss

GONE: Final = "its source does not have it any more"
Outcomes = dict[int, str]
"""For each offset, why the record stays in quarantine; empty if it was applied."""


@dataclass(frozen=True, slots=True)
class RedrivenPartition:
    """The partition to redrive, with its reader and a factory for its row builder."""

    collection: model.Collection
    source: Source
    partition: SourcePartition
    reads: PartitionSource
    make_builder: Callable[[], Builder]


async def ask_all_replicas(
    calls: PositionCalls,
    collection: model.Collection,
    records: Iterable[quarantine_pb2.RecordPosition],
) -> LeafPositions:
    """Requests the positions of all replicas before a redrive.

    Raises AlderError(CONFLICT, UNAVAILABLE) if a replica would miss the redrive.
    """
    fed = map_of(collection)
    if fed.joining:
        raise conflict(
            f"can't redrive while a new replica of {collection.name} is being built; "
            "retry when the job that builds the replica has ended, see `alder jobs list`"
        )
    answers = await calls.ask_all(collection, fed.replicas)
    if away := fed.replicas.difference(answers.positions):
        shard, leaf = min(away)
        why = answers.errors[leaf].message if leaf in answers.errors else "it is not open"
        raise unavailable(
            f"shard {shard} of {collection.name} on {leaf} would miss the redrive ({why}); "
            "retry when that replica is available again or replaced, see `alder shards`"
        )
    if len(fed.replicas) > len(collection.shards):
        _check_replicas_agree(collection, answers.positions, records)
    return answers


def _check_replicas_agree(
    collection: model.Collection,
    positions: Mapping[ReplicaId, PositionVector],
    records: Iterable[quarantine_pb2.RecordPosition],
) -> None:
    """Checks that all replicas of a shard would accept or reject the same redriven records.

    Raises AlderError(CONFLICT, UNAVAILABLE) otherwise.
    """
    in_order = sorted(records, key=lambda one: one.offset)
    past = PositionVector({(one.source, one.partition): one.offset + 1 for one in in_order})
    wanted = {one.shard: past for one in positions}
    if collection.key_path:
        # Whether a shard accepts a redriven row depends on the later rows with the same key.
        if not all(source.paused for source in collection.sources):
            raise conflict(
                f"can't redrive: {collection.name} has a key, and a source is not paused; run "
                f"`alder source {collection.name} pause`, redrive, and then resume the sources"
            )
        for one, vector in positions.items():
            wanted[one.shard] = wanted[one.shard].merged(vector)
    for one, vector in positions.items():
        if not vector.reaches(wanted[one.shard]):
            raise unavailable(
                f"shard {one.shard} of {collection.name} on {one.leaf} is behind; redrive the "
                "records when the shard has caught up, see `alder shards`"
            )


class Redriver:
    """Redrives records of one partition. Errors of the source and the leaves propagate."""

    def __init__(
        self,
        what: RedrivenPartition,
        directory: PushDirectory,
        executor: Executor,
        settings: TailerSettings,
        fence: Fence,
    ) -> None:
        self._what = what
        self._fence = fence
        self._directory = directory
        self._executor = executor
        self._settings = settings
        self._replicas = what.collection.fed_replicas()

    async def redrive(self, offsets: Collection[int]) -> Outcomes:
        """Redrives the records at these offsets, and returns the outcome of each."""
        outcomes = dict.fromkeys(offsets, GONE)
        key = self._what.source.name, self._what.partition.partition
        for pin in self._what.collection.settings.pins:
            reason = f"it would change the snapshot {pin.snapshot}; append its document again"
            outcomes |= {offset: reason for offset in offsets if offset < pin.at[key]}
        left = sorted(offset for offset, outcome in outcomes.items() if outcome == GONE)
        loop = asyncio.get_running_loop()
        builder = await loop.run_in_executor(self._executor, self._what.make_builder)
        while left:
            try:
                raw = await self._what.reads.read(left[0], self._settings.read_wait_ms)
            except AlderError as error:
                if "begin_offset" not in error.metadata:
                    raise
                raw = loss(left[0], int(error.metadata["begin_offset"]), GONE)
            if raw.end <= raw.begin:
                break
            wanted = [offset for offset in left if offset < raw.end]
            left = left[len(wanted) :]
            if raw.is_loss:
                continue
            chosen = chosen_of(raw, np.asarray(wanted, dtype=np.int64))
            while chosen.begin < chosen.end:
                built = await loop.run_in_executor(self._executor, builder.build, chosen)
                for rows in built:
                    outcomes |= await self._apply(rows, present_in(chosen, rows))
                chosen = chosen.since(built[-1].range.end)
        return outcomes

    async def _apply(self, rows: Rows, offsets: Sequence[int]) -> Outcomes:
        """Applies the rows, then removes their records (``offsets``) from quarantine."""
        waiting = zip(
            rows.quarantine.column("offset").to_pylist(),
            rows.quarantine.column("reason").to_pylist(),
            strict=True,
        )
        outcomes = dict.fromkeys(offsets, "") | dict(waiting)
        settled = [offset for offset, reason in outcomes.items() if not reason]
        first, others = self._requests(rows, settled)
        outcomes |= await self._send(rows, first)
        for part in others.values():
            kept = [offset for offset in part.settled_offsets if not outcomes[offset]]
            part.settled_offsets[:] = kept
        outcomes |= await self._send(rows, others)
        return outcomes

    def _requests(
        self, rows: Rows, settled: Sequence[int]
    ) -> tuple[dict[int, ShardRedrive], dict[int, ShardRedrive]]:
        """Builds two sets of requests by shard, to be sent one after the other.

        The first set applies the rows. The second removes the applied records from quarantine.
        """
        first: defaultdict[int, ShardRedrive] = defaultdict(ShardRedrive)
        others: defaultdict[int, ShardRedrive] = defaultdict(ShardRedrive)
        row_shards: defaultdict[int, set[int]] = defaultdict(set)
        refused_groups = rows_by_shard(rows.quarantine_slots, self._replicas)
        for shard, mine in rows_by_shard(rows.slots, self._replicas).items():
            refused = refused_groups[shard]
            if len(mine):
                table = without_empty_columns(take_rows(rows.table, mine))
                first[shard].rows = _encoded(table)
                for offset in table.column("_offset").unique().to_pylist():
                    row_shards[offset].add(shard)
            if len(refused):
                first[shard].quarantine = _encoded(take_rows(rows.quarantine, refused))
        has_copies = len(self._replicas) > len(self._what.collection.shards)
        for offset, home in self._homes(settled):
            parts = first if not has_copies and row_shards[offset] <= {home} else others
            parts[home].settled_offsets.append(offset)
        return first, others

    def _homes(self, offsets: Sequence[int]) -> Iterator[tuple[int, int]]:
        """Finds the shards that hold these quarantined records. Yields (offset, shard) pairs."""
        wanted = np.asarray(offsets, dtype=np.int64)
        what = self._what
        slots = slots_of_offsets(what.source.name, what.partition.partition, wanted)
        for shard, places in rows_by_shard(slots, self._replicas).items():
            yield from ((offset, shard) for offset in wanted[places].tolist())

    async def _send(self, rows: Rows, parts: Mapping[int, ShardRedrive]) -> Outcomes:
        what = self._what
        refused: dict[int, Outcomes] = {}
        for replica in (one for one in self._replicas if one.shard in parts):
            parts[replica.shard].shard = replica.shard
            request = quarantine_pb2.LeafRedriveRequest(
                collection=what.collection.name,
                collection_id=what.collection.collection_id,
                epoch=what.collection.epoch,
                source=what.source.name,
                partition=what.partition.partition,
                source_identity=what.source.topic_id or what.partition.identity,
                from_offset=rows.range.begin,
                to_offset=rows.range.end,
                shards=[parts[replica.shard]],
                overflow=rows.overflow,
                assignment=self._fence.assignment,
            )
            self._fence.check()
            timeout_s = self._settings.push_timeout_s
            response = await self._directory.leaf(replica.leaf).redrive(request, timeout_s)
            told = {entry.offset: entry.reason for entry in response.refused}
            if refused.setdefault(replica.shard, told).keys() != told.keys():
                raise conflict(
                    f"two replicas of shard {replica.shard} did not accept the same redriven "
                    f"records, so they differ; run `alder rebuild {what.collection.name}`"
                )
        return {offset: reason for told in refused.values() for offset, reason in told.items()}


def chosen_of(raw: RawBatch, wanted: Offsets) -> RawBatch:
    """Filters a batch, keeping only the records whose offsets are listed in ``wanted``.

    The offsets must be ascending, and within the batch's range.
    """
    mask = np.isin(raw.offsets, wanted)
    members = set(wanted.tolist())
    return replace(
        raw.where(mask),
        begin=int(wanted[0]),
        end=int(wanted[-1]) + 1,
        quarantined=tuple(entry for entry in raw.quarantined if entry.offset in members),
    )


def present_in(raw: RawBatch, rows: Rows) -> list[int]:
    """Returns the offsets of the records in ``raw`` that are within ``rows.range``."""
    found = raw.offsets[(raw.offsets >= rows.range.begin) & (raw.offsets < rows.range.end)]
    return [int(offset) for offset in found]


def _encoded(table: pa.Table) -> bytes:
    return to_bytes(table.combine_chunks())
