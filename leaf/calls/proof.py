"""Handles the requests of `alder verify`, which compares a shard with a rebuild from the log.

The responses contain digests of the stored data, or of the rows that match given predicates.
Reading a whole shard takes a while, so a request runs on the query threads and stops at its
deadline. Background digest requests from the controller run one at a time on a separate thread.
"""

from collections.abc import Callable, Sequence
from concurrent.futures import Executor, ThreadPoolExecutor
from dataclasses import dataclass, field
from functools import partial
from itertools import islice
from typing import Final

import numpy as np

from alder.catalog.positions import PositionVector
from alder.common_errors import over_limit
from alder.v1 import common_pb2, proof_pb2
from leaf.calls.readiness import Readiness
from leaf.engine.duckdb_pool import Cancellation
from leaf.node.open_shards import ShardKey, Shards
from leaf.node.repair import Repair, check_complete
from leaf.node.threads import interruptible
from leaf.query.model import FragmentTools
from leaf.query.shard_read import visibility_of
from leaf.rows.digests import to_hex
from leaf.rows.row_ids import PLACE_BITS, PLACE_MAX, RowIds, cut_ends, streams_of
from leaf.shard.shard import Shard
from leaf.snapshot.view import ShardView
from leaf.verify.pacing import Pacer
from leaf.verify.predicate_digests import (
    CONDITIONS_MAX,
    Condition,
    PredicateDigests,
    sample_conditions,
)
from leaf.verify.range_digests import (
    Damage,
    Floor,
    Range,
    RangeReader,
    RangeReport,
    RangeSums,
    quarantined_hashes,
)

DOCUMENT_CHARACTERS_MAX: Final = 16_384
"""Documents in a response are truncated to this many characters."""
DAMAGES_MAX: Final = 100
"""The maximum number of damaged blocks that one response lists."""
ROWS_MAX: Final = 4_096
"""The maximum number of rows that one response lists."""


