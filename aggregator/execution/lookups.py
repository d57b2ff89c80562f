"""Runs the plans whose leaves need only the values of a query (:mod:`leaf.query.lookup`).

Such a plan reads one table through an index, and may join it to small tables. If the leaves are in
this process, small tables are kept here until they change, and the whole query is a plain call.
"""

import time
from collections.abc import Awaitable, Callable, Hashable, Sequence
from functools import partial
from typing import Final

import pyarrow as pa

from aggregator.execution.finish import (
    is_sorted_by_leaf,
)
from aggregator.execution.leaf_requests import address_request, build_request, is_plain_read
from aggregator.execution.model import (
    AggregatorSettings,
    Answered,
    Cut,
    Prepared,
    Run,
    left_s,
    since_us,
)
from aggregator.gather.answers import Gathered, gathered
from aggregator.gather.coverage import LeafError
from aggregator.gather.leaf_calls import gather
from aggregator.gather.scatter import Scatter
from aggregator.planning.join_strategy import AUTO
from aggregator.planning.plan_templates import JoinTemplate, LookupTemplate
from aggregator.protection.gather_pool import Budget
from aggregator.protection.query_quotas import memory_quota_bytes
from aggregator.protection.running import Stage
from aggregator.reads.direct_finish import finish_result
from aggregator.reads.plan import Read
from alder.catalog.model import Collection
from alder.conversion.arrow_ipc import SMALL_BYTES
from alder.errors import AlderError, Reason
from alder.v1 import leaf_pb2, query_pb2
from alder_common.evaluator.select import ROWS_MAX
from alder_common.fragments.lookup_call import LookupCall, NeedsFragment, only_values, values_of
from alder_common.logs.queries import TRACEPARENT
from alder_common.lru import LruCache
from alder_common.tasks.at_once import count_waits, will_wait
from alder_common.telemetry.metrics import Cache

Finish = Callable[[Run, Prepared, Sequence[Gathered]], Awaitable[pa.Table]]
_SMALL_TABLES_BYTES: Final = 16 << 20
_ENTRY_BYTES: Final = 4 << 10
_PAUSE_RUNS: Final = 32
"""If leaves have never run a join's fragment as a lookup, so many queries don't ask them to."""


