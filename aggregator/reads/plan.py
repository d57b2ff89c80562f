"""The plan of a statement: what the leaves run, and what is left for the aggregator."""

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from typing import Final

import pyarrow as pa

from aggregator.reads.direct_finish import DirectFinish
from aggregator.reads.distribution import TopSearch
from aggregator.reads.join_reduction import Reduction
from aggregator.statement.ambiguities import Ambiguity
from aggregator.statement.assumptions import KnownSpellings, StringPath
from aggregator.statement.table_name import TableName
from alder.catalog.positions import PositionVector
from alder.rpc.plan_classes import PlanClass
from alder.v1 import leaf_pb2
from alder_common.catalog.schema import Schema
from alder_common.engine.prepared_connection import PreparedSql

COUNT_COLUMN: Final = "n"
"""The only column of a fragment that counts rows. Its aggregate state is the count itself."""


@dataclass(frozen=True, slots=True)
class JoinInput:
    """What the order of a join's stages depends on, besides the sizes of collections.

    ``is_filtered``: leaves apply conditions. ``limit``: the LIMIT of the table's subquery.
    ``group_keys``: for partials, each stored column that is a key, with the key's name.
    ``kept_groups_sql``: a SELECT of the keys that remain after the HAVING and LIMIT, if it has any.
    ``having_sql``: the HAVING as a condition of the fragment, if one leaf has all rows.
    """

    is_filtered: bool = False
    limit: int | None = None
    group_keys: tuple[tuple[str, str], ...] = ()
    kept_groups_sql: str = ""
    having_sql: str = ""


@dataclass(frozen=True, slots=True)
class PartialsMerge:
    """How a subscription updates its partials (:mod:`aggregator.planning.incremental`).

    ``add_sql`` merges the partials of added rows, and ``subtract_sql`` also those of removed rows.
    ``empty`` has the columns of partials, and no rows. ``reducers``: for each state, the function
    of Arrow that merges it; empty if any state or key needs DuckDB.
    """

    add_sql: str
    subtract_sql: str
    empty: pa.Table = field(compare=False)
    reducers: Mapping[str, str]


@dataclass(frozen=True, slots=True)
class AnyGroups:
    """Any ``count`` groups of an aggregate will do. ``sample`` reads the keys of a few rows."""

    count: int
    sample: Read


@dataclass(frozen=True, slots=True)
class Read:
    """The request to the leaves for one reference to a collection.

    ``table``: the name of the gathered table. ``columns``: its column names and SQL types, where ""
    keeps the received type. ``whole_key``: all rows with equal values in this column are on one
    leaf. ``search``: how to find the top-N groups across leaves. ``distinct_column``: only the
    number of distinct values of this column is needed. ``count``: a fragment that estimates the
    rows, to choose a join strategy. ``inputs``: gathered tables to broadcast with the fragment.
    ``joined``: a colocated table that each leaf joins from its own shards.
    ``has_list_states``: the state of an aggregate, such as a median, is the list of all its values.
    ``has_distinct_keys``: leaves also group by the argument of a DISTINCT aggregate.
    """

    collection: str
    table: str
    read_class: PlanClass
    fragment: leaf_pb2.Fragment
    columns: tuple[tuple[str, str], ...]
    whole_key: str = ""
    search: TopSearch | None = None
    count: leaf_pb2.Fragment | None = None
    inputs: tuple[str, ...] = ()
    joined: str = ""
    distinct_column: str = ""
    join: JoinInput = JoinInput()
    merge: PartialsMerge | None = None
    has_list_states: bool = False
    has_distinct_keys: bool = False
    any_groups: AnyGroups | None = None
    shown_sql: str = ""
    """What EXPLAIN shows, if that is not the SQL of the fragment."""

    @property
    def name(self) -> str:
        """The collection's name, without a version or an AS OF."""
        return TableName.decode(self.collection).name


@dataclass(frozen=True, slots=True)
class LocalStep:
    """What leaves may run over the result of a fragment (:mod:`aggregator.planning.local_plans`).

    ``columns`` are those of the step's result, which then becomes the gathered table ``table``.
    """

    table: str
    message: leaf_pb2.LocalStep
    columns: tuple[tuple[str, str], ...]
    shown_sql: str


@dataclass(frozen=True, slots=True)
class LocalSteps:
    """The local steps of a plan, and the fields of the plan that change if they run."""

    steps: tuple[LocalStep, ...]
    sql: str
    user_names: Mapping[str, str]
    shown_sql: str


@dataclass(frozen=True, slots=True)
class ValueCounts:
    """Of the column ``value``, only the quantiles at ``fractions`` matter, for each of ``keys``."""

    keys: tuple[str, ...]
    value: str
    fractions: tuple[float, ...]


