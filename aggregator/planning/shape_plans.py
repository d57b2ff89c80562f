"""Leads from the shape of a statement to its plan, and binds the values of one query to that.

A plan is kept in the prepared statement (:mod:`aggregator.planning.prepared`), under a key with
everything else that it depends on: the schemas, the spellings of strings, the rough sizes of
collections and their distribution over leaves, and the requested plan class.
"""

from collections.abc import Callable, Hashable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import Final, cast

from msgspec import Struct, structs

from aggregator.binding.binder import Bound, bind
from aggregator.functions.text_statistics import MissingStatistics, Statistics
from aggregator.planning import join_strategy, plan_templates, preaggregation, shapes
from aggregator.planning.clock_times import NOW_US_MAX, ClockTime
from aggregator.planning.constant_folding import Folding
from aggregator.planning.incremental import is_filter
from aggregator.planning.inline_subqueries import inline_subqueries
from aggregator.planning.plan_templates import BoundPlan, PlanTemplate
from aggregator.planning.row_checks import place_checks
from aggregator.planning.shapes import Role
from aggregator.planning.statement_cache import ParsedStatement, StatementCache
from aggregator.reads import usual_rows
from aggregator.reads.distribution import Distribution, slots_of
from aggregator.reads.plan import Plan, State
from aggregator.statement import parameters, placeholders, reader_values, search_marks, security
from aggregator.statement.assumptions import Assumptions, KnownSpellings, StringPath
from aggregator.statement.bounded_functions import BOUNDED, limit_sizes
from aggregator.statement.names import Names
from aggregator.statement.placeholders import (
    COLUMN_TYPES,
    Filling,
    Fillings,
    ValuesNeeded,
)
from aggregator.statement.table_name import AsOf, TableName
from aggregator.statement.words import WordTest
from alder.catalog.model import Collection
from alder.common_errors import unsupported
from alder.errors import AlderError
from alder.rpc.plan_classes import PlanClass
from alder.v1 import query_pb2
from alder_common.catalog.schema import Schema
from alder_common.catalog.sharding import Sharding
from alder_common.lru import LruCache
from alder_common.sql.zone_names import checked_zone
from alder_common.syntax import masking, tree
from alder_common.syntax.nodes import Cast, ColumnRef, Expression, Function, Node, Parameter, Query
from alder_common.syntax.parsing import SQL_BYTES_MAX
from alder_common.telemetry.metrics import Cache

VALUES_BYTES_MAX: Final = 100_000
"""A plan is not cached if its parameter values are larger than this.

A plan holds several copies of the values.
"""
_NAMES_MAX: Final = 64
"""The number of schemas whose column names are cached."""
_DISTRIBUTIONS: Final[LruCache[Hashable, tuple[Collection, Distribution]]] = LruCache(1 << 14)


@dataclass(frozen=True, slots=True)
class Missing:
    """What must be fetched from the leaves before a statement can be planned.

    If ``error`` is set, planning failed, perhaps only because the ``spellings`` of these paths were
    unknown or outdated.
    """

    statistics: MissingStatistics = ()
    spellings: frozenset[StringPath] = frozenset()
    error: AlderError | None = None


class Tables:
    """The collections of a statement and their states, by table name.

    ``versions`` and ``layouts`` are all that a plan depends on in them.
    """

    def __init__(self, collections: Mapping[str, Collection], states: Mapping[str, State]) -> None:
        self.collections: Final = collections
        self.states: Final = states
        self.distributions: Final = {n: _distribution_of(n, one) for n, one in collections.items()}
        self.layouts: Final = _layouts([*self.distributions.values()])
        self.versions: Final = tuple(
            (name, one.collection_id, *_versions(self.states[name]))
            for name, one in collections.items()
        )

    def rows_stored(self) -> dict[str, int]:
        """An upper bound on each collection's row count, by table name."""
        return {name: one.rows_stored for name, one in self.states.items()}

    def known_spellings(self) -> dict[str, KnownSpellings]:
        """The remembered spellings, by table name."""
        return {n: one.spellings for n, one in self.states.items() if one.spellings is not None}