class LookupRunner:
    """Use from one event loop only. ``finish`` runs the last step of a plan."""

    def __init__(self, scatter: Scatter, settings: AggregatorSettings, finish: Finish) -> None:
        self._scatter, self._settings, self._finish = scatter, settings, finish
        self._small_tables: LruCache[Hashable, tuple[Hashable, Gathered]] = LruCache(
            _SMALL_TABLES_BYTES, Cache.JOINED_TABLES
        )

    async def run(self, run: Run, prepared: Prepared) -> Answered | None:
        """Runs a plan; None if its fragments must be sent as usual. Raises AlderError."""
        lookup, join = prepared.bound.lookup, prepared.bound.join
        is_latest = run.request.consistency == query_pb2.CONSISTENCY_LATEST
        if is_latest or TRACEPARENT.get() or not is_plain_read(run, prepared.at):
            return None
        if join and run.request.join_strategy in AUTO and not run.incremental:
            return await self._run_join(run, prepared, join)
        if lookup is None:
            return None
        (read,), begin, waits = prepared.outline.reads, time.monotonic(), count_waits()
        values, limit, direct = lookup.fill(prepared.bound.values)
        collection = prepared.at.matching(read, prepared.bound)
        answer = await self._send_values(run, prepared, read, collection, lookup, values, limit)
        if answer is None:
            return None
        run.scatter_us += (waited_us := since_us(begin))
        result = None
        if direct and not answer.pending and len(answer.leaves) == 1:
            end, types = direct
            result = finish_result(end, types, answer.rows, is_sorted_by_leaf(end, read, answer))
        if result is None:
            run.progress.stage = Stage.FINISHING
            result = await self._finish(run, prepared, (answer,))
        run.finish_us += since_us(begin) - waited_us
        return Answered(prepared, (answer,), result, is_brief=count_waits() == waits)

    async def _run_join(self, run: Run, prepared: Prepared, join: JoinTemplate) -> Answered | None:
        at, begin, waits = prepared.at, time.monotonic(), count_waits()
        stored = at.tables.rows_stored()
        *others, largest = sorted(join.outline.reads, key=lambda read: stored[read.collection])
        lookup = join.lookups.get(largest.table)
        if lookup is None or stored[others[-1].collection] > ROWS_MAX:
            return None
        if lookup.pause_runs:
            lookup.pause_runs -= 1
            return None
        prepared = Prepared(join.bind(prepared.bound), at, prepared.tables)
        calls = [
            partial(self._look_up_joined, run, prepared, read, lookup)
            if read.table == largest.table
            else partial(self._read_small_table, run, at, read)
            for read in prepared.plan.reads
        ]
        if at.shares_memory:
            found = [await call() for call in calls]
        else:
            will_wait()
            found = await gather([call() for call in calls])
        if len(answers := [answer for answer in found if answer]) < len(found):
            return None
        run.scatter_us += (waited_us := since_us(begin))
        run.progress.stage = Stage.FINISHING
        result = await self._finish(run, prepared, answers)
        run.finish_us += since_us(begin) - waited_us
        note = f"lookup: an index finds the rows of {largest.name}, and the other tables are small"
        return Answered(prepared, answers, result, (note,), count_waits() == waits)

    async def _look_up_joined(
        self, run: Run, prepared: Prepared, read: Read, lookup: LookupTemplate
    ) -> Gathered | None:
        """The usual plan has other fragments, so the leaves must get this one here."""
        at, (values, limit) = prepared.at, values_of(read.fragment)
        collection = at.matching(read)
        answer = await self._send_values(run, prepared, read, collection, lookup, values, limit)
        if answer is None:
            request = build_request(run, at, read, None)
            request.plan_id = lookup.plan_id
            request.lookup.SetInParent()
            answer = await self._call(run, at, read, collection, request)
            lookup.is_kept |= answer is not None
            lookup.pause_runs = 0 if lookup.is_kept else _PAUSE_RUNS
        return answer

    async def _read_small_table(self, run: Run, at: Cut, read: Read) -> Gathered | None:
        collection = at.matching(read)
        key = collection.collection_id, read.fragment.SerializeToString(), run.zone
        stamp = self._scatter.stamp(collection)
        version = stamp, at.positions[read.collection].offsets
        if stamp and (known := self._small_tables.get(key)) and known[0] == version:
            return known[1]
        answer = await self._call(run, at, read, collection, build_request(run, at, read, None))
        if stamp and answer:
            size_bytes = _ENTRY_BYTES + answer.rows.get_total_buffer_size()
            self._small_tables.put(key, (version, answer), size_bytes)
        return answer

    async def _send_values(
        self,
        run: Run,
        prepared: Prepared,
        read: Read,
        collection: Collection,
        lookup: LookupTemplate,
        values: Sequence[tuple[str, ...]],
        limit: int | None,
    ) -> Gathered | None:
        """Runs a read without sending its fragment; None unless its leaves have kept that."""
        at, key = prepared.at, collection.collection_id
        cut = at.positions[read.collection]
        if at.shares_memory and len(by_leaf := collection.shards_by_leaf()) == 1:
            ((leaf, shards),) = by_leaf.items()
            may_hand_over = len(prepared.outline.reads) == 1
            call = LookupCall(lookup.plan_id, key, shards, cut, values, limit, may_hand_over)
            found = self._scatter.look_up(leaf, call, min(self._bytes_max(), SMALL_BYTES))
            if found is None:
                return None
            return gathered(
                [found], prepared.plan.reads[0].fragment.sql if found[0].projection else ""
            )
        if not lookup.is_kept:
            return None
        request = address_request(run, collection, lookup.plan_id)
        request.lookup.CopyFrom(only_values(values, limit))
        if key not in at.assumed:
            request.at.CopyFrom(cut.to_proto())
        return await self._call(run, at, read, collection, request)

    async def _call(
        self,
        run: Run,
        at: Cut,
        read: Read,
        collection: Collection,
        request: leaf_pb2.FragmentRequest,
    ) -> Gathered | None:
        """None if a leaf refuses a lookup, or if the rows need more than a query's memory."""
        will_wait()
        run.progress.stage = Stage.GATHERING
        route, assumed = at.route(read.collection), at.assumed.get(collection.collection_id)
        timeout_s, budget = (
            left_s(run, self._settings.margin_s),
            Budget(self._bytes_max(), run.progress),
        )
        died = run.coverage.died.add
        try:
            return await self._scatter.run(
                route.only(collection), request, timeout_s, budget, died=died, assumed=assumed
            )
        except NeedsFragment:
            pass
        except AlderError as error:
            if error.reason is not Reason.LIMIT or isinstance(error, LeafError):
                raise
        run.progress.begin_attempt()
        return None

    def _bytes_max(self) -> int:
        bytes_max = self._settings.gathered_bytes_max
        return min(bytes_max, memory_quota_bytes() or bytes_max)