@dataclass(eq=False, repr=False)
class VerifyCalls:
    """Implements :class:`alder_common.interfaces.tiers.VerifyClient` for the shards of a leaf.

    ``threads`` is the leaf's pool of query threads.
    """

    shards: Shards
    readiness: Readiness
    repair: Repair
    threads: Executor
    tools: FragmentTools
    _background: ThreadPoolExecutor = field(
        default_factory=lambda: ThreadPoolExecutor(1, "leaf-digest")
    )

    async def digest(
        self, request: proof_pb2.DigestRequest, timeout_s: float | None = None
    ) -> proof_pb2.DigestResponse:
        """Computes a digest of a shard's stored data for each requested range of offsets.

        Raises AlderError: NOT_OWNER, UNAVAILABLE, DEADLINE, OUT_OF_RANGE for a cut that is older
        than the shard's retained history, LIMIT for more rows than one response may list.
        """
        at = PositionVector.from_proto(request.at) if request.HasField("at") else None

        def answer(
            shard: Shard, view: ShardView, cancellation: Cancellation
        ) -> proof_pb2.DigestResponse:
            if request.HasField("floor"):
                oldest_us = request.oldest_us if request.HasField("oldest_us") else None
                floor = Floor(PositionVector.from_proto(request.floor), oldest_us)
            else:
                floor = Floor.of(view)
                visibility_of(view, at)
            ranges = ranges_of(request.ranges)
            if not ranges:
                response = _digests(view, RangeReport([]))
                response.baseline.CopyFrom(shard.baseline.positions)
                return response
            check = Pacer(cancellation.check) if request.background else cancellation.check
            reader = RangeReader(view, at or view.positions, floor, ranges, check, request.rows)
            return _digests(view, reader.read(shard.quarantine.between))

        key = (request.collection_id, request.shard)
        wanted = at or PositionVector()
        return await self._on_shard(
            request.collection, key, wanted, answer, timeout_s, request.background
        )

    async def probe(
        self, request: proof_pb2.ProbeRequest, timeout_s: float | None = None
    ) -> proof_pb2.ProbeResponse:
        """Computes, for each condition, the number of matching rows and their digest.

        Raises AlderError: NOT_OWNER, UNAVAILABLE, DEADLINE, LIMIT for too many conditions.
        """
        at = PositionVector.from_proto(request.at)
        if len(request.conditions) > CONDITIONS_MAX:
            raise over_limit(
                f"a request may have at most {CONDITIONS_MAX} conditions; send fewer at once"
            )

        def answer(
            shard: Shard, view: ShardView, cancellation: Cancellation
        ) -> proof_pb2.ProbeResponse:
            ranges = ranges_of(request.ranges)
            digests = PredicateDigests(
                view, shard.keyed, at, ranges, request.scan, self.tools, cancellation
            )
            return proof_pb2.ProbeResponse(
                answers=map(digests.answer, request.conditions),
                oldest_us=view.log_time.oldest_us(cut_ends(view.streams, at)),
            )

        key = (request.collection_id, request.shard)
        return await self._on_shard(request.collection, key, at, answer, timeout_s)

    async def check_stored(
        self, request: proof_pb2.CheckStoredRequest, timeout_s: float | None = None
    ) -> proof_pb2.CheckStoredResponse:
        """Reads all blocks that a shard stores, and lists the damaged ones.

        Raises AlderError: NOT_OWNER, UNAVAILABLE, DEADLINE.
        """

        def answer(
            shard: Shard, view: ShardView, cancellation: Cancellation
        ) -> proof_pb2.CheckStoredResponse:
            scrub = shard.scrub(cancellation.check)
            damage = list(islice(scrub.damages_everywhere(), DAMAGES_MAX))
            return proof_pb2.CheckStoredResponse(
                blocks=scrub.blocks, size_bytes=scrub.size_bytes, damage=damage
            )

        key = (request.collection_id, request.shard)
        nowhere = PositionVector()
        response = await self._on_shard(request.collection, key, nowhere, answer, timeout_s)
        if response.damage:
            self.repair.suspect(key)
        return response

    async def conditions(
        self, collection: str, key: ShardKey, seed: int, count: int
    ) -> list[Condition]:
        """Builds at most ``count`` test predicates from values that are sampled from a shard.

        Raises AlderError: NOT_OWNER or CORRUPT.
        """

        def answer(shard: Shard, view: ShardView, cancellation: Cancellation) -> list[Condition]:
            return sample_conditions(view, shard.keyed, seed, count)

        return await self._on_shard(collection, key, PositionVector(), answer, None)

    async def _on_shard[T](
        self,
        collection: str,
        key: ShardKey,
        at: PositionVector,
        call: Callable[[Shard, ShardView, Cancellation], T],
        timeout_s: float | None,
        background: bool = False,
    ) -> T:
        """Waits until a shard has reached the given positions, and then runs ``call`` on it.

        The shard stays open during the call. Raises AlderError: NOT_OWNER, UNAVAILABLE, DEADLINE,
        and the errors of ``call``.
        """
        self.readiness.check_open()
        collection_id, number = key
        keys = await self.readiness.wait_for_shards(collection_id, [number])
        await self.readiness.wait_for_cut(keys, at, timeout_s)
        cancellation = Cancellation()
        with self.shards.using(keys) as shards:
            if not shards or self.readiness.collection(collection_id) is None:
                raise self.readiness.refusal(collection, keys)
            check_complete(shards)
            # The view is taken now, so that no row expires while the call waits for a thread.
            run = partial(call, shards[key], shards[key].view, cancellation)
            threads = self._background if background else self.threads
            return await interruptible(threads, run, cancellation, timeout_s)


def ranges_of(messages: Sequence[proof_pb2.OffsetRange]) -> list[Range]:
    """The offset ranges of a request, clamped to the range of valid offsets."""
    return [
        Range(
            (one.source, one.partition),
            min(max(one.begin_offset, 0), PLACE_MAX),
            min(max(one.end_offset, 0), PLACE_MAX),
        )
        for one in messages
    ]