class _Options(Struct, frozen=True):
    """What a plan depends on in a request, besides the statement and its values.

    ``shares_clock``: placeholders may stand for the times that follow from now(). ``user``: what a
    bare ``current_user`` means.
    """

    plan_class: str
    zone: str
    joins_on_leaves: bool
    always_preaggregates: bool
    incremental: bool
    shares_clock: bool
    user: reader_values.Value
    sorted_numbers: frozenset[str] | None


class _PlanRequest(Struct, frozen=True):
    """The inputs for building one plan. ``given``: the value of each parameter, by name."""

    parsed: ParsedStatement
    tables: Tables
    options: _Options
    texts: Statistics
    given: Mapping[str, Expression]
    now_us: int

    def find_large_tables(self) -> preaggregation.Candidates | None:
        """The tables that may be aggregated before a join or a quantile."""
        is_forced = self.options.always_preaggregates
        large = preaggregation.choose_large(self.tables.rows_stored(), is_forced)
        if self.options.incremental or not large or any(map(_reads_changes, large)):
            return None
        return preaggregation.Candidates(large, is_forced, bool(self.parsed.barriers))

    def distributions(self) -> Mapping[str, Distribution]:
        """How the rows of each table are divided among the leaves."""
        if self.options.incremental:
            return dict.fromkeys(self.tables.collections, Distribution(incremental=True))
        return self.tables.distributions


@dataclass(frozen=True, slots=True)
class _Guess:
    """A plan that holds only if the strings at ``paths`` turn out to have no spellings."""

    paths: frozenset[StringPath]
    template: PlanTemplate


_Outcome = PlanTemplate | _Guess | Missing | frozenset[int]
"""A plan for any values of its placeholders, what must be fetched, or the misfit placeholders."""


