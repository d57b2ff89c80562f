"""Creates and replaces views whose totals outlive their rows (:mod:`alder.catalog.totals`)."""

from dataclasses import dataclass, replace
from typing import Final

import pyarrow as pa

from aggregator.commands.definitions import DEFINED, Creation
from aggregator.commands.model import Answer, Server
from aggregator.commands.writes import columns
from aggregator.execution.log_snapshot import LogSnapshot
from aggregator.execution.model import Run
from aggregator.gather.coverage import leaf_of
from aggregator.gather.leaf_calls import LeafCall, gather
from aggregator.gather.routing import Route
from aggregator.reads.plan import State
from aggregator.statement import published
from aggregator.statement.totals import Groups, cannot_keep, check_aggregates
from aggregator.transactions.catalog_client import seen_by
from aggregator.transactions.transaction import Transaction
from alder.auth.model import UNRESTRICTED
from alder.catalog.definitions import Definition, Version
from alder.catalog.field_types import quote
from alder.catalog.model import Collection
from alder.catalog.periods import period_text
from alder.catalog.positions import PositionVector
from alder.catalog.totals import TIME_FIELD, TOTALS_SUFFIX, KeptRows
from alder.common_errors import conflict, unavailable
from alder.errors import AlderError, Reason
from alder.v1 import catalog_pb2, erasure_pb2
from alder.v1.query_pb2 import ExecuteRequest
from alder_common.records.erasures import RecordSet
from alder_common.records.folds import Fold, FoldState
from alder_common.syntax.nodes import Query
from alder_common.syntax.printing import to_sql

FOREVER: Final = "forever"
_NESTED_TYPES: Final = ("STRUCT", "MAP", "UNION")


@dataclass(frozen=True, slots=True)
class KeptView:
    """A new version of a view that keeps totals. Without ``retain_us``, that stays as it is."""

    creation: Creation
    version: Version
    retain_us: int | None

    async def define(self, run: Run, server: Server) -> Answer:
        """Stores the version. Raises AlderError(UNSUPPORTED) if it could lose groups."""
        snapshot = server.follower.snapshot
        query = await query_of(server, self.version)
        check_aggregates(query, server.queries.aggregates)
        groups = Groups.of(query)
        if (source := snapshot.collections.get(self.version.reads[0])) is None:
            raise cannot_keep(f"{self.version.reads[0]} is a view; read its collection instead")
        known = snapshot.definitions.get(self.creation.name)
        loss = None
        if known and known.totals and self.creation.or_replace:
            loss = await self._loss(server, known, query)
            if loss is None:
                return await self.creation.define(run, server, self.version)
        types = await server.queries.columns(own_run(run, groups.to_store(0)))
        check_storable(groups, types)
        warnings: list[str] = []
        async with server.sessions.atomic(run.deadline_s, warnings) as transaction:
            retain_us = self.retain_us
            if known and known.totals and loss:
                earlier = snapshot.collections[known.totals.collection]
                await _require_no_groups(run, server, transaction, earlier, loss)
                retain_us = earlier.settings.retain_us if retain_us is None else retain_us
            request = self.creation.request(self.version)
            request.totals.CopyFrom(await _new_totals(run, server, source))
            stored = _creation(self.creation.name, groups, retain_us or 0)
            private = await transaction.create_private(stored, server.queries.left_s(run))
            request.totals.private_name = private.name
            await server.catalog.define(request, server.queries.left_s(run))
            number = seen_by(transaction).definitions[self.creation.name].newest.number
        answer = Answer.of_rows(DEFINED, [(self.creation.name, number)])
        return replace(answer, warnings=warnings)

    async def _loss(self, server: Server, known: Definition, query: Query) -> str | None:
        """What the new version lacks in the stored groups, or would take from them; else None."""
        assert known.totals is not None
        stored = server.follower.snapshot.collections[known.totals.collection]
        retain_us = stored.settings.retain_us
        if self.retain_us not in (None, retain_us):
            return f"their retention is '{retention_text(retain_us)}', which ALTER VIEW changes"
        try:
            (await groups_of(server, known)).rewrite(query, stored.name, retain_us)
        except AlderError as error:
            if error.reason is not Reason.UNSUPPORTED:
                raise
            return error.message.partition("because ")[2]
        return None


def retention_text(retain_us: int) -> str:
    """The value of a view's option ``retain``."""
    return period_text(retain_us) if retain_us else FOREVER


async def describe_totals(
    run: Run, server: Server, view: Definition
) -> tuple[str | None, int | None]:
    """A view's retention, and how many records have not counted; None for what is unknown."""
    if view.totals is None:
        return None, None
    collections = server.follower.snapshot.collections
    retention = retention_text(collections[view.totals.collection].settings.retain_us)
    source = collections[view.totals.source]
    try:
        at = await newest_cut(run, server, source)
        state = await fold_state(server, source, at, server.queries.left_s(run))
    except AlderError:
        return retention, None
    return retention, state.last.uncounted + state.uncounted


async def query_of(server: Server, version: Version) -> Query:
    """The syntax tree of a version, with its name bindings."""
    parsed = await server.queries.statement(version.sql)
    return published.attach_bindings(parsed.statement.node, version)


