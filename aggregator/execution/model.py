"""The data of a query on its way: request, cut, plan and answer; and the settings."""

import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace

import pyarrow as pa

from aggregator.engine.engine import EngineSettings
from aggregator.gather.answers import Gathered
from aggregator.gather.coverage import WAIT_SHARE, Coverage, Missing, share_of
from aggregator.gather.routing import Route
from aggregator.planning.join_strategy import JoinLimits
from aggregator.protection.admission import AdmissionSettings
from aggregator.protection.hedge_budget import HedgeSettings
from aggregator.protection.running import Progress, Stage
from aggregator.reads.plan import Plan, State
from aggregator.statement import tree
from aggregator.statement.rights import not_lent
from aggregator.statement.table_name import AsOf, TableName
from alder.auth.model import Identity
from alder.catalog.definitions import Version
from alder.catalog.model import Collection
from alder.catalog.policy import Policy
from alder.catalog.positions import PositionVector
from alder.rpc.caller import IDENTITY
from alder.v1 import query_pb2


@dataclass(frozen=True, slots=True)
class AggregatorSettings:
    """Limits of an aggregator, in bytes, seconds or counts.

    ``killers_refused_s``: how long a statement under which leaves died is refused.
    """

    engine: EngineSettings = field(default_factory=EngineSettings)
    admission: AdmissionSettings = field(default_factory=AdmissionSettings)
    joins: JoinLimits = field(default_factory=JoinLimits)
    hedging: HedgeSettings = field(default_factory=HedgeSettings)
    gathered_bytes_max: int = 2 << 30
    timeout_s_default: float = 60.0
    killers_refused_s: float = 600.0
    slow_query_s: float = 10.0
    margin_s: float = 0.05
    catalog_wait_s: float = 0.3
    query_threads: int = 4
    known_values_bytes: int = 128 << 20


@dataclass(slots=True)
class Run:
    """One query from request to answer.

    Its times add up over all attempts; ``sql`` is its SELECT. It reads with ``rights``: the
    caller's, or those that a saved query lends. ``lent_by``: a view or saved query through which it
    reads what the caller may not.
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
    prepared: "Prepared | None" = None
    answered: "Answered | None" = None
    """Until the slow-query log has seen it: it holds all that leaves have sent."""
    rights: Identity = field(default_factory=IDENTITY.get)
    lent_by: str = ""
    version: Version | None = None
    """The view or saved query whose text ``sql`` is, so that its binding applies."""
    node: tree.Node | None = None
    """The tree of ``sql``, if it has bindings that the text does not show."""
    unbound: Sequence[tuple[str, Version]] = ()
    """The views and the saved query that the query reads and that are not fully bound yet."""

    def borrow_from(self, name: str) -> None:
        """Notes that a definition lends rights. Raises AlderError(FORBIDDEN) if it can't."""
        self.lent_by = self.lent_by or name
        self.progress.concealed = True
        if self.request.as_of:
            raise not_lent("as_of", self.lent_by)
        if Policy.from_proto(self.request.policy).tolerant:
            # What is missing might be the very list of rows to keep back.
            raise not_lent("an answer with missing shards", self.lent_by)

    def begin_anew(self) -> None:
        """Forgets a trial that was stopped; the query waits again."""
        self.plan_us = self.scatter_us = self.finish_us = 0
        self.progress.stage = Stage.WAITING
        self.progress.rows_gathered = self.progress.size_bytes_gathered = 0
        self.progress.begin_attempt()


