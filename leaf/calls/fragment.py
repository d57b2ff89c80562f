"""Handles the requests that queries send to a leaf: position requests and fragment requests.

A fragment reads exactly the shards and the cut that its request specifies (invariants I4, I6), or
the newest cut if the request says so. The request may come from any epoch, because the slots of a
shard never change. The shards stay open until the response is built.

If a shard is missing or is being rebuilt, the request fails, because a result without that shard's
rows would be wrong (I5). A shard that turns out to be damaged is reported for repair.
"""

import asyncio
import logging
import time
from collections.abc import Callable, Hashable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, nullcontext
from dataclasses import dataclass, field, replace
from functools import partial, reduce
from pathlib import Path
from typing import Final

import pyarrow as pa

from alder.catalog.model import Collection
from alder.catalog.positions import PositionVector
from alder.catalog.positions import cut as lowest
from alder.common_errors import level_of
from alder.conversion.arrow_ipc import SMALL_BYTES
from alder.errors import AlderError
from alder.v1 import leaf_pb2
from alder_common.catalog.schema import Schema
from alder_common.fragments.assumed_state import outdated
from alder_common.fragments.fragment_answer import FragmentAnswer, Take
from alder_common.fragments.lookup_call import LookupCall, values_of
from alder_common.fragments.own_changes import reads_own_changes
from alder_common.fragments.physical_plan import FragmentMode
from alder_common.logs.queries import QUERY_ID
from alder_common.records.folds import Fold
from alder_common.tasks.lanes import Workers
from alder_common.tasks.watchdog import WATCHDOG, Owner
from alder_common.telemetry.latency import LATENCIES, Timed
from alder_common.traces import server_span
from leaf.calls import assumed
from leaf.calls.activity import Activity
from leaf.calls.brief_runs import BriefRuns
from leaf.calls.input_builds import InputBuilds
from leaf.calls.lookups import Lookups
from leaf.calls.own_changes import OwnChangesCalls, as_shards, join_scans
from leaf.calls.readiness import Readiness
from leaf.calls.responses import fragment_answer, positions_response
from leaf.calls.result_cache import CachedResult, CachedTables
from leaf.engine.duckdb_pool import BRIEF_BLOCKS, Cancellation, Engine, NeedsThread
from leaf.kernels.runner import Kernels
from leaf.kernels.top_groups import NONE_REQUESTED, RequestedGroups
from leaf.node.open_shards import ShardKey
from leaf.node.repair import check_complete
from leaf.node.served import ServedShard, ServedShards
from leaf.node.threads import in_turn
from leaf.query.executor import run_fragment
from leaf.query.model import FragmentResult, FragmentTools, JoinedCollection
from leaf.rows.fold_marks import UnfoldedRead
from leaf.scan.threads import ScanThreads
from leaf.settings import LeafSettings
from leaf.shard.overlay import with_uncommitted
from leaf.snapshot.partial_cache import PartialCache
from leaf.snapshot.spellings import StoredSpellings
from leaf.snapshot.view import ShardView

logger = logging.getLogger(__name__)
_AS_IS: Final = nullcontext()
_TABLES_SHARE: Final = 8
"""Cached tables share memory with the page cache, and keep at most 1/N of its size alive."""


@dataclass(frozen=True, slots=True)
class _CollectionRead:
    """The shards of one collection that a fragment reads, and the cut at which it reads them.

    If ``cut`` is None, the fragment reads the newest rows of each shard.
    """

    collection: Collection
    keys: list[ShardKey]
    cut: PositionVector | None
    requested: leaf_pb2.FragmentRequest | leaf_pb2.JoinedRows

    def views(self, shards: Mapping[ShardKey, ServedShard]) -> dict[int, ShardView]:
        """The snapshot to read of each shard."""
        views = {key[1]: shards[key].view for key in self.keys}
        if self.requested.HasField("unfolded"):
            unfolded = self.requested.unfolded
            read = UnfoldedRead(unfolded.retain_us, Fold.decode(unfolded.folding))
            return {number: view.with_unfolded(read) for number, view in views.items()}
        requested = self.requested
        if isinstance(requested, leaf_pb2.FragmentRequest) and requested.ignores_expiry:
            earlier = lowest(map(PositionVector.from_proto, (requested.at, requested.except_at)))
            return {number: replace(view, expiry_at=earlier) for number, view in views.items()}
        if self.requested.all_stored:
            return {number: view.with_all_stored() for number, view in views.items()}
        return views


