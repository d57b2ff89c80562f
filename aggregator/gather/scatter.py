"""Scatter-gather: calls all leaves of a collection concurrently, and needs all their responses.

If a leaf fails, the call fails with the name and the shards of that leaf, so no result is silently
partial (invariant I5). The total bytes that a query gathers from all leaves are limited.
"""

import time
from collections import defaultdict
from collections.abc import (
    Awaitable,
    Callable,
    Container,
    Hashable,
    Iterable,
    Sequence,
    Set,
)
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial, reduce
from itertools import chain
from operator import attrgetter
from pathlib import Path
from typing import Final

from aggregator.gather import decisions
from aggregator.gather.answers import Answer, Gathered, gathered, leaf_answer
from aggregator.gather.assumed_cut import AssumedCut
from aggregator.gather.change_delivery import ATTEMPTS_MAX, ChangeDelivery, SentChanges
from aggregator.gather.coverage import Coverage, leaf_of, share_of
from aggregator.gather.hedge_rules import can_replace, check_freshness
from aggregator.gather.hedging import Call, Hedger
from aggregator.gather.last_seen import LastSeen
from aggregator.gather.leaf_calls import HANGS_S, LeafCall, gather
from aggregator.gather.own_changes import OWN_CHANGES
from aggregator.gather.routing import Route, Router
from aggregator.gather.schemas import LeafSchema, Schemas, schema_in
from aggregator.gather.served import Served
from aggregator.gather.spellings import SpellingsMemory
from aggregator.gather.survey import Surveyor
from aggregator.protection.circuits import Circuits
from aggregator.protection.gather_pool import Budget
from aggregator.protection.hedge_budget import HedgeBudget, HedgeSettings
from aggregator.reads.plan import State
from aggregator.statement.assumptions import KnownSpellings
from alder.catalog.model import Collection, Snapshot
from alder.catalog.positions import PositionVector
from alder.common_errors import unavailable
from alder.conversion.arrow_ipc import SMALL_BYTES
from alder.errors import AlderError
from alder.v1 import leaf_pb2
from alder_common.catalog.schema import Schema
from alder_common.fragments.fragment_answer import FragmentAnswer, Take
from alder_common.fragments.lookup_call import LookupCall, NeedsFragment
from alder_common.fragments.own_changes import are_changes_missing, reads_own_changes
from alder_common.fragments.request_kinds import kind_of
from alder_common.interfaces.tiers import NodeDirectory
from alder_common.lru import LruCache
from alder_common.sql.inner_strings import merged_for
from alder_common.sql.spellings import NONE, Spellings

LATE_SHARE: Final = 1 / 3
"""After this fraction of its timeout, a fragment request counts as late and can be hedged."""
_BRIEF_US: Final = 20_000
_SHAPES_MAX: Final = 1_024
_SHARD: Final = attrgetter("shard")
_ROWS_SCANNED: Final = attrgetter("rows_scanned")


@dataclass(slots=True)
class _Report:
    leaf: str
    answer: leaf_pb2.PositionsResponse
    schema: LeafSchema


