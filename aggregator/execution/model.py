"""The aggregator's settings, and the state of a running query: request, cut, plan and result."""

import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property
from operator import attrgetter
from typing import Final

import pyarrow as pa

from aggregator.engine.engine import EngineSettings, Input
from aggregator.execution.log_snapshot import SNAPSHOT, LogEnd, LogSnapshot
from aggregator.execution.recent_inserts import unindexed_warning
from aggregator.execution.table_copies import copy_warnings
from aggregator.gather.answers import Gathered
from aggregator.gather.assumed_cut import AssumedCut
from aggregator.gather.coverage import WAIT_SHARE, Coverage, Missing, share_of
from aggregator.gather.routing import Route
from aggregator.gather.schemas import schema_at
from aggregator.planning.join_strategy import JoinLimits
from aggregator.planning.plan_templates import BoundPlan
from aggregator.planning.shape_plans import Tables
from aggregator.protection.admission import AdmissionSettings
from aggregator.protection.hedge_budget import HedgeSettings
from aggregator.protection.running import Progress, Stage
from aggregator.reads.plan import Plan, Read, State
from aggregator.reads.shard_keys import may_skip_shards, slots_for, with_slots
from aggregator.statement.named_snapshots import pin_of
from aggregator.statement.privileges import needs_own_privileges
from aggregator.statement.table_name import AsOf, TableName
from alder.auth.model import Identity
from alder.catalog.definitions import Version
from alder.catalog.model import Collection
from alder.catalog.policy import Policy
from alder.catalog.positions import PositionVector
from alder.v1 import leaf_pb2, query_pb2
from alder_common.rpc.caller import IDENTITY
from alder_common.sql.zone_names import checked_zone
from alder_common.syntax.nodes import Query

_SHARD: Final = attrgetter("shard")
_SHARD_AND_QUARANTINED: Final = attrgetter("shard", "quarantined")


@dataclass(frozen=True, slots=True)
class AggregatorSettings:
    """Limits of an aggregator, in bytes, seconds or counts.

    ``killers_refused_s``: how long a statement is refused after leaves crashed while running it.
    ``transaction_idle_s``: how long a transaction with changes may wait for its next statement.
    ``gathered_total_bytes_max``: the limit for all running queries together; 0 for none. The node's
    gateways read ``index_rules``. A server replaces the defaults of memory limits and thread counts
    by values that follow from its memory budget (``alder_server/nodes/budget.py``).
    """

    engine: EngineSettings = field(default_factory=EngineSettings)
    admission: AdmissionSettings = field(default_factory=AdmissionSettings)
    joins: JoinLimits = field(default_factory=JoinLimits)
    hedging: HedgeSettings = field(default_factory=HedgeSettings)
    gathered_bytes_max: int = 2 << 30
    gathered_total_bytes_max: int = 0
    timeout_s_default: float = 60.0
    killers_refused_s: float = 600.0
    slow_query_s: float = 10.0
    margin_s: float = 0.05
    catalog_wait_s: float = 0.3
    query_threads: int = 4
    known_values_bytes: int = 128 << 20
    transaction_bytes_max: int = 16 << 30
    transaction_idle_s: float = 600.0
    export_to: str | None = None
    webhook_hosts: str | None = None
    sink_topics: str | None = None
    kafka_config_file: str | None = None
    index_rules: Mapping[str, object] | None = None


