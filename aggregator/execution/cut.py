"""Selects the cut of a query: the shards and positions that it reads, and their schema.

This upholds invariants I4 and I6 in docs/internals/architecture.md. Leaves send their schema and
positions in one response. So the planner knows every field of the rows in the cut, and a new field
never causes a retry.
"""

import asyncio
import math
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from copy import deepcopy
from dataclasses import dataclass, field, replace
from functools import cached_property, partial, reduce
from operator import attrgetter
from typing import Final

from aggregator.execution.as_of import AsOfCut, as_of_cut, positions_of
from aggregator.execution.changing_files import settled_cut, slow_change_warnings
from aggregator.execution.database_cut import database_cut
from aggregator.execution.first_loads import NotLoaded
from aggregator.execution.log_snapshot import LogEnd, LogSnapshot, read_log_end
from aggregator.execution.model import AggregatorSettings, Cut, Run, left_s, since_us
from aggregator.execution.recent_inserts import Needs, RecentInserts, has_reached
from aggregator.execution.staleness import LagSources, cut_lag_us, leave_out_stale
from aggregator.execution.table_copies import check_in_copy, check_snapshot_loaded
from aggregator.execution.whole_commits import WholeCommits, old_commit_warning
from aggregator.execution.whole_cuts import LOG_DOWN_WARNING, CommitWaits, WholeCuts
from aggregator.gather import decisions
from aggregator.gather.coverage import STRICT, leaf_of
from aggregator.gather.leaf_calls import gather
from aggregator.gather.own_changes import OWN_CHANGES
from aggregator.gather.routing import Route
from aggregator.gather.scatter import Scatter
from aggregator.protection.poison_statements import PoisonStatements
from aggregator.reads.plan import State
from aggregator.statement.table_name import STORED, TIMESTAMP, TableName
from alder.catalog.model import LOG_SOURCE, Collection
from alder.catalog.positions import PositionVector
from alder.common_errors import forbidden, unavailable
from alder.errors import AlderError, Reason
from alder.v1 import query_pb2
from alder_common.interfaces.tiers import LogClient
from alder_common.lru import LruCache
from alder_common.records.erasures import log_positions
from alder_common.tasks.at_once import will_wait
from alder_common.telemetry.metrics import Cache, count_lookup

CATCH_UP_S_MAX: Final = 5.0
"""How long a query waits for a replica to catch up with the cut of an earlier result."""
LAG_S_MAX: Final = 1.0
_CUTS_MAX: Final = 64
_COMMIT_POLL_S: Final = 0.05
_HAS_COMMITS: Final = attrgetter("has_commits")


