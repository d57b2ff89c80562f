"""Runs a statement with Alder's planner over stored columns, or in DuckDB over typed tables."""

import asyncio
import json
from concurrent.futures import ThreadPoolExecutor

import duckdb
import member_model
import pyarrow as pa
from aggregator_model import NOW_US, LeafModel, ShardModel, flattened

from aggregator.engine.engine import (
    Engine,
    EngineSettings,
    Input,
    Pending,
    build_small_statement,
    run,
    translated,
)
from aggregator.engine.tables import with_tables
from aggregator.planning.planning_threads import PlanningThreads
from aggregator.planning.shape_plans import Missing, ShapePlans, Tables
from aggregator.planning.statement_cache import StatementCache
from aggregator.reads.plan import State
from aggregator.statement import views
from aggregator.statement.assumptions import KnownSpellings
from alder.catalog import paths
from alder.catalog.definitions import Version
from alder.catalog.field_types import arrow_type, column_name
from alder.catalog.model import Collection, Shard
from alder.conversion.arrow_ipc import SQL_TYPE_KEY
from alder.errors import AlderError
from alder.sql import duckdb_engine
from alder.v1 import query_pb2
from alder_common.catalog.slots import split_evenly
from alder_common.fragments.derived_columns import Derivation, derived_column
from equivalence.data import COLUMNS, sql_type
from equivalence.results import same_rows
from equivalence.statements import VIEWS
from leaf.engine.projection import engine_names, projection
from leaf.snapshot.selection import COUNTING_COLUMN


class _Spellings(dict):
    """The spellings of a leaf, which are computed when a plan needs them."""

    def __init__(self, model):
        self._model = model

    def get(self, key):
        if key not in self:
            self[key] = self._model.spellings([0], key)
        return self[key]


class Leaf:
    """The stored columns of some documents."""

    def __init__(self, rows):
        model = LeafModel("", [ShardModel(0, rows)])
        self.schema = model.schema()
        self.spellings = _Spellings(model)
        flat = self._flat = [flattened(document) for _, document in rows]
        self.columns = {
            column_name(tag, path): pa.array(
                [one.get((tag, path)) for one in flat], arrow_type(tag)
            )
            for path, tags in self.schema.fields.items()
            for tag in tags
        }
        self._documents = [document for _, document in rows]
        self.columns["_doc"] = pa.array([json.dumps(document) for _, document in rows])
        self.columns["_partition"] = pa.array([0] * len(rows), pa.int32())
        self.columns[COUNTING_COLUMN] = pa.array([True] * len(rows))

    def _column(self, name):
        """A stored column, or the derived one that tells whether an object is present."""
        if name in self.columns:
            return self.columns[name]
        derived, values = derived_column(name.partition(":")[2]), self._documents
        assert derived.kind in {Derivation.PRESENT, Derivation.OBJECTS}, "only real leaves search"
        for key in paths.split(derived.roots[0]):
            values = [one.get(key) if isinstance(one, dict) else None for one in values]
        if derived.kind is Derivation.OBJECTS:
            texts = (json.dumps(one, separators=(",", ":"), ensure_ascii=False) for one in values)
            return pa.array([one if one.startswith('{"') else None for one in texts], pa.string())
        return pa.array([None if one is None else True for one in values], pa.bool_())

    def pending(self, fragment):
        """A fragment with the stored columns that it reads."""
        numbers, listed = member_model.columns(fragment.columns, self._flat)
        lists = [one for one in fragment.columns if one.name in listed]
        projected = projection(
            [one for one in fragment.columns if one not in lists], self.schema.fields, keyed=False
        )
        names = projected.needs.schema().names
        rows = pa.table([self._column(name) for name in names], engine_names(len(names)))
        rows = rows.take(pa.array(numbers, pa.int64()))
        items = [projected.select_list]
        for one in lists:
            items.append(f"p{rows.num_columns}::{one.sql_type} AS {one.name}")
            rows = rows.append_column(f"p{rows.num_columns}", listed[one.name])
        return Pending(rows, ", ".join(items), fragment.sql)


class Store:
    """Collections whose rows are dealt out to one or more leaves."""

    def __init__(self, documents, leaves, knows_spellings, first_id):
        """``first_id``: the plan cache tells collections apart by their ids."""
        self.leaves, self.collections, self.states = {}, {}, {}
        shards = tuple(
            Shard(number, begin, end, f"leaf-{number}")
            for number, (begin, end) in enumerate(split_evenly(leaves))
        )
        for collection_id, (name, own) in enumerate(documents.items(), first_id):
            rows = list(enumerate(own))
            self.leaves[name] = [Leaf(rows[number::leaves]) for number in range(leaves)]
            self.collections[name] = Collection(name, collection_id, shards=shards)
            whole = Leaf(rows)
            spellings = KnownSpellings(1, whole.spellings) if knows_spellings else None
            self.states[collection_id] = State({}, whole.schema, spellings=spellings)