class ShapePlans:
    """Plans statements once for all their values. Use it on one event loop only."""

    def __init__(self, statements: StatementCache, wall_clock_us: Callable[[], int]) -> None:
        self._statements = statements
        self._threads, self._prepared = statements.threads, statements.prepared
        self._wall_clock_us = wall_clock_us
        self._names: LruCache[Hashable, tuple[Schema, Names]] = LruCache(
            _NAMES_MAX, Cache.COLUMN_NAMES
        )

    def literal_tree(
        self, parsed: ParsedStatement, request: query_pb2.ExecuteRequest, now_us: int
    ) -> Query:
        """Returns the statement's tree with parameters and the current time replaced by literals.

        Raises AlderError: INVALID_ARGUMENT if values and parameters don't match, UNSUPPORTED for a
        PIVOT without IN.
        """
        if parsed.open_pivot is not None:
            raise unsupported(
                "a PIVOT in DIFF can't query its values; list them as literals with ON … IN (…)"
            )
        zone = checked_zone(request.time_zone)
        given = parameters.literals(parsed.parameters, request.parameters, bool(zone))
        fixed = security.with_fixed_clock(parsed.statement.node, now_us, bool(zone))
        return parameters.fill_parameters(fixed, given)

    async def plan(
        self,
        parsed: ParsedStatement,
        request: query_pb2.ExecuteRequest,
        tables: Tables,
        texts: Statistics,
        shares_memory: bool = False,
        incremental: bool = False,
        now_us: int | None = None,
        sorted_numbers: frozenset[str] | None = None,
    ) -> BoundPlan | Missing:
        """Plans a statement for the collections' current schemas. Raises AlderError.

        If the plan needs text statistics that are not in ``texts``, or spellings that are not in
        ``tables``, returns what is missing instead of a plan. ``shares_memory``: all leaves are in
        this process. The last three: see :class:`aggregator.execution.model.Run`.
        """
        zone, given = request.time_zone and checked_zone(request.time_zone), request.parameters
        is_large = sum(map(query_pb2.Parameter.ByteSize, given)) > VALUES_BYTES_MAX
        convert = partial(parameters.literals, parsed.parameters, given, bool(zone))
        named = await self._threads.run(convert) if is_large else convert()
        if parsed.searched_parameters and not is_large:
            parsed = await self._statements.with_elements(parsed, named)
        now_us = self._wall_clock_us() if now_us is None else now_us
        options = _Options(
            request.plan_class,
            zone,
            join_strategy.may_join_on_leaves(request.join_strategy, shares_memory),
            request.join_strategy == join_strategy.PREAGGREGATE,
            # Text statistics make the score of each row depend on all others.
            incremental and not texts and not any(map(_as_of, tables.collections)),
            0 <= now_us < NOW_US_MAX,
            dict(parsed.reader).get(reader_values.BARE_USER) if parsed.reader else None,
            sorted_numbers,
        )
        values = [_with_parameter(one, named) for one in parsed.values]
        fillings = {} if is_large else _describe_values(values, parsed.shape.roles, zone)
        rest = (
            options,
            tables.versions,
            None if options.incremental else tables.layouts,
            parsed.accelerated,
            frozenset(texts.items()),
            *map(named.__getitem__, parsed.other_parameters),
        )
        while True:
            key = rest, *[fillings[n].kind if n in fillings else v for n, v in enumerate(values)]
            outcome = cast(
                "_Outcome | None", self._prepared[parsed.shape.key].get(key, Cache.PLANS)
            )
            if outcome is None:
                spec = _PlanRequest(parsed, tables, options, texts, named, now_us)
                outcome, lasts = await self._threads.run(partial(self._build, spec, fillings))
                if lasts and not is_large:
                    self._prepared[parsed.shape.key].put(key, outcome, parsed.weight)
            if isinstance(outcome, _Guess):
                known = tables.known_spellings()
                found = [known[name].paths.get(path) for name, path in outcome.paths]
                if None in found:
                    return Missing(spellings=outcome.paths)
                if not any(found):
                    return outcome.template.bind(fillings, now_us)
                self._prepared[parsed.shape.key].remove(key)
            elif isinstance(outcome, frozenset):
                fillings = {at: filling for at, filling in fillings.items() if at not in outcome}
            else:
                return outcome if isinstance(outcome, Missing) else outcome.bind(fillings, now_us)

    def _build(self, spec: _PlanRequest, fillings: Fillings) -> tuple[_Outcome, bool]:
        """Plans with a placeholder for each filling. Also returns whether that may be cached."""
        assumptions = Assumptions(
            spec.tables.known_spellings(), sorted_numbers=spec.options.sorted_numbers
        )
        roles = {at: spec.parsed.shape.roles[at] for at in fillings}
        try:
            with self._threads.evaluator.in_zone(spec.options.zone):
                bound = self._bind(spec, fillings, assumptions)
                statistics = tuple(dict.fromkeys(bound.bindings.missing_statistics))
                nodes, missing = tree.walk(bound.node), frozenset(assumptions.missing)
                misfits = _find_misfits(bound, nodes, roles)
                if misfits and statistics:  # These may be about the marks of search words.
                    return misfits, not missing
                reads_clock, times = security.reads_clock(nodes), dict[int, ClockTime]()
                if reads_clock and spec.options.shares_clock:
                    bound, times = self._take_clock_times(bound, len(spec.parsed.values))
                    nodes, reads_clock = tree.walk(bound.node), not times
                if statistics or assumptions.needs_missing or (missing and reads_clock):
                    # Fetching spellings may leave the key as it is.
                    return Missing(statistics, missing), not missing
                if fillings and (misfits or reads_clock):
                    return frozenset(fillings) if reads_clock else misfits, not missing
                plan = self._build_plan(spec, bound, nodes, reads_clock)
                template = PlanTemplate(plan, roles, times)
                return _Guess(missing, template) if missing else template, not reads_clock
        except AlderError as error:
            needed = error.numbers if isinstance(error, ValuesNeeded) else None
            if fillings:  # The error may be about a placeholder, and must quote the real values.
                return needed or frozenset(fillings), not assumptions.missing
            if spec.options.shares_clock and (
                needed is not None or masking.SECRET in error.message
            ):
                options = structs.replace(spec.options, shares_clock=False)
                return self._build(structs.replace(spec, options=options), fillings)
            if paths := frozenset({*assumptions.used, *assumptions.missing}):
                return Missing(spellings=paths, error=error), False
            raise

    def _take_clock_times(self, bound: Bound, first: int) -> tuple[Bound, dict[int, ClockTime]]:
        """Replaces all uses of the clock by placeholders, or none if some can't be replaced."""
        folding = Folding(bound.bindings.field_of, self._threads.evaluator)
        node, times = folding.take_clock_times(bound.node, first)
        if security.reads_clock(tree.walk(node)):
            return bound, {}
        return replace(bound, node=node), times

    def _bind(self, spec: _PlanRequest, fillings: Fillings, assumptions: Assumptions) -> Bound:
        parsed, as_written = spec.parsed, spec.options.plan_class == PlanClass.GATHER
        values = [
            plan_templates.build_mark(at, role, fillings[at].kind) if at in fillings else value
            for at, (role, value) in enumerate(zip(parsed.shape.roles, parsed.values, strict=True))
        ]
        names = {
            name: self._names_of(one, spec.tables.states[name].schema, _reads_changes(name))
            for name, one in spec.tables.collections.items()
        }
        bound = bind(
            parameters.fill_parameters(parsed.shape.fill(values), spec.given),
            parsed.sql,
            names,
            self._threads.evaluator,
            spec.texts,
            assumptions,
            not as_written,
            spec.options.user,
        )
        if not as_written:
            bound = inline_subqueries(bound, below_groups=not parsed.accelerated)
            large = {
                name
                for name, rows in spec.tables.rows_stored().items()
                if rows >= usual_rows.ROWS_MIN
            }
            bound.bindings.rare_types = usual_rows.find_rare_types(
                bound.bindings, large, self._threads.evaluator
            )
        return place_checks(bound)

    def _build_plan(
        self, spec: _PlanRequest, bound: Bound, nodes: Sequence[Node], reads_clock: bool
    ) -> Plan:
        """``nodes`` are all of the statement's. They show which rewrites have anything to do."""
        node, bindings, now_us = bound.node, bound.bindings, None
        if reads_clock:
            now_us = spec.now_us
            node = security.with_fixed_clock(node, now_us, bool(spec.options.zone))
        folding = Folding(bindings.field_of, self._threads.evaluator)
        if reads_clock or any(map(folding.may_fold, nodes)):
            node = folding.fold_constants(node)
        if any(isinstance(part, Function) and part.name in BOUNDED for part in nodes):
            node = limit_sizes(node)
        plan = self._threads.planner.plan(
            replace(bound, node=node),
            spec.options.plan_class,
            spec.distributions(),
            spec.options.joins_on_leaves,
            spec.parsed.accelerated,
            spec.find_large_tables(),
        )
        return replace(
            plan,
            assumed=frozenset(bindings.assumptions.used),
            instants=bound.instants,
            members=tuple(bindings.assumptions.resolved),
            ambiguities=tuple(bindings.ambiguities.found.items()),
            is_filter=spec.options.incremental and len(plan.reads) == 1 and is_filter(node),
            now_us=now_us,
        )

    def _names_of(self, collection: Collection, schema: Schema, changes: bool) -> Names:
        """Returns the column names of a schema, cached by the schema's ``id()``.

        The cache entry holds a reference to the schema, so no other schema can get the same id.
        """
        sources = {"_id": collection.key_path, "_time": collection.time_path}
        derived = tuple(
            name for name, path in sources.items() if path.lstrip("\\").partition(".")[0] == name
        )
        has_whole_maps = collection.baseline is not None
        key = id(schema), changes, derived, has_whole_maps, collection.keyed
        found = self._names.get(key)
        if found is None:
            found = schema, Names(schema, *key[1:])
            self._names.put(key, found)
        return found[1]