def _digests(view: ShardView, report: RangeReport) -> proof_pb2.DigestResponse:
    floor = Floor.of(view)
    return proof_pb2.DigestResponse(
        positions=view.positions.to_proto(),
        floor=floor.positions.to_proto(),
        oldest_us=floor.oldest_us,
        total_digest=to_hex(view.counters.digest),
        rows_born=view.counters.rows_born,
        erased_until=view.erasures.applied_until,
        ranges=map(_range_digest, report.sums),
        rows=_stored_rows(view, report),
        damaged=[_damaged(view, damage) for damage in report.damaged],
    )


def _range_digest(sums: RangeSums) -> proof_pb2.RangeDigest:
    return proof_pb2.RangeDigest(
        rows=sums.rows,
        rows_digest=to_hex(sums.rows_digest),
        deaths=sums.deaths,
        deaths_digest=to_hex(sums.deaths_digest),
        quarantined=sums.quarantined,
        quarantined_digest=to_hex(sums.quarantined_digest),
    )


def _stored_rows(view: ShardView, report: RangeReport) -> list[proof_pb2.StoredRow]:
    """Converts the rows of a range report to protobuf messages, sorted by log position.

    Raises AlderError(LIMIT) if there are too many rows for one response.
    """
    found: dict[int, proof_pb2.StoredRow] = {}

    def at(row_id: int) -> proof_pb2.StoredRow:
        if row_id not in found:
            source, partition = view.streams[row_id >> PLACE_BITS]
            (offset,) = view.streams.offsets_of(np.asarray([row_id], np.int64)).tolist()
            (ordinal,) = view.streams.ordinals_of(np.asarray([row_id], np.int64)).to_pylist()
            found[row_id] = proof_pb2.StoredRow(
                source=source, partition=partition, offset=offset, ordinal=ordinal
            )
        return found[row_id]

    for row in report.rows:
        message = at(row.row_id)
        message.digest, message.key = to_hex(row.digest), row.key
        message.document = row.document[:DOCUMENT_CHARACTERS_MAX]
        message.document_bytes = len(row.document.encode())
    for victim, killer in sorted(report.deaths):
        at(victim).killers.extend(view.streams.format_ids(np.asarray([killer], np.int64)))
    rows = [*found.values(), *map(_quarantined, report.quarantined)]
    if len(rows) > ROWS_MAX:
        raise over_limit(
            f"a response may list at most {ROWS_MAX} rows; request shorter offset ranges"
        )
    return sorted(rows, key=lambda row: (row.source, row.partition, row.offset, row.ordinal))


def _quarantined(record: common_pb2.QuarantinedRecord) -> proof_pb2.StoredRow:
    ((high, low),) = quarantined_hashes((record.source, record.partition), [record]).tolist()
    return proof_pb2.StoredRow(
        source=record.source,
        partition=record.partition,
        offset=record.offset,
        digest=to_hex(high << 64 | low),
        document=record.value.decode(errors="replace")[:DOCUMENT_CHARACTERS_MAX],
        document_bytes=record.size_bytes,
        quarantined=record.reason,
    )


def _damaged(view: ShardView, damage: Damage) -> proof_pb2.DamagedRows:
    return proof_pb2.DamagedRows(
        what=damage.what,
        segment=damage.segment,
        rows=damage.rows,
        births=[_between(view, mine) for mine in _by_stream(damage.row_ids)],
    )


def _by_stream(mine: RowIds) -> list[RowIds]:
    ascending = np.sort(mine)
    ends = np.flatnonzero(np.diff(streams_of(ascending))) + 1
    return [part for part in np.split(ascending, ends) if len(part)]


def _between(view: ShardView, mine: RowIds) -> proof_pb2.OffsetRange:
    """The smallest offset range that contains the given ascending row ids of one partition."""
    source, partition = view.streams[int(streams_of(mine[:1])[0])]
    first, last = view.streams.offsets_of(mine[[0, -1]]).tolist()
    return proof_pb2.OffsetRange(
        source=source, partition=partition, begin_offset=first, end_offset=last + 1
    )