class Alder:
    """The aggregator's planner and engine, without servers."""

    def __init__(self):
        self._runner = asyncio.Runner()
        self._planning = PlanningThreads()
        self._statements = StatementCache(self._planning)
        self._plans = ShapePlans(self._statements, lambda: NOW_US)
        self._engine = Engine(EngineSettings(threads=1))
        self._views = {name: views.Pinned(name, Version(1, sql)) for name, sql in VIEWS.items()}

    def close(self):
        self._runner.run(self._planning.close())
        self._runner.close()
        self._engine.close()

    def plan(self, sql, store):
        """Raises AlderError."""
        return self._runner.run(self._prepared(sql, store))

    def rows(self, plan, store):
        """The rows of a plan's result, with JSON decoded. Raises AlderError."""
        table = self._result(plan, store)
        columns = [
            _decoded(column.to_pylist())
            if b"JSON" in field.metadata[SQL_TYPE_KEY]
            else column.to_pylist()
            for field, column in zip(table.schema, table.columns, strict=True)
        ]
        return list(zip(*columns, strict=True))

    async def _prepared(self, sql, store):
        parsed = await self._statements.statement(sql)
        if any(name in VIEWS for name in parsed.tables):
            parsed = await self._statements.expand_views(parsed, self._views)
        while (pivot := parsed.open_pivot) is not None:
            plan = await self._planned(await self._statements.values_query(pivot, parsed), store)
            values = self._result(plan, store)[0].to_pylist()
            parsed = await self._statements.with_values(pivot, parsed, values)
        return await self._planned(parsed, store)

    async def _planned(self, parsed, store):
        collections = {name: store.collections[name] for name in parsed.tables}
        request = query_pb2.ExecuteRequest()
        states = {name: store.states[one.collection_id] for name, one in collections.items()}
        plan = await self._plans.plan(parsed, request, Tables(collections, states), {})
        if isinstance(plan, Missing):
            raise plan.error or AssertionError(f"the planner needs {plan}")
        return plan.plan

    def _result(self, plan, store):
        with self._engine.session() as session:
            try:
                inputs = [_gathered(session.cursor, read, store) for read in plan.reads]
            except duckdb.Error as error:
                raise translated(error, plan.user_names, self._engine.settings) from error
            small = build_small_statement(plan.sql, inputs, plan.prepared)
            evaluated = small and self._evaluate(small)
            try:
                result = run(self._engine, session, plan.sql, inputs, plan.user_names)
            except AlderError:
                assert evaluated is None, "the evaluator has missed an error"
                raise
        if evaluated is not None:
            assert evaluated.schema.equals(result.schema, check_metadata=True), "evaluator's types"
            assert same_rows(_rows_of(evaluated), _rows_of(result), False), "evaluator's rows"
        return result

    def _evaluate(self, small):
        """The result without DuckDB, if any. A PIVOT calls it while the runner's loop is busy."""
        with ThreadPoolExecutor(1) as thread:
            return thread.submit(asyncio.run, self._engine.evaluator.run(small)).result()


def _rows_of(table):
    return list(zip(*(column.to_pylist() for column in table.columns), strict=True))


def _gathered(cursor, read, store):
    """A single leaf leaves its fragment to the aggregator. Several leaves send Arrow tables."""
    fragments = [leaf.pending(read.fragment) for leaf in store.leaves[read.name]]
    if len(fragments) == 1 and not read.distinct_column:
        return Input(read.table, read.columns, None, tuple(fragments))
    parts = []
    for fragment in fragments:
        cursor.register("stored", fragment.rows)
        sql = with_tables(fragment.sql, {"rows": f"SELECT {fragment.projection} FROM stored"})
        parts.append(cursor.sql(sql).to_arrow_table())
    rows = pa.concat_tables(parts)
    if read.distinct_column:
        count = len(rows[read.distinct_column].unique().drop_null())
        rows = pa.table({read.distinct_column: [count]})
    return Input(read.table, read.columns, rows)


def _decoded(value):
    """Parses the JSON texts in a value. A struct can have other strings beside them."""
    if isinstance(value, list):
        return [_decoded(one) for one in value]
    if isinstance(value, dict):
        return {key: _decoded(one) for key, one in value.items()}
    try:
        return json.loads(value) if isinstance(value, str) else value
    except ValueError:
        return value


class TypedTables:
    """Clean documents in DuckDB: objects are structs, and times are TIMESTAMPTZ."""

    def __init__(self, documents):
        self._connection = duckdb_engine.connect(memory_bytes=1 << 30)
        structure = json.dumps({name: sql_type(kind, name) for name, kind in COLUMNS.items()})
        for name, own in documents.items():
            self._connection.execute(
                f"CREATE TABLE {name} AS SELECT unnest(from_json(document, ?)) "
                "FROM unnest(?) t(document)",
                [structure, [json.dumps(one) for one in own]],
            )

    def close(self):
        self._connection.close()

    def rows(self, sql):
        """Raises duckdb.Error."""
        table = self._connection.sql(sql).to_arrow_table()
        return list(zip(*(column.to_pylist() for column in table.columns), strict=True))