def _find_misfits(bound: Bound, nodes: Sequence[Node], roles: Mapping[int, Role]) -> frozenset[int]:
    """The values on which the plan of a statement may depend, although it was bound with marks."""
    unfit: set[Role] = set()
    if Role.LIMIT in roles.values() and plan_templates.has_other_row_counts(bound.node):
        unfit |= {Role.LIMIT, Role.OFFSET}
    if Role.SEARCH in roles.values():
        tests = [node for node in nodes if isinstance(node, WordTest) and node.is_marked]
        # The function `score` depends on how often the words occur.
        has_score = bound.bindings.statistics or bound.bindings.missing_statistics
        if has_score or not all(isinstance(test.subjects[0], ColumnRef) for test in tests):
            unfit.add(Role.SEARCH)
    misfits = shapes.find_misfits(nodes, bound.bindings.field_of)
    return misfits.union(at for at, role in roles.items() if role in unfit)


def _with_parameter(value: Expression, given: Mapping[str, Expression]) -> Expression:
    if type(value) is Cast and type(value.child) is Parameter:
        return value.replace(child=given[value.child.name])
    return given[value.name] if type(value) is Parameter else value


def _describe_values(
    values: Sequence[Expression], roles: Sequence[Role], zone: str
) -> dict[int, Filling]:
    """The values that placeholders can stand for, by their position."""
    described: dict[Expression, Filling | None] = {}
    fillings, row_counts = {}, {}
    for at, (value, role) in enumerate(zip(values, roles, strict=True)):
        if role is Role.COMPARED:
            if value not in described:
                described[value] = placeholders.describe_value(value)
            filling = described[value]
            # Under a time zone, times are converted while they are bound.
            if filling and not (zone and "TIMESTAMP" in COLUMN_TYPES[filling.kind]):
                fillings[at] = filling
        elif role is Role.SEARCH:
            if filling := search_marks.describe_search(value):
                fillings[at] = filling
        elif role is not Role.OTHER:
            row_counts[at] = placeholders.describe_row_count(value, least=role is Role.LIMIT)
    if all(row_counts.values()):  # The planner adds the two, so it needs marks for both or none.
        fillings |= {at: filling for at, filling in row_counts.items() if filling}
    # A statement can repeat a parameter, and values are filled in on the event loop.
    return fillings if sum([len(one.sql) for one in fillings.values()]) <= SQL_BYTES_MAX else {}