@dataclass(eq=False, repr=False)
class CutSelector:
    """Fetches positions from the leaves and selects the cut. Use from one event loop only.

    ``lag_sources`` returns the log and the tailers that are currently live.
    """

    scatter: Scatter
    log: LogClient
    poison_statements: PoisonStatements
    settings: AggregatorSettings
    wall_clock_us: Callable[[], int]
    lag_sources: Callable[[], LagSources]
    inserts: RecentInserts
    whole_cuts: WholeCuts
    _newest: LruCache[tuple[str, ...], tuple[list[object], bytes, Cut]] = field(
        default_factory=partial(LruCache, _CUTS_MAX), init=False
    )
    """The last cut of some tables, with the stamps of their leaves and of the server's inserts."""

    async def select(
        self, run: Run, collections: Mapping[str, Collection], needs_rows: bool = True
    ) -> Cut:
        """Selects the cut for a query. ``collections`` is keyed by the statement's table names.

        Raises AlderError(UNAVAILABLE) if a shard can't be read, or if the shard may be behind a cut
        that it served earlier. Reading such a shard would violate monotonic reads (invariant I8).
        Also raises AlderError(DEADLINE), and the errors of
        :func:`aggregator.execution.as_of.as_of_cut`. If the query ``needs_rows``, and not only a
        plan, raises NotLoaded during the first snapshot of a table.
        """
        names, stamps = tuple(collections), self._stamps(run, collections)
        known = None if stamps is None else self._newest.get(names)
        found, inserts = known[2] if known and known[0] == stamps else None, self.inserts.stamp()
        if found and run.request.min_positions and not _has_reached(found, run.request):
            found = None
        if not (known and found and known[1] == inserts):
            inserted = {name: self.inserts.position(one) for name, one in collections.items()}
            found = None if found and _unindexed(found.positions, inserted) else found
        if found is None:
            will_wait()
        count_lookup(Cache.CUTS, found is not None)
        if found is None:
            waits, begin = CommitWaits(), time.monotonic()
            while found is None:
                found = await self._try_select(run, collections, inserted, needs_rows, waits)
            is_lasting = found.is_final and not found.unindexed
            if is_lasting and stamps is not None and len(found.followed_tables()) == len(names):
                self._newest.put(names, (stamps, inserts, found))
            run.scatter_us += since_us(begin)
        if run.request.consistency and any(map(_HAS_COMMITS, collections.values())):
            read_at_one_cut(run)
        return self.begin(run, found)

    def begin(self, run: Run, at: Cut) -> Cut:
        """Begins an attempt of a query at a cut, and returns the cut."""
        run.progress.begin_attempt()
        run.progress.lag_us = partial(self._lag_us, at)
        return at

    def least_positions(self, run: Run, collection: Collection) -> PositionVector:
        """What the cut of some shards must reach, if the query has no AS OF."""
        key = collection.collection_id
        owed = {id(one): one for one in self.scatter.served[key].owed(collection).values()}
        wanted = [*owed.values(), self.inserts.position(collection)]
        if run.request.min_positions:
            wanted.append(_min_positions(run.request, {"": collection}, {})[key])
        if collection.initial_ends:
            wanted.append(log_positions(collection.initial_ends))
        if collection.table and collection.table.end:
            wanted.append(log_positions([collection.table.end]))
        return reduce(PositionVector.merged, wanted)

    @cached_property
    def _commits(self) -> WholeCommits:
        return WholeCommits(self.log, self.wall_clock_us)

    async def _wait_for_commit(self, run: Run, collection: Collection) -> None:
        if left_s(run, self.settings.margin_s) < self.settings.margin_s + 2 * _COMMIT_POLL_S:
            raise AlderError(
                Reason.DEADLINE,
                f"the statement must wait until {collection.name} has loaded a commit of its "
                "table, which did not happen in time; see `alder status`",
            )
        await asyncio.sleep(_COMMIT_POLL_S)

    def _stamps(self, run: Run, collections: Mapping[str, Collection]) -> list[object] | None:
        """All that the cut depends on, if that is the newest one and needs no call to be known."""
        request, coverage = run.request, run.coverage
        is_asked = request.as_of or request.min_lsn or run.writes_to
        if run.snapshot or OWN_CHANGES.get():
            return None
        if is_asked or coverage.policy is not STRICT or coverage.failed or coverage.suspects:
            return None
        stamps: list[object] = [*map(self.scatter.stamp, collections.values())]
        if any(map(_HAS_COMMITS, collections.values())):
            stamps.append(self.whole_cuts.stamp())
        return None if None in stamps else [*stamps, *collections.values()]

    async def _lag_us(self, cut: Cut) -> int | None:
        """The current lag of a cut behind its sources, in microseconds; None if unknown."""
        sources, now_us = self.lag_sources(), self.wall_clock_us()
        try:
            lags_us = [
                await cut_lag_us(sources, one, cut.positions[name], now_us, LAG_S_MAX)
                for name, one in cut.collections.items()
            ]
        except AlderError:
            return None
        worst_us = max(lags_us, default=math.inf)
        return None if math.isinf(worst_us) else round(worst_us)

    async def _try_select(
        self,
        run: Run,
        collections: Mapping[str, Collection],
        inserted: Mapping[str, PositionVector],
        needs_rows: bool,
        waits: CommitWaits,
    ) -> Cut | None:
        """Makes one attempt to select the cut. ``inserted``: the end of each table's inserts.

        Returns None if some replicas lag more than the query allows. These replicas are then
        excluded, so that the next attempt uses other replicas. Also returns None, after a pause, if
        the query needs records that follow the start of an incomplete commit of a lake table, and
        if the next attempt has to wait for a commit of the log, as ``waits`` then says.
        """
        as_of_cuts = await self._as_of_cuts(run, collections)
        if run.request.min_lsn:
            current = {name: one for name, one in collections.items() if name not in as_of_cuts}
            as_of_cuts |= await self._database_cuts(run, current)
        unique = {entry.collection_id: entry for entry in collections.values()}
        wanted = _min_positions(run.request, collections, as_of_cuts)
        snapshot = run.snapshot or LogSnapshot()
        is_pinned = run.snapshot or run.writes_to
        ends = await self._log_ends(run, snapshot, collections, as_of_cuts) if is_pinned else {}
        for key, end in ends.items():
            wanted[key] = wanted[key].merged(snapshot.cuts.get(key, end.positions))
        inserted = {name: at for name, at in inserted.items() if name not in as_of_cuts}
        awaited = {collections[name].collection_id: at for name, at in inserted.items()}
        is_latest = run.request.consistency == query_pb2.CONSISTENCY_LATEST
        newest_of = {
            one.collection_id for name, one in collections.items() if name not in as_of_cuts
        }
        for key, vector in waits.awaited.items():
            awaited[key] = awaited[key].merged(vector)
        for key, vector in waits.required.items():
            wanted[key] = wanted[key].merged(vector)
        for one in unique.values():
            run.coverage.leave_out_diverged(one)
            if one.has_commits and one.collection_id in newest_of:
                is_latest = False
                self._note_served(one, waits)
        routes = self.scatter.router.routes(unique.values(), run.coverage)
        for key, end in ends.items():
            await self._check_log_end_reachable(run, routes[key], end)
        responses = await gather(
            [
                self._state(
                    run, one, wanted[key], awaited.get(key), key in newest_of and not is_latest
                )
                for key, one in routes.items()
            ]
        )
        routes = {route.collection.collection_id: route for route, _ in responses}
        states = {route.collection.collection_id: state for route, state in responses}
        by_id = {key: route.collection for key, route in routes.items()}
        lags_us: dict[int, float] = {}
        if run.coverage.policy.staleness_us_max is not None:
            now_us, left = self.wall_clock_us(), left_s(run, self.settings.margin_s)
            for key, one in by_id.items():
                lag_us = await leave_out_stale(
                    self.lag_sources(), one, states[key].positions, run.coverage, now_us, left
                )
                if lag_us is None:
                    return None
                lags_us[key] = lag_us
        missing = {key: run.coverage.of(one) for key, one in unique.items()}
        covered = {name: by_id[one.collection_id] for name, one in collections.items()}
        self.poison_statements.answered(
            leaf_of(shard.leaf) for one in by_id.values() for shard in one.shards
        )
        newest = {
            key: decisions.choose_cut([shard.shard for shard in one.shards], states[key].positions)
            for key, one in by_id.items()
        }
        served, warnings, is_final = self.scatter.served, list[str](), True
        flagged = self.whole_cuts.with_commits(by_id.values())
        # Other cuts of these collections are at one log time, or were chosen by the client.
        rounded = {
            key: one
            for key, one in flagged.items()
            if key in newest_of and one.shards and not is_pinned
        }
        if rounded:
            for one in rounded.values():
                self._note_served(one, waits)
            required = {key: wanted[key].merged(waits.served[key]) for key in rounded}
            left = left_s(run, self.settings.margin_s)
            whole_cut = await self.whole_cuts.round(
                rounded, newest, required, awaited, waits, unique.values(), left
            )
            if whole_cut is None:
                return None
            newest |= whole_cut.positions
            if whole_cut.is_held:
                warnings.append(LOG_DOWN_WARNING)
        for key, one in by_id.items():
            try:
                check_snapshot_loaded(one, newest[key])
                if key in newest_of:
                    await self._commits.check_loaded(one, newest[key], left_s(run, 0.0))
            except NotLoaded:
                if needs_rows:
                    raise
                is_final = False
                continue
            if one.has_lake_sources and key in newest_of:
                whole = await self._commits.cut(one, newest[key], left_s(run, 0.0))
                needed = wanted[key].merged(served[key].front)[LOG_SOURCE, 0]
                is_held = whole.positions != newest[key]
                if not whole.is_known or (is_held and whole.positions[LOG_SOURCE, 0] < needed):
                    await self._wait_for_commit(run, one)
                    return None
                newest[key], is_final = whole.positions, is_final and whole.is_final
                warnings += whole.warnings
        for key, one in by_id.items():
            if one.changing_sources and key in newest_of:
                is_final = False
                if run.settles_files or not needs_rows:
                    continue  # No reader sees this cut, so later ones may be before it.
                newest[key] = settled_cut(run, one, newest[key])
                warnings += slow_change_warnings(one, self.wall_clock_us())
                read_at_one_cut(run)
            if key in flagged and key not in rounded:
                # Later queries would have to wait for the rest of a commit at the newest positions.
                if key in ends:
                    self.whole_cuts.marks.seen_us.raise_to(ends[key].time_us)
                    pinned = snapshot.pin(one, newest[key])
                    served[key] = served[key].with_cut(one, pinned, not states[key].missing)
                continue
            served[key] = served[key].with_cut(one, newest[key], not states[key].missing)
        own_end = None
        for key, end in ends.items():
            # Later appends count as following the statement, so it must not see them.
            newest[key] = snapshot.pin(by_id[key], newest[key])
            if by_id[key].name == run.writes_to:
                own_end = end
        positions = {
            name: as_of_cuts[name].resolve(newest[one.collection_id])
            if name in as_of_cuts
            else newest[one.collection_id]
            for name, one in covered.items()
        }
        for name in as_of_cuts:
            as_of = TableName.decode(name).as_of
            is_time = as_of is not None and as_of.kind == TIMESTAMP
            for past in (positions[name], as_of_cuts[name].except_at):
                if past is not None:
                    await self._commits.check_past(covered[name], past, is_time, left_s(run, 0.0))
            if covered[name].has_lake_sources and is_time:
                whole = await self._commits.cut(covered[name], positions[name], left_s(run, 0.0))
                positions[name] = whole.positions
                warnings += [old_commit_warning(covered[name])] * (not whole.is_known)
            check_in_copy(covered[name], positions[name], as_of_cuts[name].except_at)
        shares = all(map(self.scatter.shares_memory, covered.values()))
        if waits.awaited:
            inserted = {name: awaited[collections[name].collection_id] for name in inserted}
        late = () if is_pinned else _unindexed(positions, inserted)
        at = Cut(covered, routes, states, positions, missing, lags_us, own_end, shares, late)
        if cuts := {n: one.except_at for n, one in as_of_cuts.items() if one.except_at is not None}:
            at = replace(at, except_at=cuts)
        return (
            at if is_final and not warnings else replace(at, warnings=(*warnings,), is_final=False)
        )

    def _note_served(self, collection: Collection, waits: CommitWaits) -> None:
        if (key := collection.collection_id) not in waits.served:
            owed = self.scatter.served[key].owed(collection).values()
            waits.served[key] = reduce(PositionVector.merged, owed, PositionVector())

    async def _log_ends(
        self,
        run: Run,
        snapshot: LogSnapshot,
        collections: Mapping[str, Collection],
        as_of_cuts: Mapping[str, AsOfCut],
    ) -> dict[int, LogEnd]:
        """By collection id, the ends of the logs whose current rows the statement reads."""
        left = partial(left_s, run, self.settings.margin_s)
        return {
            collection.collection_id: await snapshot.log_end(self.log, collection, left())
            for name, collection in collections.items()
            if name not in as_of_cuts
        }

    async def _check_log_end_reachable(self, run: Run, route: Route, end: LogEnd) -> None:
        """Raises AlderError(UNAVAILABLE) if a write would wait for records of a paused log."""
        collection = route.collection
        if run.settles_files or not collection.source(LOG_SOURCE).paused:
            return
        left = left_s(run, self.settings.margin_s)
        _, state = await self.scatter.state(route, PositionVector(), left)
        if not has_reached(state, end.positions):
            raise unavailable(
                f"nothing was changed, because the statement must read the earlier writes to "
                f"{collection.name}, whose log is paused; run `alder source {collection.name} "
                "resume` first"
            )

    async def _as_of_cuts(
        self, run: Run, collections: Mapping[str, Collection]
    ) -> dict[str, AsOfCut]:
        """The cut of each collection that has an AS OF in the statement or in the request."""
        vectors = {
            entry.collection: PositionVector.from_proto(entry.positions)
            for entry in run.request.as_of
        }

        if not vectors and all(TableName.decode(name).as_of is None for name in collections):
            return {}

        async def cut_of(name: str, collection: Collection) -> AsOfCut | None:
            as_of = TableName.decode(name).as_of
            if as_of is not None and as_of.kind == STORED:
                if not run.may_read_stored:
                    raise forbidden("only ERASE may read deleted and expired rows")
                return None
            if as_of is not None:
                deadline_s = time.monotonic() + left_s(run, self.settings.margin_s)
                return await as_of_cut(as_of, collection, self.lag_sources(), deadline_s)
            return AsOfCut(positions_of(vectors, collection)) if vectors else None

        found = await gather([cut_of(name, one) for name, one in collections.items()])
        return {name: one for name, one in zip(collections, found, strict=True) if one is not None}

    async def _database_cuts(
        self, run: Run, collections: Mapping[str, Collection]
    ) -> dict[str, AsOfCut]:
        """The cut of each collection to which the request's ``min_lsn`` applies."""
        found = await database_cut(
            run.request.min_lsn,
            run.request.exact_lsn,
            collections.values(),
            _min_positions(run.request, collections, {}),
            self.lag_sources,
            time.monotonic() + left_s(run, self.settings.margin_s) - self.settings.margin_s,
        )
        return {
            name: AsOfCut(found[one.collection_id])
            for name, one in collections.items()
            if one.collection_id in found
        }

    async def _state(
        self,
        run: Run,
        route: Route,
        wanted: PositionVector,
        inserted: PositionVector | None,
        at_one_cut: bool,
    ) -> tuple[Route, State]:
        left = left_s(run, self.settings.margin_s)
        wait_s = left - self.settings.margin_s if wanted.offsets else 0.0
        # Read the served positions before calling the leaves: a query need not be as fresh as
        # results that other queries return while it runs.
        served = self.scatter.served[route.collection.collection_id]
        route, state = await self.scatter.state(route, wanted, left, wait_s)
        if route.collection.initial_ends:
            initial = log_positions(route.collection.initial_ends)
            if not all(at.reaches(initial) for at in state.positions.values()):
                wanted = wanted.merged(await self._initial_rows(run, route.collection))
                left = left_s(run, self.settings.margin_s)
                wait_s = left - self.settings.margin_s
                route, state = await self.scatter.state(route, wanted, left, wait_s)
        if inserted is not None and inserted.offsets:
            left = left_s(run, self.settings.margin_s)
            route, state = await self.inserts.wait(route, state, inserted, Needs.ROWS, left)
        if behind := served.behind(route.collection, state, at_one_cut):
            later = reduce(PositionVector.merged, behind.values(), wanted)
            with suppress(AlderError):
                wait_s = min(CATCH_UP_S_MAX, left / 2)
                route, state = await self.scatter.state(route, later, left, wait_s)
        if behind or state.incomplete:
            served.check(route.collection, state, at_one_cut)
        return route, state

    async def _initial_rows(self, run: Run, collection: Collection) -> PositionVector:
        """The position after the rows of CREATE OR REPLACE, all of which a query must see."""
        ends = list(collection.initial_ends)
        # A log that was restored or repaired may end earlier, and queries would wait for ever.
        with suppress(AlderError):
            stored, _ = await read_log_end(
                self.log, collection, left_s(run, self.settings.margin_s)
            )
            ends = [min(end, stored[LOG_SOURCE, number]) for number, end in enumerate(ends)]
        return log_positions(ends)


