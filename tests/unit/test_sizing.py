"""The cluster simulation matches the formulas: exactly without randomness, else on average."""

from dataclasses import replace

import numpy as np
import pytest

from bench.sizing import formulas
from bench.sizing.formulas import Assumed, Costs
from bench.sizing.simulation import Simulation

COSTS = Costs(2e-3, 5e-4, 7e-4, 15e-9, 6e-6, 12e-6, 8e-4, 1e-3, 200)
EVEN = Assumed(stall_share=0.0, spread=0.0)


def simulation(assumed: Assumed, costs: Costs = COSTS) -> Simulation:
    return Simulation(costs, assumed, np.random.default_rng(1))


@pytest.mark.parametrize("leaves", [4, 64, 1_000])
def test_queries_and_moves_without_randomness(leaves: int) -> None:
    for levels in (leaves,), formulas.fan_outs(leaves):
        expected_s = formulas.query_s(COSTS, EVEN, levels)
        assert simulation(EVEN).queries_s(levels, True, 2) == pytest.approx(expected_s)
    for at_once in 1, 4, leaves:
        change = leaves, leaves // 4, at_once
        expected_s = formulas.rebalance_s(COSTS, EVEN, *change)
        assert simulation(EVEN).rebalance_s(*change) == pytest.approx(expected_s)


@pytest.mark.parametrize("costs", [COSTS, replace(COSTS, leaf_event_s=1e-4)])
def test_the_slower_tier_sets_the_rate_of_ingest(costs: Costs) -> None:
    expected = formulas.events_per_s(costs, EVEN, 16)
    assert simulation(EVEN, costs).events_per_s(16) == pytest.approx(expected, rel=0.02)


@pytest.mark.parametrize(("hedged", "share"), [(False, 0.03), (True, 0.03**2)])
def test_a_hedged_call_stalls_only_if_both_replicas_do(hedged: bool, share: float) -> None:
    latencies_s = simulation(Assumed(stall_share=0.03)).queries_s((16,), hedged, 20_000)
    expected = formulas.stalled_share(Assumed(stall_share=share), 16)
    assert (latencies_s > EVEN.stall_s).mean() == pytest.approx(expected, rel=0.15)