def _distribution_of(name: str, collection: Collection) -> Distribution:
    """Cached by the collection's ``id()``, so that a query for one key visits no shard."""
    if (found := _DISTRIBUTIONS.get((name, id(collection)))) is None:
        found = collection, _distribution(name, collection)
        _DISTRIBUTIONS.put((name, id(collection)), found, 16 + len(collection.shards))
    return found[1]


def _distribution(name: str, collection: Collection) -> Distribution:
    """Describes how a collection's rows are distributed over the leaves.

    If DIFF reads the collection's changes, the description omits the slot ranges. This prevents
    colocated joins.
    """
    sole = len(collection.shards_by_leaf()) == 1
    slots = () if _reads_changes(name) else slots_of(collection)
    # The key of a Kafka record may have the shard key although its document lacks that field.
    keyed = collection.keyed and not Sharding.of(collection).is_composite
    return Distribution(sole, collection.sharded_by, keyed, slots, collection.key_form)


def _layouts(distributions: Sequence[Distribution]) -> Hashable:
    """Summarizes shard placement as a plan cache key that survives moves and failovers.

    The key has two values for each collection. One says whether the collection is on a single leaf.
    The other is the index of the first collection that has the same slots on the same leaves.
    """
    slots = [one.slots for one in distributions]
    return tuple((one.sole, slots.index(one.slots)) for one in distributions)


def _as_of(name: str) -> AsOf | None:
    return TableName.decode(name).as_of


def _reads_changes(name: str) -> bool:
    as_of = _as_of(name)
    return as_of is not None and as_of.except_at is not None


def _versions(state: State) -> tuple[int, int | None, int]:
    """The last is a size class, which changes each time a large collection doubles."""
    spellings = None if state.spellings is None else state.spellings.version
    size_class = (state.rows_stored // preaggregation.LARGE_ROWS).bit_length()
    return state.schema.version, spellings, size_class