def read_at_one_cut(run: Run) -> None:
    """Ends the consistency `latest`, which would also read the rows that a cut holds back."""
    if run.request.consistency == query_pb2.CONSISTENCY_LATEST:
        run.request = deepcopy(run.request)
        run.request.ClearField("consistency")


def _unindexed(
    positions: Mapping[str, PositionVector], inserted: Mapping[str, PositionVector]
) -> tuple[str, ...]:
    """The tables whose positions lack rows of an acknowledged INSERT."""
    return tuple(name for name, at in inserted.items() if not positions[name].reaches(at))


def _has_reached(at: Cut, request: query_pb2.ExecuteRequest) -> bool:
    wanted = _min_positions(request, at.collections, {})
    return all(
        at.positions[n].reaches(wanted[one.collection_id]) for n, one in at.collections.items()
    )


def _min_positions(
    request: query_pb2.ExecuteRequest,
    collections: Mapping[str, Collection],
    as_of_cuts: Mapping[str, AsOfCut],
) -> dict[int, PositionVector]:
    """The positions that the shards of each collection must have reached, by collection id.

    These are the request's ``min_positions``, which let a client read its own writes. A table with
    AS OF needs the positions of its AS OF cut instead.
    """
    least = {
        entry.collection: PositionVector.from_proto(entry.positions)
        for entry in request.min_positions
    }
    wanted = {one.collection_id: PositionVector() for one in collections.values()}
    for name, one in collections.items():
        as_of = as_of_cuts.get(name)
        vector = least.get(one.name, PositionVector()) if as_of is None else as_of.reached
        vector = one.still_read(vector) if vector.offsets else vector
        wanted[one.collection_id] = wanted[one.collection_id].merged(vector)
    return wanted
