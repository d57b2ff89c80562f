"""The warm-up at startup runs the same code as real queries."""

import asyncio

from aggregator.engine.engine import Engine as Finisher
from aggregator.engine.engine import EngineSettings
from aggregator.execution.warmup import warm_up as warm_up_planner
from aggregator.planning.planning_threads import PlanningThreads
from aggregator.planning.shape_plans import ShapePlans
from aggregator.planning.statement_cache import StatementCache
from alder.v1 import leaf_pb2
from alder_common.syntax import parsing
from alder_common.tasks.lanes import Workers
from leaf.engine.duckdb_pool import Engine
from leaf.kernels.runner import Kernels
from leaf.node.warmup import warm_up
from leaf.query.model import FragmentTools
from leaf.rollups.syntax import parse_grouping
from leaf.snapshot.partial_cache import PartialCache


def test_a_leaf_warms_up_both_of_its_engines() -> None:
    engine, partials = Engine(1 << 28), PartialCache(1 << 20)
    kernels = Kernels(engine, partials, 1 << 20, 1 << 20)
    by_kernels, by_engine = warm_up(FragmentTools(engine, kernels, partials, 1 << 20))
    engine.close()
    assert [scan.engine for scan in by_kernels.scans] == [leaf_pb2.FRAGMENT_ENGINE_KERNELS]
    assert [scan.engine for scan in by_engine.scans] == [leaf_pb2.FRAGMENT_ENGINE_DUCKDB]
    assert by_kernels.table.num_rows == by_engine.table.num_rows == 1
    assert by_kernels.table.to_pylist() == by_engine.table.to_pylist()


def test_a_leaf_opens_the_parser_before_the_first_query_over_a_rollup(monkeypatch) -> None:
    monkeypatch.setitem(parsing._IDLE_CURSORS, True, [])
    engine, partials = Engine(1 << 28), PartialCache(1 << 20)
    warm_up(FragmentTools(engine, Kernels(engine, partials, 1 << 20, 1 << 20), partials, 1 << 20))
    engine.close()
    monkeypatch.delattr(parsing, "_open_cursor")
    fragment = leaf_pb2.Fragment(sql="SELECT count_star() EXPORT_STATE AS n FROM rows")
    assert list(parse_grouping(fragment).aggregates) == ["n"]


def test_an_aggregator_warms_up_planning_and_the_final_step() -> None:
    async def run() -> set[str]:
        planning = PlanningThreads()
        statements = StatementCache(planning)
        plans, engine = ShapePlans(statements, lambda: 0), Finisher(EngineSettings())
        finishing = Workers(1, "finish")
        with finishing.threads:
            planned = await warm_up_planner(statements, plans, engine, finishing)
        await planning.close()
        engine.close()
        return {plan.plan_class for plan in planned}

    assert asyncio.run(run()) == {"a", "e"}
