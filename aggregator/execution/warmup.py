"""Plans and runs sample queries at startup, so that the first real query is not slow.

DuckDB loads its function catalog for the first statement, and libraries import modules on first
use. Both take tens of milliseconds. The sample queries read a dummy collection and call no leaf.
"""

from typing import Final

import pyarrow as pa

from aggregator.engine.engine import Engine, Input
from aggregator.execution.finish import combine
from aggregator.planning.shape_plans import Missing, ShapePlans, Tables
from aggregator.planning.statement_cache import StatementCache
from aggregator.reads.plan import Plan, State
from alder.catalog.model import Collection, Shard
from alder.v1 import query_pb2
from alder_common.catalog.schema import Schema
from alder_common.catalog.slots import SLOTS
from alder_common.tasks.lanes import Workers

_NAME: Final = "warmup"
_SCHEMA: Final = Schema().with_columns(["string:key", "int:number"])
_AGGREGATE: Final = (
    f"SELECT key, hour(make_timestamp(number)) AS h, count(*) AS n, sum(number) FROM {_NAME} "
    "WHERE key IN ('one', 'two') GROUP BY key, h ORDER BY n DESC LIMIT 1"
)
_GATHERED: Final = f"SELECT key, rank() OVER (ORDER BY number) FROM {_NAME} WHERE number = 1"


async def warm_up(
    statements: StatementCache, plans: ShapePlans, engine: Engine, finishing: Workers
) -> tuple[Plan, Plan]:
    """Plans two sample queries and runs the second one over empty tables. Returns both plans."""
    aggregate = await _plan(statements, plans, _AGGREGATE)
    plan = await _plan(statements, plans, _GATHERED)
    nothing = [
        Input(
            read.table,
            read.columns,
            pa.table({name: pa.array([], pa.string()) for name, _ in read.columns}),
        )
        for read in plan.reads
    ]
    await combine(engine, finishing, plan.sql, nothing, plan.user_names, zone="")
    return aggregate, plan


async def _plan(statements: StatementCache, plans: ShapePlans, sql: str) -> Plan:
    collection = Collection(_NAME, 0, shards=(Shard(0, 0, SLOTS, ""),))
    statement = await statements.statement(sql)
    tables = Tables({_NAME: collection}, {_NAME: State({}, _SCHEMA)})
    plan = await plans.plan(statement, query_pb2.ExecuteRequest(sql=sql), tables, {})
    if isinstance(plan, Missing):
        raise AssertionError("a statement without score() must not need text statistics")
    return plan.plan