@dataclass(frozen=True, slots=True)
class Cut:
    """The shards that a query reads, and up to which positions.

    ``collections`` and ``positions`` are by the name as written, which may contain an AS OF; the
    other fields are by collection id. ``collections`` have only the shards that are read;
    ``missing`` has the others, by shard. ``lags_us``: how far the cut is behind the end of the log,
    where the policy limits that.
    """

    collections: Mapping[str, Collection]
    routes: Mapping[int, Route]
    states: Mapping[int, State]
    positions: Mapping[str, PositionVector]
    missing: Mapping[int, Mapping[int, Missing]] = field(default_factory=dict)
    lags_us: Mapping[int, float] = field(default_factory=dict)

    def of(self, names: Sequence[str]) -> "Cut":
        """The same cut with only these collections."""
        return replace(self, collections={name: self.collections[name] for name in names})

    def route(self, name: str) -> Route:
        """Where the collection of that name is read."""
        return self.routes[self.collections[name].collection_id]

    def by_id(self) -> dict[int, Collection]:
        """The collections by id."""
        return {one.collection_id: one for one in self.collections.values()}

    def rows_stored(self) -> dict[str, int]:
        """An upper bound for the rows of each collection, by the name as written."""
        return {
            name: self.states[one.collection_id].rows_stored
            for name, one in self.collections.items()
        }


@dataclass(frozen=True, slots=True)
class Prepared:
    """A plan, and the cut that it reads."""

    plan: Plan
    at: Cut


@dataclass(frozen=True, slots=True)
class Answered:
    """The result of a query, and what leaves sent for it.

    ``answers`` are in the order of the plan's reads. ``notes``: sentences for EXPLAIN ANALYZE about
    how joins were gathered.
    """

    prepared: Prepared
    answers: Sequence[Gathered]
    result: pa.Table
    notes: tuple[str, ...] = ()

    def reads(self) -> list[query_pb2.CollectionRead]:
        """The entries of the trailer: one for each collection and AS OF."""
        prepared = self.prepared
        pairs = list(zip(prepared.plan.reads, self.answers, strict=True))
        alike: dict[tuple[int, AsOf | None], list[str]] = {}
        for name, one in prepared.at.collections.items():
            key = one.collection_id, TableName.decode(name).as_of
            alike.setdefault(key, []).append(name)
        return [
            _collection_read(
                prepared,
                names[0],
                [answer for read, answer in pairs if read.collection in names],
            )
            for names in alike.values()
        ]

    def references(self) -> list[query_pb2.ReferenceRead]:
        """The entries of the trailer for each read of the plan."""
        return [
            query_pb2.ReferenceRead(
                collection=self.prepared.at.collections[read.collection].name,
                read_class=read.read_class,
                rows=sum(leaf.rows for leaf in answer.leaves),
                size_bytes=sum(leaf.size_bytes for leaf in answer.leaves),
                input_bytes=answer.input_bytes,
                slowest_leaf_us=max((leaf.elapsed_us for leaf in answer.leaves), default=0),
            )
            for read, answer in zip(self.prepared.plan.reads, self.answers, strict=True)
        ]


def since_us(begin_s: float) -> int:
    """Microseconds since a time of the monotonic clock."""
    return int((time.monotonic() - begin_s) * 1e6)


def left_s(run: Run, margin_s: float) -> float:
    """Seconds that leaves may take, so that ``margin_s`` is left for the last step."""
    left = run.deadline_s - time.monotonic() - margin_s
    if run.coverage.policy.tolerant:
        left *= WAIT_SHARE
    return max(left, 0.001)


def _collection_read(
    prepared: Prepared, name: str, answers: list[Gathered]
) -> query_pb2.CollectionRead:
    collection = prepared.at.collections[name]
    as_of = TableName.decode(name).as_of
    scans = [scan for answer in answers for scan in answer.scans]
    missing = prepared.at.missing.get(collection.collection_id, {})
    lag_us = prepared.at.lags_us.get(collection.collection_id)
    return query_pb2.CollectionRead(
        collection=collection.name,
        as_of="" if as_of is None else str(as_of),
        positions=prepared.at.positions[name].to_proto(),
        shards_asked=sorted([*missing, *(entry.shard for entry in collection.shards)]),
        shards_answered=sorted({scan.shard for scan in scans}),
        scans=scans,
        shards_missing=[
            query_pb2.MissingShard(shard=one.shard, leaf=one.leaf, reason=one.why)
            for _, one in sorted(missing.items())
        ],
        coverage=share_of(collection),
        lag_us=None if lag_us is None else round(lag_us),
    )