async def groups_of(server: Server, view: Definition) -> Groups:
    """What the stored groups of a view have."""
    assert view.totals is not None
    return Groups.of(await query_of(server, view.versions[view.totals.version - 1]))


def own_run(run: Run, query: Query) -> Run:
    """A run of a query that reads unfolded rows, in UTC like the view itself."""
    own = replace(run, sql=to_sql(query), request=ExecuteRequest(), version=None)
    own.node, own.has_expanded_views = query, True
    return own


def check_storable(groups: Groups, types: pa.Schema) -> None:
    """Raises AlderError(UNSUPPORTED) if a document would not give back a group as it was."""
    for part, field in zip((*groups.keys, *groups.states), types, strict=False):
        sql_type = columns.sql_type(field)
        if sql_type.startswith(_NESTED_TYPES) or sql_type.endswith("[][]"):
            raise cannot_keep(f"{to_sql(part)} is a nested value; make each of its members a key")


async def newest_cut(run: Run, server: Server, collection: Collection) -> PositionVector:
    """The newest cut. With ``run.snapshot``, it has all appends, and later queries read it too."""
    sql = f"SELECT 1 FROM {quote(collection.name)}"
    own = replace(run, sql=sql, request=ExecuteRequest(), rights=UNRESTRICTED, node=None)
    at = (await server.queries.prepare(own)).at
    if at.collections[collection.name].collection_id != collection.collection_id:
        raise conflict(f"{collection.name} was rebuilt or replaced; repeat the statement")
    return at.positions[collection.name]


async def ask_leaves(
    server: Server, collection: Collection, at: PositionVector, timeout_s: float
) -> list[erasure_pb2.ShardsFoldState]:
    """Asks one replica of each shard what has expired and what is folded at a cut."""
    queries = server.queries

    async def ask(leaf: str, shards: list[int]) -> erasure_pb2.ShardsFoldState:
        request = erasure_pb2.FindRecordsRequest(
            collection=collection.name,
            collection_id=collection.collection_id,
            at=at.to_proto(),
            shards=shards,
            fold_state=True,
        )
        async with LeafCall(queries.scatter.circuits, collection, leaf, shards, runs=True):
            client = server.directory.leaf(leaf_of(leaf))
            return (await client.find_records(request, timeout_s)).fold_state

    async def ask_all(route: Route, _: State) -> list[erasure_pb2.ShardsFoldState]:
        return await gather([ask(*one) for one in route.collection.shards_by_leaf().items()])

    return await queries.on_replicas(collection.name, timeout_s, ask_all)


async def fold_state(
    server: Server, collection: Collection, at: PositionVector, timeout_s: float
) -> FoldState:
    """Like :func:`ask_leaves`, for a collection with totals. Raises AlderError."""
    reports = await ask_leaves(server, collection, at, timeout_s)
    kept, last = collection.settings.kept_rows, Fold.decode(reports[0].last)
    agree = all(one.last == reports[0].last and one.shards_keeping == one.shards for one in reports)
    if not (agree and kept and last and last.since_us == kept.since_us):
        raise unavailable(f"a leaf does not have the newest catalog entry of {collection.name} yet")
    return FoldState(
        at,
        last,
        min(report.time_us for report in reports),
        min(report.oldest_us for report in reports),
        RecordSet.union(RecordSet.from_proto(report.repeats) for report in reports),
        sum(report.uncounted for report in reports),
    )


async def _new_totals(run: Run, server: Server, source: Collection) -> catalog_pb2.NewTotals:
    snapshot = LogSnapshot()
    at = await newest_cut(replace(run, snapshot=snapshot), server, source)
    reports = await ask_leaves(server, source, at, server.queries.left_s(run))
    kept = KeptRows(snapshot.time_us, at, max(report.oldest_us for report in reports))
    return catalog_pb2.NewTotals(source_id=source.collection_id, kept_rows=kept.to_proto())


def _creation(view: str, groups: Groups, retain_us: int) -> catalog_pb2.CreateCollectionRequest:
    request = catalog_pb2.CreateCollectionRequest(
        name=view + TOTALS_SUFFIX, time_path=TIME_FIELD, log_partitions=1
    )
    request.settings.retain_us = retain_us
    for name in (*groups.columns, TIME_FIELD):
        request.settings.columns.add(name=name)
    return request


async def _require_no_groups(
    run: Run, server: Server, transaction: Transaction, stored: Collection, loss: str
) -> None:
    """Refuses a replacement if the view has stored any group, now or before the commit."""
    snapshot, sql = LogSnapshot(), f"SELECT 1 FROM {quote(stored.name)} LIMIT 1"
    own = replace(run, sql=sql, request=ExecuteRequest(), rights=UNRESTRICTED, snapshot=snapshot)
    if (await server.queries.answer(own)).result.num_rows:
        raise AlderError(
            Reason.UNSUPPORTED,
            f"the new version would lose the groups in {stored.name}, because {loss}; create "
            "another view beside this one, or drop this one with its groups first",
        )
    transaction.require_unchanged(stored, snapshot.ends[stored.collection_id])