@dataclass(frozen=True, slots=True)
class PartialsInput:
    """One table of partials that stands for the rows of a large table.

    ``hashes_sql``: a SELECT of the hash of each key, over a sample. ``count_column``: the number of
    rows in each partial, if that is needed. ``value_counts`` is set if it has the values of
    quantiles, and no join comes before them.
    """

    hashes_sql: str
    count_column: str
    has_quantiles: bool
    value_counts: ValueCounts | None


@dataclass(frozen=True, slots=True)
class Preaggregation:
    """A plan that aggregates a large table first (:mod:`aggregator.planning.preaggregation`).

    ``inputs`` describes the first of ``reads``, which are those of the large table. ``sample``
    reads some of its rows.
    """

    reads: tuple[Read, ...]
    inputs: tuple[PartialsInput, ...]
    sample: Read
    sql: str
    shown_sql: str


@dataclass(frozen=True, slots=True)
class Plan:
    """The plan of a statement: a leaf request for each table, and the SQL that computes the result.

    ``user_names``: the field path for each internal column name. ``direct``: how to finish without
    DuckDB, and the result's SQL types; in the plan class `partials`, ``direct`` applies only if
    leaves returned one row per group. ``constant``: the statement reads no collection and always
    returns the same rows.

    ``reductions``: the possible semi-joins. ``broadcasts`` and ``colocated``: alternative plans,
    keyed by the table whose leaves run the join. In a colocated plan those leaves also read a
    second collection locally. ``local``: the work on the shard key that leaves may take over.
    ``assumed``: the paths on whose spellings the plan depends.
    ``instants``: the positions of result columns in UTC that stand for a TIMESTAMPTZ.
    ``whole_sql``: the statement with its aggregates in one step, for use if their tables have rows
    instead of partials. In a plan of the class `partials`, that table is named `rows`.
    ``members``: the
    members of lists to which a view with this statement is bound. ``is_filter``: a subscription
    may run the plan over the changed rows alone. ``ambiguities``: advice about the names
    that a view with this statement should not have.
    """

    plan_class: PlanClass
    reads: tuple[Read, ...]
    sql: str
    user_names: Mapping[str, str]
    direct: tuple[DirectFinish, tuple[str, ...]] | None = None
    constant: bool = False
    reductions: tuple[Reduction, ...] = ()
    broadcasts: tuple[tuple[str, Plan], ...] = ()
    colocated: tuple[tuple[str, Plan], ...] = ()
    local: LocalSteps | None = None
    assumed: frozenset[StringPath] = frozenset()
    instants: tuple[int, ...] = ()
    whole_sql: str = ""
    members: tuple[str, ...] = ()
    ambiguities: tuple[tuple[Ambiguity, str], ...] = ()
    is_filter: bool = False
    shown_sql: str = ""
    """What EXPLAIN shows, if that is not ``sql``."""
    now_us: int | None = None
    """The value of now(), if the statement reads the clock."""
    prepared: PreparedSql | None = field(default=None, compare=False)
    """Set if the last step may run as a prepared statement, when it has few rows."""
    preaggregation: Preaggregation | None = None
    """An alternative that runs if the large table has few groups."""

    def with_preaggregation(self) -> Plan:
        """The plan that runs its ``preaggregation``."""
        other = self.preaggregation
        assert other is not None
        return replace(
            self,
            plan_class=PlanClass.PARTIALS,
            reads=other.reads,
            sql=other.sql,
            shown_sql=other.shown_sql,
            direct=None,
            whole_sql="",
            reductions=(),
            broadcasts=(),
            colocated=(),
            local=None,
            preaggregation=None,
        )


@dataclass(frozen=True, slots=True)
class State:
    """What leaves reported about a collection: positions by shard, and the union of the schemas.

    ``missing``: shards that the query skips. ``rows_stored``: an upper bound for the number of rows
    at any cut. ``incomplete``: by shard, why the replica can't serve queries yet. ``spellings``:
    what is remembered of the collection's strings; None if a plan may assume nothing about them.
    ``rewrites`` by shard, ``only_appended``: see ShardPositions in ``leaf.proto``. ``quarantined``:
    the records in quarantine by shard, also for the shards that the query does not need.
    """

    positions: Mapping[int, PositionVector]
    schema: Schema
    missing: frozenset[int] = frozenset()
    rows_stored: int = 0
    incomplete: Mapping[int, str] = field(default_factory=dict)
    spellings: KnownSpellings | None = None
    rewrites: Mapping[int, int] = field(default_factory=dict)
    only_appended: bool = False
    quarantined: Mapping[int, int] = field(default_factory=dict)
