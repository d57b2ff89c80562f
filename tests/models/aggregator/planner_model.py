"""The real statement cache and planner over the schemas of model leaves. Nothing is executed."""

import asyncio

from aggregator_model import NOW_US, LeafModel, ShardModel

from aggregator.planning.plan_templates import BoundPlan
from aggregator.planning.planning_threads import PlanningThreads
from aggregator.planning.shape_plans import ShapePlans, Tables
from aggregator.planning.statement_cache import StatementCache
from aggregator.reads.plan import State
from aggregator.statement.assumptions import KnownSpellings
from alder.catalog.model import Collection, Shard
from alder.v1 import query_pb2
from alder_common.catalog.slots import split_evenly


class Planning:
    """Plans statements over collections of documents, each of which is on two leaves."""

    def __init__(self, documents, wall_clock_us=lambda: NOW_US):
        self._runner = asyncio.Runner()
        self.threads = PlanningThreads()
        self.statements = StatementCache(self.threads)
        self.plans = ShapePlans(self.statements, wall_clock_us)
        shards = tuple(
            Shard(number, begin, end, f"leaf-{number}")
            for number, (begin, end) in enumerate(split_evenly(2))
        )
        self._collections, self._leaves, self._states = {}, {}, {}
        for number, (name, rows) in enumerate(documents.items()):
            self._collections[name] = Collection(name, number, shards=shards)
            self._leaves[name] = leaf = LeafModel(name, [ShardModel(0, list(enumerate(rows)))])
            self._states[number] = State({}, leaf.schema(), spellings=KnownSpellings(0, {}))

    def plan(self, sql, **request):
        """The plan of a statement. Raises AlderError."""
        return self._runner.run(self._plan(sql, query_pb2.ExecuteRequest(**request)))

    def close(self):
        self._runner.run(self.threads.close())
        self._runner.close()

    async def _plan(self, sql, request):
        parsed = await self.statements.statement(sql)
        read = {name: self._collections[name] for name in parsed.tables}
        fetched = set()
        while True:
            states = {name: self._states[one.collection_id] for name, one in read.items()}
            plan = await self.plans.plan(parsed, request, Tables(read, states), {})
            if isinstance(plan, BoundPlan):
                return plan.plan
            if plan.spellings <= fetched:
                raise plan.error or AssertionError("the statement needs text statistics")
            fetched |= plan.spellings
            for name, path in plan.spellings:
                known = self._states[read[name].collection_id].spellings.paths
                known[path] = self._leaves[name].spellings([0], path)