@dataclass(slots=True)
class Run:
    """The state of one query from its request to its result.

    ``sql`` is the text of the SELECT. The durations are summed over all attempts. ``rights``: the
    privileges with which the query reads, which are the caller's or those of a saved query's
    publisher. ``lent_by``: the name of a view or saved query that is read with its publisher's
    privileges; "" if there is none.
    """

    query_id: str
    request: query_pb2.ExecuteRequest
    sql: str
    deadline_s: float
    plan_us: int = 0
    scatter_us: int = 0
    finish_us: int = 0
    progress: Progress = field(default_factory=Progress)
    coverage: Coverage = field(default_factory=Coverage)
    begun_s: float = field(default_factory=time.monotonic)
    prepared: Prepared | None = None
    answered: Answered | None = None
    """The result with all leaf responses. The slow-query log clears this field after using it."""
    rights: Identity = field(default_factory=IDENTITY.get)
    lent_by: str = ""
    definitions: frozenset[str] = frozenset()
    """With ``lent_by``: what decides which rows are hidden; see ``parts.opaque_cuts``."""
    ignores_expiry: bool = False
    """The changes of a subscription are only those that records make."""
    as_of_definitions: frozenset[str] | None = None
    """If the request's ``as_of`` was opaque: the ``definitions`` of the query that gave it."""
    version: Version | None = None
    """The view or saved query that ``sql`` comes from. Its stored name bindings apply."""
    node: Query | None = None
    """The syntax tree of ``sql``. Set if the tree has name bindings, which the text lacks."""
    unbound: Sequence[tuple[str, Version]] = ()
    """The views and saved query in this query whose names are not all bound to fields yet."""
    views: Sequence[tuple[str, Version]] = ()
    """All views that the query reads, also through other views."""
    saved_query: Sequence[tuple[str, Version]] = ()
    """The saved query that the statement executes, if any."""
    may_read_stored: bool = False
    """Only ERASE and the comparison of gone files may read rows beyond retention and history."""
    has_expanded_views: bool = False
    """Its tree was built from views, and so may read the unfolded rows of a collection."""
    folding: bytes = b""
    """The record of a fold. If set, only the unfolded rows that this fold takes are read."""
    settles_files: bool = False
    """The query compares the rows of gone files, so it reads past what holds back others."""
    writes_to: str = ""
    """The collection that the statement changes. It then reads all acknowledged appends."""
    snapshot: LogSnapshot | None = field(default_factory=SNAPSHOT.get)
    """The moment at which the query must read, if it is part of a write or of a transaction."""
    depends_on_reader: bool = False
    """The statement or one of its views calls ``current_user()`` or reads a claim."""
    incremental: bool = False
    """The plan is for a subscription, which runs it over changed rows if it can."""
    waits_for_loads: bool = True
    """False if the caller itself waits for the first snapshot of a table, and then tries again."""
    now_us: int | None = None
    """The value of now(); None for the current time."""
    shape_id: int = 0
    """Equal for statements that differ only in their values; set when the statement is planned."""
    quarantined: dict[str, int] = field(default_factory=dict)
    """The records in quarantine, by the name of each collection that the statement has read."""
    sorted_numbers: frozenset[str] | None = None
    """The fields that had numbers among their sorted rows in earlier attempts.

    See :mod:`aggregator.statement.sorted_numbers`.
    """
    inserted: query_pb2.Inserted | None = None
    """What an INSERT has stored, if later queries wait for its rows by themselves."""
    adjust_cut: Callable[[Cut], Cut] | None = None
    """Replaces the selected cut before planning. A query with it must not skip shards."""
    record_ranges: Mapping[str, leaf_pb2.RecordRange] = field(default_factory=dict)
    """By table name, the only records whose rows a part reads."""

    @property
    def zone(self) -> str:
        """The query's time zone; "" for UTC. Raises AlderError(INVALID_ARGUMENT) if unknown."""
        return self.request.time_zone and checked_zone(self.request.time_zone)

    def borrow_from(self, name: str) -> None:
        """Marks the query as reading a view or saved query with the publisher's privileges.

        Raises AlderError(FORBIDDEN) if the request has a plain ``as_of`` or tolerates missing
        shards, because either could reveal hidden rows.
        """
        self.lent_by = self.lent_by or name
        self.progress.concealed = True
        if self.request.as_of and self.as_of_definitions is None:
            raise needs_own_privileges("as_of that is not opaque", self.lent_by)
        if Policy.from_proto(self.request.policy).tolerant:
            # A missing shard might hold the list of rows that the view must hide.
            raise needs_own_privileges("a result with missing shards", self.lent_by)

    def reset_for_retry(self) -> None:
        """Resets the query's durations and progress, so that it can run again from the start.

        Admission control may start a queued query on trial, and cancels it if it does not finish
        quickly.
        """
        self.plan_us = self.scatter_us = self.finish_us = 0
        self.progress.stage = Stage.WAITING
        self.progress.rows_gathered = self.progress.size_bytes_gathered = 0
        self.progress.begin_attempt()