@dataclass(eq=False, repr=False)
class FragmentCalls:
    """Serves the position requests and fragment requests that aggregators send to a leaf.

    If a fragment fails, ``on_error`` is called with the error and the keys of the fragment's
    shards. It returns the error to raise. ``reads_on_loop``: brief fragments may read from the disk
    on the event loop, because this process ingests nothing. A query process has no ``own_changes``,
    because only the writer process has the key maps.
    """

    shards: ServedShards
    readiness: Readiness
    on_error: Callable[[AlderError, Sequence[ShardKey]], AlderError]
    workers: Workers
    tools: FragmentTools
    activity: Activity
    settings: LeafSettings
    reads_on_loop: bool = False
    own_changes: OwnChangesCalls | None = None
    _spellings: StoredSpellings = field(default_factory=StoredSpellings, init=False)

    def __post_init__(self) -> None:
        self._builds = InputBuilds(self.shards)
        self._runs = BriefRuns(self.workers, self.reads_on_loop)
        self._lookups = Lookups(self.tools, self._spellings)
        self._tables = CachedTables(self.settings.cache_bytes // _TABLES_SHARE)

    async def close(self) -> None:
        """Ends the work that fragments have started in the background."""
        await self._builds.close()

    def stamp(self, collection_id: int, numbers: Sequence[int]) -> Hashable | None:
        """Implements :meth:`alder_common.interfaces.tiers.LeafClient.stamp`."""
        found = []
        for number in numbers:
            shard = self.shards.get((collection_id, number))
            if shard is None or shard.missing:
                return None
            found.append((shard.opening, shard.view.number))
        return tuple(found)

    async def positions(
        self, request: leaf_pb2.PositionsRequest, timeout_s: float | None
    ) -> leaf_pb2.PositionsResponse:
        """Reports the shards' positions, after waiting for them to reach ``min_positions``."""
        self.readiness.check_open()
        wanted = PositionVector.from_proto(request.min_positions)
        keys = await self.readiness.wait_for_shards(request.collection_id, request.shards)
        wait_s = request.wait_ms / 1_000
        if timeout_s is not None:
            wait_s = min(wait_s, timeout_s)
        readiness = self.readiness
        if request.HasField("beyond"):
            beyond = PositionVector.from_proto(request.beyond)
            await readiness.wait_for(lambda: readiness.have_passed(keys, beyond), wait_s)
        await readiness.wait_for(
            lambda: readiness.have_reached(keys, wanted) or readiness.is_any_stuck(keys), wait_s
        )
        reached = readiness.have_reached(keys, wanted)
        shards = {key: shard for key in keys if (shard := self.shards.get(key))}
        if len(shards) < len(keys):
            raise self.readiness.refusal(request.collection, keys)
        response = positions_response(shards, request, reached)
        response.commits_revision = readiness.commits_revision([request.collection_id])
        if request.spellings_of:
            response.spellings.extend(await self._spellings_of(request, keys, timeout_s))
        if request.HasField("own_changes"):
            await self._report_own_changes(request, shards, response, timeout_s)
        return response

    async def _report_own_changes(
        self,
        request: leaf_pb2.PositionsRequest,
        shards: Mapping[ShardKey, ServedShard],
        response: leaf_pb2.PositionsResponse,
        timeout_s: float | None,
    ) -> None:
        collection = self.readiness.collection(request.collection_id)
        if collection is None or self.own_changes is None:
            raise self.readiness.not_owner(request.collection)
        views = {key[1]: shard.view for key, shard in shards.items()}
        try:
            pairs = await self.own_changes.views(
                request.own_changes, collection, views, None, timeout_s
            )
        except AlderError as error:
            raise self.on_error(error, [*shards]) from error
        own = [pair.own for pair in pairs.values()]
        response.own_schema.CopyFrom(
            reduce(Schema.merged, [view.schema for view in own]).to_proto()
        )
        response.own_rows = sum(view.tail_rows for view in own)
        if request.spellings_of:
            response.own_spellings.extend(
                await self._spellings_of(request, [*shards], timeout_s, own)
            )

    async def _spellings_of(
        self,
        request: leaf_pb2.PositionsRequest,
        keys: Sequence[ShardKey],
        timeout_s: float | None,
        own: Sequence[ShardView] = (),
    ) -> list[leaf_pb2.Spellings]:
        with self.shards.using(list(keys)) as shards:
            if len(shards) < len(keys):
                raise self.readiness.refusal(request.collection, keys)
            views = [*(shard.view for shard in shards.values()), *own]

            def find(_: Cancellation) -> list[leaf_pb2.Spellings]:
                found = (self._spellings.of(views, path) for path in request.spellings_of)
                return [leaf_pb2.Spellings(flags=sorted(one)) for one in found]

            try:
                return await in_turn(self.workers, find, timeout_s)
            except AlderError as error:
                raise self.on_error(error, keys) from error

    def look_up(self, call: LookupCall) -> FragmentAnswer | None:
        """Implements :meth:`alder_common.interfaces.tiers.LeafClient.look_up`."""
        started_s = time.monotonic()
        with self._ready(call.collection_id, call.shards, call.cut) as views:
            try:
                result = views and self._lookups.run(call, views, self._brief())
            except NeedsThread:
                return None
        return self._looked_up(call, result, started_s, fragment_answer) if result else None

    async def _run_lookup[T](
        self,
        request: leaf_pb2.FragmentRequest,
        timeout_s: float | None,
        respond: Callable[[FragmentResult, float, int], T],
    ) -> T:
        """Serves a request that has only the id of its plan, the values and the cut."""
        started_s, key, shards = time.monotonic(), request.collection_id, [*request.shards]
        cut = PositionVector.from_proto(request.at)
        with self._ready(key, shards, cut) as views:
            if views and request.HasField("assumed"):
                cut = assumed.cut_of(request, [views[one] for one in shards])
            values, limit = values_of(request.lookup)
            call = LookupCall(request.plan_id, key, [*views], cut, values, limit, False)
            try:
                result = views and self._lookups.run(call, views, self._brief())
            except NeedsThread:
                run = partial(self._lookups.run, call, views)
                result = await in_turn(self.workers, run, timeout_s)
        if not result:
            return respond(FragmentResult(pa.table({}), ()), started_s, 0)
        return self._looked_up(call, result, started_s, respond)

    @contextmanager
    def _ready(
        self, collection_id: int, numbers: Sequence[int], cut: PositionVector | None
    ) -> Iterator[Mapping[int, ShardView]]:
        """The snapshots of some shards in order; none unless all can be read at the cut now."""
        keys = [(collection_id, one) for one in sorted(numbers)]
        is_ready = not self.readiness.is_closing and self.readiness.are_ready(keys, cut)
        with self.shards.using(keys if is_ready else []) as shards:
            yield {key[1]: shards[key].view for key in keys} if len(shards) == len(keys) else {}

    def _brief(self) -> Cancellation:
        return Cancellation(True, BRIEF_BLOCKS * self.reads_on_loop)

    def _looked_up[T](
        self,
        call: LookupCall,
        result: FragmentResult,
        started_s: float,
        respond: Callable[[FragmentResult, float, int], T],
    ) -> T:
        took_s = time.monotonic() - started_s
        self.activity.add_work([(call.collection_id, one) for one in call.shards], took_s)
        LATENCIES.observe(Timed.FRAGMENT_TOTAL, took_s)
        return respond(result, started_s, self.readiness.commits_revision([call.collection_id]))

    async def answer(
        self,
        request: leaf_pb2.FragmentRequest,
        take: Take,
        timeout_s: float | None,
        unfinished: bool,
    ) -> FragmentAnswer:
        """Runs a fragment for a caller in this process, and returns the result.

        The callback ``take`` is called with the size of the result in bytes.
        """
        with ExitStack() as held:
            answer = await self.run(request, timeout_s, unfinished, fragment_answer, held)
            if (directory := take(answer.size_bytes)) and answer.size_bytes > SMALL_BYTES:
                answer = await asyncio.to_thread(answer.in_files, directory)
            if answer.release is None:
                return answer
            held.callback(answer.release)
            return replace(answer, release=held.pop_all().close)

    async def run[T](
        self,
        request: leaf_pb2.FragmentRequest,
        timeout_s: float | None,
        unfinished: bool,
        respond: Callable[[FragmentResult, float, int], T],
        held: ExitStack | None = None,
    ) -> T:
        """Runs a fragment, and converts the result to a response with the callback ``respond``.

        The callback runs on the fragment's thread, unless the result was cached. Its other
        arguments are the request's arrival time in seconds, and the trailer's ``commits_revision``.

        If the flag ``unfinished`` is set, the leaf may return the fragment's input
        rows instead of its result; the caller must then run the fragment over those rows itself.
        The shards stay open until ``held`` is closed, or without it until the call returns.

        Raises AlderError: NOT_OWNER, UNAVAILABLE, DEADLINE, and the errors of :func:`run_fragment`.
        """
        if request.HasField("lookup") and not request.HasField("fragment"):
            return await self._run_lookup(request, timeout_s, respond)
        # If the query id is already set, an aggregator in this process logs the query.
        with (
            server_span("alder.fragment", request.traceparent, request.query_id) as span,
            _AS_IS if QUERY_ID.get() == request.query_id else _logged(request),
            _AS_IS if WATCHDOG.has_owner() else WATCHDOG.owned_by(_owner(request)),
            nullcontext(held) if held else ExitStack() as stack,
        ):
            if span is not None:
                span.set_attribute("db.collection.name", request.collection)
                span.set_attribute("alder.shards", list(request.shards))
            started_s = time.monotonic()
            found = await self._run_when_ready(
                request, timeout_s, unfinished, respond, stack, started_s
            )
            LATENCIES.observe(Timed.FRAGMENT_TOTAL, time.monotonic() - started_s)
            return found

    async def _run_when_ready[T](
        self,
        request: leaf_pb2.FragmentRequest,
        timeout_s: float | None,
        unfinished: bool,
        respond: Callable[[FragmentResult, float, int], T],
        held: ExitStack,
        started_s: float,
    ) -> T:
        self.readiness.check_open()
        if request.HasField("assumed"):
            await self._wait_briefly(request)
        has_except = request.HasField("except_at")
        except_at = PositionVector.from_proto(request.except_at) if has_except else None
        parts = [await self._wait_for_collection(request, except_at, timeout_s)]
        keys = parts[0].keys
        if request.HasField("joined"):
            parts.append(await self._wait_for_collection(request.joined, None, timeout_s))
            keys = list(dict.fromkeys(keys + parts[1].keys))
        shards = held.enter_context(self.shards.using(keys))
        if len(shards) < len(keys):
            raise self.readiness.refusal(request.collection, keys)
        check_complete(shards)
        try:
            return await self._run(
                request, parts, shards, except_at, timeout_s, unfinished, respond, started_s
            )
        except AlderError as error:
            raise self.on_error(error, keys) from error

    async def _wait_briefly(self, request: leaf_pb2.FragmentRequest) -> None:
        keys = [(request.collection_id, number) for number in request.shards]
        reached = partial(self.readiness.have_reached, keys, PositionVector.from_proto(request.at))
        if not await self.readiness.wait_for(reached, assumed.WAIT_S_MAX):
            raise outdated(f"{request.collection} has not reached the requested positions")

    async def _wait_for_collection(
        self,
        requested: leaf_pb2.FragmentRequest | leaf_pb2.JoinedRows,
        except_at: PositionVector | None,
        timeout_s: float | None,
    ) -> _CollectionRead:
        """Waits until the shards of one collection are open and have reached the cut."""
        readiness = self.readiness
        cut = None if requested.latest else PositionVector.from_proto(requested.at)
        both = cut if cut is None or except_at is None else cut.merged(except_at)
        collection = readiness.collection(requested.collection_id)
        keys = [(requested.collection_id, number) for number in requested.shards]
        if collection is not None and keys and readiness.are_ready(keys, both):
            return _CollectionRead(collection, keys, cut, requested)
        keys = await readiness.wait_for_shards(requested.collection_id, requested.shards)
        by_id = partial(readiness.collection, requested.collection_id)
        await readiness.wait_for(lambda: by_id() is not None, self.settings.follow_wait_s)
        collection = by_id()
        # If the request lists no shard numbers, only the epoch identifies the shards.
        if collection is None or not (requested.shards or collection.epoch == requested.epoch):
            raise readiness.not_owner(requested.collection)
        # Check before waiting, so that the caller can switch to another replica at once.
        check_complete({key: shard for key in keys if (shard := self.shards.get(key))})
        if both is not None:
            await readiness.wait_for_cut(keys, both, timeout_s)
        return _CollectionRead(collection, keys, cut, requested)

    async def _run[T](
        self,
        request: leaf_pb2.FragmentRequest,
        parts: Sequence[_CollectionRead],
        shards: Mapping[ShardKey, ServedShard],
        except_at: PositionVector | None,
        timeout_s: float | None,
        unfinished: bool,
        respond: Callable[[FragmentResult, float, int], T],
        started_s: float,
    ) -> T:
        own, fragment = parts[0], request.fragment
        stored = {key[1]: one for key in own.keys if (one := shards[key].partial_store)}
        views = own.views(shards)
        cut = own.cut
        if request.HasField("assumed"):
            request, cut = assumed.resolve(request, [*views.values()])
        self.activity.note(request)
        revision = self.readiness.commits_revision(part.collection.collection_id for part in parts)
        call = None
        if request.plan_id:
            views, key = dict(sorted(views.items())), request.collection_id
            call = LookupCall(request.plan_id, key, [*views], cut, *values_of(fragment), unfinished)
        cached = None
        if request.HasField("own_changes"):
            views, cut = await self._with_own_changes(request.own_changes, own, views, timeout_s)
        elif not request.HasField("lookup"):
            cached = CachedResult(self.tools.partials, request, views.values())
            known = cached.get()
            if known is None and unfinished:
                known = self._tables.get(request, views.values())
            if known is not None:
                return respond(known, started_s, revision)
        joined = None
        for other in parts[1:]:
            other_views, other_cut = other.views(shards), other.cut
            if request.joined.HasField("own_changes"):
                other_views, other_cut = await self._with_own_changes(
                    request.joined.own_changes, other, other_views, timeout_s
                )
                cached = None
            joined = JoinedCollection(
                request.joined, other_views, other_cut, other.collection.keyed
            )
        mode = FragmentMode.of(request, unfinished)
        if request.explains:
            mode = replace(mode, explains=True)

        def answer(cancellation: Cancellation) -> tuple[T, FragmentResult]:
            requested = NONE_REQUESTED
            if request.HasField("groups"):
                requested = RequestedGroups.from_proto(request.groups)
            with self.activity.working_on(shards):
                self._spellings.check(views.values(), fragment.columns)
                if joined is not None:
                    self._spellings.check(joined.views.values(), joined.message.columns)
                result = run_fragment(
                    views,
                    fragment,
                    cut,
                    own.collection.keyed,
                    self.tools.limited_to(request.memory_bytes_max),
                    cancellation,
                    mode,
                    requested,
                    stored,
                    except_at,
                    joined,
                    request.record_range if request.HasField("record_range") else None,
                )
                if reads_own_changes(request):
                    join_scans(result)
                return respond(result, started_s, revision), result

        response, result = await self._runs.run(answer, request, views.values(), timeout_s)
        if call and result.lookup:
            self._lookups.keep(call, views, result)
        elif cached is not None:
            cached.offer(result)
            self._tables.offer(request, list(views.values()), result)
        if result.build is not None:
            self._builds.add(
                (*shards, fragment.sql, fragment.time_zone), list(shards.items()), result.build
            )
        return response

    async def _with_own_changes(
        self,
        changes: leaf_pb2.OwnChanges,
        read: _CollectionRead,
        views: Mapping[int, ShardView],
        timeout_s: float | None,
    ) -> tuple[dict[int, ShardView], PositionVector]:
        """The snapshots and the cut for a fragment that reads the changes of its transaction."""
        if self.own_changes is None:
            raise self.readiness.not_owner(read.collection.name)
        cuts = {n: view.positions if read.cut is None else read.cut for n, view in views.items()}
        pairs = await self.own_changes.views(changes, read.collection, views, cuts, timeout_s)
        return as_shards(pairs), with_uncommitted(reduce(PositionVector.merged, cuts.values()))


def _owner(request: leaf_pb2.FragmentRequest) -> Owner:
    return Owner(request.user, request.fragment.sql, request.query_id)


@contextmanager
def _logged(request: leaf_pb2.FragmentRequest) -> Iterator[None]:
    """Logs the outcome of a fragment, and tags the task's log lines with the query id."""
    QUERY_ID.set(request.query_id)
    begun_s = time.monotonic()

    def log(level: int, how: str) -> None:
        took_s = time.monotonic() - begun_s
        logger.log(level, "after %.3f s a fragment over %s %s", took_s, request.collection, how)

    try:
        yield
    except AlderError as error:
        log(level_of(error), f"failed: {error}")
        raise
    except asyncio.CancelledError:
        log(logging.INFO, "was cancelled: its aggregator no longer waits for it")
        raise
    log(logging.DEBUG, "succeeded")


def fragment_tools(settings: LeafSettings, spill: Path | None) -> FragmentTools:
    """Creates the DuckDB pool and the caches for fragments. The caller must close the pool.

    ``spill`` is the directory for data that does not fit into a fragment's memory.
    """
    engine = Engine(
        settings.query_memory_bytes, settings.scan_threads, spill, settings.spill_bytes_max
    )
    partials, threads = PartialCache(settings.partials_bytes), ScanThreads(settings.scan_threads)
    kernels = Kernels(engine, partials, settings.codes_bytes, settings.dictionary_bytes)
    return FragmentTools(
        engine,
        kernels,
        partials,
        settings.scan_bytes_max,
        settings.input_bytes_max,
        threads,
        result_bytes_max=settings.result_bytes_max,
    )