class Scatter:
    """Sends requests to the leaves of a collection, and collects their responses.

    ``served`` maps each collection id to the positions at which earlier results were read. Later
    results must not be older than these positions.
    """

    def __init__(
        self, directory: NodeDirectory, snapshot: Callable[[], Snapshot], hedging: HedgeSettings
    ) -> None:
        self.directory = directory
        self.schemas = Schemas()
        self.spellings = SpellingsMemory()
        self.own_changes = ChangeDelivery(directory, snapshot)
        self.served: defaultdict[int, Served] = defaultdict(Served)
        self.last_seen: defaultdict[int, LastSeen] = defaultdict(LastSeen)
        self.brief_shapes: LruCache[tuple[int, int], None] = LruCache(_SHAPES_MAX)
        """The collection ids and shapes of statements whose last fragment was cheap to repeat."""
        self.circuits = Circuits()
        self.router = Router(snapshot, time.monotonic)
        self.surveyor = Surveyor(directory, self.router, self.circuits)
        self._hedger = Hedger(self.router, self.surveyor, HedgeBudget(hedging))

    def keep(self, collection_ids: Set[int]) -> None:
        """Drops the cached state of all collections except the given ones."""
        for part in (self.schemas, self.spellings, self.router, self.surveyor):
            part.keep(collection_ids)
        for by_id in (self.served, self.last_seen):
            for key in by_id.keys() - collection_ids:
                del by_id[key]

    async def state(
        self, route: Route, wanted: PositionVector, timeout_s: float, wait_s: float = 0.0
    ) -> tuple[Route, State]:
        """Fetches the shards' positions and schema, after waiting for shards to reach ``wanted``.

        Also returns the route of the replicas that responded. Raises AlderError: UNAVAILABLE, or
        DEADLINE if ``wanted`` is not reached within ``wait_s``.
        """
        collection, asked_s = route.collection, time.monotonic()
        changes = self.own_changes.changes_to(collection)

        async def ask(leaf: str, shards: list[int], own: leaf_pb2.OwnChanges | None) -> _Report:
            request = leaf_pb2.PositionsRequest(
                collection=collection.name,
                collection_id=collection.collection_id,
                shards=shards,
                min_positions=wanted.to_proto() if wanted.offsets else None,
                wait_ms=max(0, int(wait_s * 1000)),
                own_changes=own,
            )
            async with LeafCall(self.circuits, collection, leaf, shards, runs=own is not None):
                report = await self._positions(leaf, request, timeout_s)
                for one in () if report.answer.reached else report.answer.shards:
                    if one.incomplete:
                        raise unavailable(f"shard {one.shard} {one.incomplete}")
                return report

        kind = collection.collection_id, wait_s > 0, changes is None
        send = self._delivering(changes, collection, ask, timeout_s)
        reported = await self._hedger.ask_all(route, Call(send, kind, cheap=True))
        reported.sort(key=lambda one: one.leaf)
        entries = [entry for one in reported for entry in one.answer.shards]
        decisions.check_answers(
            [entry.shard for entry in collection.shards], [entry.shard for entry in entries]
        )
        positions = _positions_in(entries)
        if not all(one.answer.reached for one in reported) and wanted.offsets:
            raise decisions.not_reached(collection.name, decisions.behind(wanted, positions))
        if route.replicas:
            route = route.moved(
                {own.shard: one.leaf for one in reported for own in one.answer.shards}
            )
            route = replace(route, reported=positions)
        seen = self._note(collection, reported, asked_s)
        parts = seen.schemas.parts
        if route.missing:  # Otherwise the fields of skipped shards count too.
            parts = tuple(one.schema for one in reported)
        state = State(
            positions,
            self.schemas.union(collection, parts),
            route.missing,
            sum(entry.rows_stored for entry in entries),
            {entry.shard: entry.incomplete for entry in entries if entry.incomplete},
            self.spellings.of(collection.collection_id),
            {entry.shard: entry.rewrites for entry in entries if entry.rewrites},
            all(entry.only_appended for entry in entries),
            seen.quarantined,
        )
        if changes is None:
            return route, state
        own_schemas = (Schema.from_proto(report.answer.own_schema) for report in reported)
        return route, replace(
            state,
            schema=self.schemas.union_with_own(
                collection, parts, reduce(Schema.merged, own_schemas)
            ),
            rows_stored=state.rows_stored + sum(report.answer.own_rows for report in reported),
            spellings=(changes.spellings or self.spellings).of(collection.collection_id),
            only_appended=False,
        )

    def _delivering[T](
        self,
        changes: SentChanges | None,
        collection: Collection,
        ask: Callable[[str, list[int], leaf_pb2.OwnChanges | None], Awaitable[T]],
        timeout_s: float,
    ) -> Callable[[str, list[int]], Awaitable[T]]:
        """Makes a positions request also send the changes of the statement's transaction."""
        if changes is None:
            return lambda leaf, shards: ask(leaf, shards, None)
        return lambda leaf, shards: self.own_changes.deliver(
            changes, collection, leaf, shards, partial(ask, leaf, shards), timeout_s
        )

    async def survey(self, collection: Collection) -> None:
        """Asks all shards for their state. Those that don't respond soon are left out."""
        [route] = self.router.routes([collection], Coverage()).values()

        async def ask(leaf: str, shards: list[int]) -> _Report | None:
            with suppress(AlderError):
                return await self._report(collection, leaf, shards, HANGS_S)
            return None

        asked_s = time.monotonic()
        found = await gather([ask(*one) for one in route.collection.shards_by_leaf().items()])
        reported = sorted(filter(None, found), key=attrgetter("leaf"))
        heard = {entry.shard for one in reported for entry in one.answer.shards}
        own = tuple(one for one in collection.shards if one.shard in heard)
        seen = self._note(replace(collection, shards=own), reported, asked_s)
        seen.surveyed_s = time.monotonic()
        seen.silent = frozenset(map(_SHARD, collection.shards)) - heard

    def seen_state(self, collection: Collection) -> State:
        """The state of some shards as they last reported it, but without positions."""
        key, shards = collection.collection_id, [*map(_SHARD, collection.shards)]
        seen = self.last_seen[key]
        return State(
            {},
            self.schemas.union(collection, seen.schemas.parts),
            rows_stored=sum([seen.rows_stored.get(one, 0) for one in shards]),
            spellings=self.spellings.of(key),
            quarantined=seen.quarantined,
        )

    def seen_route(self, collection: Collection) -> Route:
        """A route to the shards that have responded to the last survey."""
        silent = self.last_seen[collection.collection_id].silent
        own = tuple(one for one in collection.shards if one.shard not in silent)
        [route] = self.router.routes([replace(collection, shards=own)], Coverage()).values()
        return route

    def _note(self, collection: Collection, reported: list[_Report], asked_s: float) -> LastSeen:
        seen, is_whole = self.last_seen[collection.collection_id], share_of(collection) == 1
        entries = [entry for one in reported for entry in one.answer.shards]
        seen.note_reports([one.schema for one in reported], entries, is_whole)
        seen.note_positions(_positions_in(entries), asked_s)
        for report in reported:
            seen.note_commits(report.answer.commits_revision)
        if is_whole:
            seen.surveyed_s = asked_s
        return seen

    async def spellings_of(
        self, route: Route, paths: Sequence[str], timeout_s: float
    ) -> KnownSpellings:
        """Fetches the spellings of some paths, and returns them with those that are remembered.

        Raises AlderError.
        """
        collection, key = route.collection, route.collection.collection_id
        changes = self.own_changes.changes_to(collection)
        ask = partial(self._ask_spellings, collection, paths, timeout_s)
        send = self._delivering(changes, collection, ask, timeout_s)
        call = Call(send, (key, "spellings"), delay_s_max=timeout_s * LATE_SHARE)
        answers = await self._hedger.ask_all(route, call)
        committed = _merge_spellings(paths, [answer.spellings for answer in answers])
        known = self.spellings.learn(key, committed)
        if changes is None:
            return known
        with_own = _merge_spellings(paths, [answer.own_spellings for answer in answers])
        if changes.spellings is None and with_own == committed:
            return known
        changes.spellings = changes.spellings or SpellingsMemory()
        return changes.spellings.learn(key, with_own)

    async def _ask_spellings(
        self,
        collection: Collection,
        paths: Sequence[str],
        timeout_s: float,
        leaf: str,
        shards: list[int],
        own: leaf_pb2.OwnChanges | None,
    ) -> leaf_pb2.PositionsResponse:
        request = leaf_pb2.PositionsRequest(
            collection=collection.name,
            collection_id=collection.collection_id,
            shards=shards,
            omit_schema=True,
            spellings_of=paths,
            own_changes=own,
        )
        async with LeafCall(self.circuits, collection, leaf, shards, runs=True):
            return await self.directory.leaf(leaf_of(leaf)).positions(request, timeout_s=timeout_s)

    async def _with_own_changes[T](
        self,
        call: Callable[[], Awaitable[T]],
        reads: Sequence[tuple[Collection, list[int]]],
        leaf: str,
        timeout_s: float,
    ) -> T:
        """Runs a fragment that reads uncommitted changes to some shards of these collections."""
        changed = [
            (changes, collection, shards)
            for collection, shards in reads
            if (changes := self.own_changes.changes_to(collection))
        ]
        attempts = 0
        while True:
            try:
                return await call()
            except AlderError as error:
                if "spellings" in error.metadata:
                    # The shared spellings may be fetched again before the next attempt, unchanged.
                    for changes, _, _ in changed:
                        changes.spellings = SpellingsMemory()
                attempts += 1
                if not are_changes_missing(error) or attempts == ATTEMPTS_MAX:
                    raise
            for changes, collection, shards in changed:
                ask = partial(self._ask_spellings, collection, (), timeout_s, leaf, shards)
                await self.own_changes.deliver(changes, collection, leaf, shards, ask, timeout_s)

    async def _report(
        self, collection: Collection, leaf: str, shards: list[int], timeout_s: float
    ) -> _Report:
        request = leaf_pb2.PositionsRequest(
            collection=collection.name, collection_id=collection.collection_id, shards=shards
        )
        return await self._positions(leaf, request, timeout_s)

    async def _positions(
        self, leaf: str, request: leaf_pb2.PositionsRequest, timeout_s: float
    ) -> _Report:
        client = self.directory.leaf(leaf_of(leaf))
        cache, shards = self.schemas.of_leaf(request.collection_id, leaf), tuple(request.shards)
        known = cache.get(shards)
        while True:
            request.known_schema_version = 0 if known is None else known.schema.version
            answer = await client.positions(request, timeout_s=timeout_s)
            known = schema_in(answer, known)
            if known is not None:
                cache.put(shards, known)
                return _Report(leaf, answer, known)

    def shares_memory(self, collection: Collection) -> bool:
        """True if all leaves of a collection are in this process and pass tables by reference."""
        leaves = (leaf for shard in collection.shards for leaf in shard.leaves)
        try:
            return all(self.directory.leaf(leaf_of(leaf)).shares_memory for leaf in leaves)
        except AlderError:
            return False

    def stamp(self, collection: Collection) -> Hashable | None:
        """A value that changes whenever :meth:`state` might; None if only a call can tell."""
        key, by_leaf = collection.collection_id, collection.shards_by_leaf()
        if key in OWN_CHANGES.get():
            return None
        spellings = self.spellings.of(key)
        found: list[Hashable | None] = [spellings.version, len(spellings.paths)]
        try:
            for name, shards in by_leaf.items():
                leaf = self.directory.leaf(name)
                found.append(leaf.stamp(key, shards) if leaf.shares_memory else None)
        except AlderError:
            return None
        is_replicated = sum(map(len, by_leaf.values())) > len(collection.shards)
        return None if is_replicated or None in found else tuple(found)

    def look_up(self, leaf: str, call: LookupCall, bytes_max: int) -> Answer | None:
        """Runs a lookup at once; None if the leaf can't, or if the result is not small."""
        begin_s = time.monotonic()
        answer = self.directory.leaf(leaf_of(leaf)).look_up(call)
        if answer is None or answer.size_bytes > bytes_max:
            return None
        if revision := answer.trailer.commits_revision:
            self.last_seen[call.collection_id].note_commits(revision)
        figures = leaf_answer(leaf, call.shards, answer, int((time.monotonic() - begin_s) * 1e6))
        return answer, figures

    async def run(
        self,
        route: Route,
        request: leaf_pb2.FragmentRequest,
        timeout_s: float,
        budget: Budget,
        leaves: Container[str] | None = None,
        died: Callable[[str], None] | None = None,
        unfinished: bool = False,
        joined: Route | None = None,
        assumed: AssumedCut | None = None,
    ) -> Gathered:
        """Runs a fragment on all shards. ``request.shards`` is set here, per leaf.

        ``leaves``: call only these leaves; None for all. ``died`` is called with each leaf whose
        connection breaks meanwhile. ``unfinished``: leaves in this process may return input rows
        instead of running the fragment. ``joined``: a second collection that each leaf joins from
        its local shards. ``assumed``: it has the cut, which this call may have to close.

        Raises NeedsFragment if the request is a ``lookup`` that some leaf does not run.
        """
        joined_shards = {} if joined is None else joined.collection.shards_by_leaf()
        routed = route.collection.shards_by_leaf()
        by_leaf = {key: one for key, one in routed.items() if leaves is None or key in leaves}
        kind = kind_of(request) if route.replicas else None
        begin_s = time.monotonic()
        taken = dict.fromkeys(by_leaf, 0)

        def count(leaf: str, size_bytes: int) -> Path | None:
            taken[leaf] += size_bytes
            return budget.take(size_bytes)

        async def send(first: str, leaf: str, shards: list[int]) -> Answer:
            own = request
            if len(by_leaf) > 1 or route.replicas or assumed:
                own = leaf_pb2.FragmentRequest()
                own.CopyFrom(request)
            own.shards.extend(shards)
            if assumed is not None:
                assumed.add_to(own)
            if joined is not None:
                own.joined.shards.extend(joined_shards[first])
            hedge = leaf != first
            take: Take = budget.for_hedge(taken[first]).take if hedge else partial(count, first)
            note = None if hedge else died
            is_first = assumed is not None and not assumed.is_confirmed
            report = partial(self._report, route.collection, leaf, shards, timeout_s)
            probe = report if is_first else None

            async def call() -> FragmentAnswer:
                async with LeafCall(
                    self.circuits, route.collection, leaf, shards, True, note, probe
                ):
                    client = self.directory.leaf(leaf_of(leaf))
                    return await client.answer(own, take, timeout_s, unfinished)

            if reads_own_changes(own):
                reads = [(route.collection, shards)]
                if joined is not None:
                    reads.append((joined.collection, joined_shards[first]))
                answer = await self._with_own_changes(call, reads, leaf, timeout_s)
            else:
                answer = await call()
            if own.HasField("lookup") and not answer.trailer.is_lookup:
                raise NeedsFragment
            if answer.release is not None:
                budget.streams.callback(answer.release)
            if revision := answer.trailer.commits_revision:
                self.last_seen[request.collection_id].note_commits(revision)
            if hedge and request.latest and not request.fragment.HasField("estimate"):
                check_freshness(answer.trailer.shards, route.reported)
            figures = leaf_answer(first, shards, answer, int((time.monotonic() - begin_s) * 1e6))
            budget.progress.rows_gathered += figures.rows
            return answer, replace(figures, overtaken_by=leaf_of(leaf)) if hedge else figures

        async def ask(leaf: str, shards: list[int]) -> list[Answer]:
            budget.progress.shards_total += len(shards)
            answers = (
                await hedged(leaf, shards) if route.replicas else [await send(leaf, leaf, shards)]
            )
            budget.progress.shards_done += len(shards)
            for answer, _ in answers:
                budget.progress.rows_read += sum(map(_ROWS_SCANNED, answer.trailer.shards))
            return answers

        async def hedged(leaf: str, shards: list[int]) -> list[Answer]:
            def fits(others: list[str]) -> bool:
                # A replica that lags would choose an old cut.
                is_healthy = partial(self.router.is_healthy, route.collection.collection_id)
                if assumed and assumed.is_open and not is_healthy(dict.fromkeys(others, shards)):
                    return False
                return can_replace(request, len(routed) == 1, joined, leaf, others)

            call = Call(partial(send, leaf), kind, fits=fits, delay_s_max=timeout_s * LATE_SHARE)
            answers = await self._hedger.ask(route, leaf, shards, call)
            budget.take(sum(one.size_bytes for _, one in answers) - taken[leaf])
            return answers

        async def ask_all(names: Sequence[str]) -> dict[str, list[Answer]]:
            answers = await gather([ask(leaf, by_leaf[leaf]) for leaf in names])
            return dict(zip(names, answers, strict=True))

        found = await ask_all([*by_leaf])
        if len(by_leaf) > 1 or assumed:
            self._note_answers(request, [*chain(*found.values())], begin_s)
        if assumed and not assumed.is_confirmed and (ahead := assumed.close(found)):
            found |= await ask_all(ahead)
        result = gathered([*chain(*found.values())], request.fragment.sql)
        decisions.check_answers(chain(*by_leaf.values()), map(_SHARD, result.scans))
        decisions.check_answers(chain(*joined_shards.values()), map(_SHARD, result.joined))
        return result

    def _note_answers(
        self,
        request: leaf_pb2.FragmentRequest,
        answers: Sequence[Answer],
        asked_s: float,
    ) -> None:
        seen, shape = (
            self.last_seen[request.collection_id],
            (request.collection_id, request.shape_id),
        )
        scans = [scan for one, _ in answers for scan in one.trailer.shards]
        seen.note_positions(_positions_in(scans), asked_s)
        if all(one.elapsed_us < _BRIEF_US and one.size_bytes < SMALL_BYTES for _, one in answers):
            self.brief_shapes.put(shape, None)
        else:
            self.brief_shapes.remove(shape)


def _merge_spellings(
    paths: Sequence[str], by_leaf: Iterable[Sequence[leaf_pb2.Spellings]]
) -> dict[str, Spellings]:
    merged = dict.fromkeys(paths, NONE)
    for reported in by_leaf:
        for path, spellings in zip(paths, reported, strict=True):
            merged[path] = merged_for(path, merged[path], frozenset(spellings.flags))
    return merged


def _positions_in(
    entries: Sequence[leaf_pb2.ShardPositions] | Sequence[leaf_pb2.ShardScan],
) -> dict[int, PositionVector]:
    """By shard. Most shards have equal positions, which are converted once."""
    found, message, vector = {}, None, PositionVector()
    for one in entries:
        if one.positions != message:
            message, vector = one.positions, PositionVector.from_proto(one.positions)
        found[one.shard] = vector
    return found