@dataclass(frozen=True)
class Cut:
    """The shards that a query reads, and up to which positions.

    ``collections`` and ``positions`` are keyed by the table name in the statement, which may
    include an AS OF; the other fields are keyed by collection id. Each entry of ``collections``
    lists only the shards that are read; ``missing`` has the other shards, by shard number.
    ``lags_us``: how far the cut is behind the end of the log; set only if the query's policy limits
    the lag. ``log_end``: set if a statement reads the collection that it writes to.
    ``shares_memory``: all leaves are in this process. ``unindexed``: the tables that lack rows of
    an acknowledged INSERT, because the query could not wait any longer. ``narrowed``: the
    collections of which only the shards that can match are listed, each with the number of all its
    shards. ``assumed``: the collections whose cut the first fragment confirms or chooses; that also
    updates ``positions``. ``warnings``: about the commits of Delta and Iceberg tables that it
    lacks. ``is_final``: false if selecting it again may give another result although no leaf has
    changed. ``except_at``: for the tables of DIFF, the cut whose rows are left out.
    """

    collections: Mapping[str, Collection]
    routes: Mapping[int, Route]
    states: Mapping[int, State]
    positions: Mapping[str, PositionVector]
    missing: Mapping[int, Mapping[int, Missing]] = field(default_factory=dict)
    lags_us: Mapping[int, float] = field(default_factory=dict)
    log_end: LogEnd | None = None
    shares_memory: bool = False
    unindexed: tuple[str, ...] = ()
    narrowed: Mapping[int, int] = field(default_factory=dict)
    assumed: Mapping[int, AssumedCut] = field(default_factory=dict)
    warnings: tuple[str, ...] = ()
    is_final: bool = True
    except_at: Mapping[str, PositionVector] = field(default_factory=dict)

    def of(self, names: Sequence[str]) -> Cut:
        """Returns the same cut, restricted to the given collections."""
        return replace(self, collections={name: self.collections[name] for name in names})

    def route(self, name: str) -> Route:
        """The replicas from which the named collection is read."""
        return self.routes[self.collections[name].collection_id]

    def matching(self, read: Read, lookup: BoundPlan | None = None) -> Collection:
        """The collection of a read, with only the shards that can have its rows.

        ``lookup`` has the values, if the read is that of its outline.
        """
        collection = self.collections[read.collection]
        if not may_skip_shards(collection):
            return collection
        key = collection.collection_id
        is_current = key not in self.assumed and key not in self.narrowed
        terms = lookup.lookup_terms() if lookup else read.fragment.terms
        slots = slots_for(terms, collection, self.states[key].schema, is_current)
        return with_slots(collection, slots)

    def by_id(self) -> dict[int, Collection]:
        """The collections by id."""
        return {one.collection_id: one for one in self.collections.values()}

    def followed_tables(self) -> list[str]:
        """The tables of the statement that can change, because they have no AS OF."""
        return [name for name in self.collections if TableName.decode(name).as_of is None]

    def followed_positions(self) -> dict[str, PositionVector]:
        """The positions of the tables that can change, by collection name."""
        return {self.collections[one].name: self.positions[one] for one in self.followed_tables()}

    @cached_property
    def tables(self) -> Tables:
        """What the planner needs. Like the next properties, it serves all queries at this cut."""
        return Tables(self.collections, {name: self._state_of(name) for name in self.collections})

    def _state_of(self, name: str) -> State:
        collection = self.collections[name]
        state = self.states[collection.collection_id]
        if snapshot := TableName.decode(name).snapshot:
            return replace(state, schema=schema_at(pin_of(collection, snapshot)))
        return state

    @cached_property
    def has_unfolded_rows(self) -> bool:
        """True if one of the tables belongs to a view that keeps totals."""
        return any(TableName.decode(name).unfolded_for_us is not None for name in self.collections)

    @cached_property
    def all_warnings(self) -> Sequence[str]:
        """The warnings about the state of the collections."""
        found = [*copy_warnings(self.collections.values())]
        found += dict.fromkeys(filter(None, map(lost_rows_warning, self.collections.values())))
        return *found, *map(unindexed_warning, self.unindexed), *self.warnings

    @cached_property
    def reported(self) -> Sequence[tuple[Sequence[str], query_pb2.CollectionRead]]:
        """The trailer's ``collections`` without scans, each with its table names.

        A collection that is read with different AS OF clauses has one entry for each of them.
        """
        alike: dict[tuple[int, AsOf | None], list[str]] = {}
        for name, one in self.collections.items():
            alike.setdefault((one.collection_id, TableName.decode(name).as_of), []).append(name)
        return [(names, _collection_read(self, names[0])) for names in alike.values()]


class Prepared:
    """A plan, the cut that it reads, and any tables that its SQL reads besides gathered ones.

    ``is_outlined``: the cut has the shards that this very plan was found to need.
    """

    __slots__ = ("at", "bound", "is_outlined", "outline", "tables")

    def __init__(
        self,
        plan: BoundPlan | Plan,
        at: Cut,
        tables: tuple[Input, ...] = (),
        is_outlined: bool = False,
    ) -> None:
        self.is_outlined: Final = is_outlined
        self.bound: Final = plan if isinstance(plan, BoundPlan) else BoundPlan(plan)
        self.outline: Final = self.bound.outline
        """The plan, perhaps with marks in place of its values."""
        self.at: Final = at
        self.tables: Final = tables

    @property
    def plan(self) -> Plan:
        """The plan with its values."""
        return self.bound.plan


