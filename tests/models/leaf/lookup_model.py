"""Runs the aggregator's plans on a leaf with and without point lookup."""

import pyarrow as pa
from bound_statements import bound_without_times
from kernels_model import FIELDS
from waiting import WAIT_S_MAX

from aggregator.planning.planner import Planner
from aggregator.reads.distribution import Distribution
from aggregator.reads.plan import Plan
from aggregator.statement import security
from aggregator.statement.evaluator import Evaluator
from alder.conversion.arrow_ipc import join_chunks
from alder.v1 import leaf_pb2
from leaf.service import Leaf


class Asker:
    """Plans like the aggregator, and runs the plan on a leaf with or without point lookup."""

    def __init__(self, leaf: Leaf, shards: int) -> None:
        self._leaf = leaf
        self._shards = shards
        self._evaluator = Evaluator()
        self._planner = Planner(security.Catalog.of_engine())

    def plan(self, sql: str) -> Plan:
        bound = bound_without_times(sql, FIELDS, self._evaluator)
        return self._planner.plan(bound, "", {"c": Distribution(sole=True)})

    async def ask(self, plan: Plan, lookup: bool) -> tuple[pa.Table, bool]:
        """The leaf's rows, and whether they were looked up directly."""
        table, scans = await self.read(plan, lookup)
        directly = {scan.engine == leaf_pb2.FRAGMENT_ENGINE_DIRECT for scan in scans}
        assert len(directly) == 1
        return table, directly.pop()

    async def scans(self, plan: Plan, lookup: bool) -> list[leaf_pb2.ShardScan]:
        """How each shard was read."""
        return (await self.read(plan, lookup))[1]

    async def read(self, plan: Plan, lookup: bool) -> tuple[pa.Table, list[leaf_pb2.ShardScan]]:
        """The leaf's rows, and how each shard was read."""
        request = leaf_pb2.FragmentRequest(
            collection="c",
            collection_id=1,
            epoch=1,
            shards=range(self._shards),
            fragment=plan.reads[0].fragment,
            latest=True,
            no_memoised_partials=True,
            no_code_kernels=True,
            no_direct_lookup=not lookup,
        )
        parts, scans = [], []
        async for response in self._leaf.execute(request, timeout_s=WAIT_S_MAX):
            parts.append(response.arrow)
            scans.extend(response.trailer.shards)
        return join_chunks(parts), scans