@dataclass(frozen=True, slots=True)
class Answered:
    """The result of a query, and the leaf responses that it was built from.

    ``answers`` are in the order of the plan's reads. ``notes``: lines for EXPLAIN ANALYZE about the
    join strategies that were used. ``is_brief``: a next run is likely to need no thread.
    """

    prepared: Prepared
    answers: Sequence[Gathered]
    result: pa.Table
    notes: tuple[str, ...] = ()
    is_brief: bool = False

    def quarantined(self) -> dict[str, int]:
        """The number of records in quarantine, by the name of each collection of the query.

        A query that takes one round of calls has only remembered counts, so those of its scans
        take precedence.
        """
        at = self.prepared.at
        by_shard = {
            collection.name: dict(at.states[collection.collection_id].quarantined)
            for collection in at.collections.values()
        }
        for read, answer in zip(self.prepared.outline.reads, self.answers, strict=False):
            counts = by_shard[at.collections[read.collection].name]
            counts.update(map(_SHARD_AND_QUARANTINED, answer.scans))
        return {name: sum(counts.values()) for name, counts in by_shard.items()}

    def reads(self) -> list[query_pb2.CollectionRead]:
        """Builds the trailer's ``collections``: an entry for each collection that was read."""
        at, found = self.prepared.at, []
        for names, known in at.reported:
            found.append(entry := query_pb2.CollectionRead())
            entry.CopyFrom(known)
            scans: list[leaf_pb2.ShardScan] = []
            for read, answer in zip(self.prepared.outline.reads, self.answers, strict=True):
                scans += answer.scans if read.collection in names else ()
            entry.scans.extend(scans)
            entry.shards_answered.extend(answered := sorted({*map(_SHARD, scans)}))
            # Unless a shard is missing, the others that have not answered could not match.
            if scans and not known.shards_missing:
                entry.shards_asked[:] = answered
        return found

    def references(self) -> list[query_pb2.ReferenceRead]:
        """Builds the trailer's ``references``: statistics for each table that the plan reads."""
        return [
            query_pb2.ReferenceRead(
                collection=self.prepared.at.collections[read.collection].name,
                read_class=read.read_class,
                rows=sum(map(attrgetter("rows"), answer.leaves)),
                size_bytes=sum(map(attrgetter("size_bytes"), answer.leaves)),
                input_bytes=answer.input_bytes,
                slowest_leaf_us=max(map(attrgetter("elapsed_us"), answer.leaves), default=0),
            )
            for read, answer in zip(self.prepared.outline.reads, self.answers, strict=True)
        ]


def since_us(begin_s: float) -> int:
    """Microseconds elapsed since ``begin_s`` on the monotonic clock."""
    return int((time.monotonic() - begin_s) * 1e6)


def left_s(run: Run, margin_s: float) -> float:
    """Returns the timeout for calls to leaves, in seconds.

    It reserves ``margin_s`` of the query's time for combining the leaves' results.
    """
    left = run.deadline_s - time.monotonic() - margin_s
    if run.coverage.policy.tolerant:
        left *= WAIT_SHARE
    return max(left, 0.001)


def _collection_read(at: Cut, name: str) -> query_pb2.CollectionRead:
    collection, as_of = at.collections[name], TableName.decode(name).as_of
    missing = at.missing.get(collection.collection_id, {})
    lag_us = at.lags_us.get(collection.collection_id)
    return query_pb2.CollectionRead(
        collection=collection.name,
        as_of="" if as_of is None else str(as_of),
        positions=at.positions[name].to_proto(),
        shards_asked=sorted({*missing, *map(_SHARD, collection.shards)}),
        shards_missing=[
            query_pb2.MissingShard(shard=one.shard, leaf=one.leaf, reason=one.why)
            for _, one in sorted(missing.items())
        ],
        coverage=share_of(collection) if missing else 1.0,
        lag_us=None if lag_us is None else round(lag_us),
    )


def lost_rows_warning(collection: Collection) -> str:
    """Says that an operator has given up segments of a collection; empty if none was."""
    if not collection.lost_objects:
        return ""
    name = collection.log_topic
    return (
        f"rows of {name} are missing, because object storage has lost them; `alder rebuild {name}` "
        "reads again what its sources still have"
    )
