"""Tailers, leaves and the cut of a query under faults, a thousand seeds.

A failing seed replays exactly: ``python tests/sim/replay.py --seed N`` prints its trace.
"""

import os
import subprocess
import sys
from collections.abc import Iterable, Mapping
from dataclasses import replace
from pathlib import Path

import pytest
from sim_store import Violation
from sim_world import Rules, World

from alder.catalog.positions import PositionVector
from alder.v1 import leaf_pb2
from leaf.rows.push_acceptance import AcceptanceState, Decision, PushHeader, decide

SEEDS = 200
SEEDS_LONG = 20_000
SEEDS_BROKEN = 60


def always_accept(state: AcceptanceState, push: PushHeader) -> Decision:
    return Decision(leaf_pb2.APPLY_STATUS_APPLIED, push.to_offset)


def accept_what_overlaps(state: AcceptanceState, push: PushHeader) -> Decision:
    stored = state.positions[push.key]
    if push.from_offset < stored < push.to_offset:
        return Decision(leaf_pb2.APPLY_STATUS_APPLIED, push.to_offset)
    return decide(state, push)


def skip_any_offsets(state: AcceptanceState, push: PushHeader) -> Decision:
    """Accepts an advance although a crash has lost rows from before its empty offsets."""
    if push.empty_offsets and state.positions[push.key] < push.from_offset:
        push = replace(push, from_offset=state.positions[push.key])
    return decide(state, push)


def forgetful(state: AcceptanceState, push: PushHeader) -> Decision:
    return decide(state, replace(push, assignment=state.assignment))


def newest(asked: Iterable[int], positions: Mapping[int, PositionVector]) -> PositionVector:
    vector = PositionVector()
    for shard in asked:
        vector = vector.merged(positions[shard])
    return vector


def failing(rules: Rules, seeds: range) -> list[int]:
    found = []
    for seed in seeds:
        try:
            World(seed, rules).run()
        except Violation:
            found.append(seed)
    return found


@pytest.mark.slow
def test_every_seed_keeps_the_invariants(pytestconfig: pytest.Config) -> None:
    answered = advances = keyed = 0
    seeds = SEEDS_LONG if pytestconfig.getoption("--long") else SEEDS
    for seed in range(seeds):
        world = World(seed)
        try:
            world.run()
        except Violation as violation:
            pytest.fail(f"seed {seed}: {violation}")
        answered += world.queries_answered
        keyed += world.keyed_queries.answered
        advances += sum(leaf.advances for leaf in world.leaves.values())
    assert answered > 2 * seeds
    assert keyed > 5 * seeds
    assert advances > 3 * seeds


def test_a_seed_determines_the_whole_run() -> None:
    hashes = []
    for _ in range(2):
        world = World(17)
        world.run()
        hashes.append(world.schedule.trace_hash())
    other = World(18)
    other.run()
    assert hashes[0] == hashes[1] != other.schedule.trace_hash()


@pytest.mark.slow
def test_a_seed_replays_in_another_process() -> None:
    script = Path(__file__).with_name("replay.py")
    root = str(script.parents[2])
    traces = [
        subprocess.run(
            [sys.executable, str(script), "--seed", "17"],
            capture_output=True,
            check=True,
            text=True,
            env={**os.environ, "PYTHONHASHSEED": str(n), "PYTHONPATH": root},
        ).stdout
        for n in (1, 2)
    ]
    world = World(17)
    world.run()
    assert traces[0] == traces[1]
    assert world.schedule.trace_hash() in traces[0]


@pytest.mark.slow
@pytest.mark.parametrize("broken", [always_accept, accept_what_overlaps])
def test_without_the_position_check_seeds_fail(broken: object) -> None:
    rules = replace(Rules(), decide=broken)
    assert len(failing(rules, range(SEEDS_BROKEN))) > SEEDS_BROKEN // 10


@pytest.mark.slow
def test_an_advance_that_skips_lost_rows_makes_seeds_fail() -> None:
    rules = replace(Rules(), decide=skip_any_offsets)
    assert any(failing(rules, range(seed, seed + 1)) for seed in range(10 * SEEDS_BROKEN))


@pytest.mark.slow
@pytest.mark.parametrize("broken", ["asks_again", "remembers_cuts"])
def test_a_query_in_one_round_needs_both_its_rules(broken: str) -> None:
    assert failing(replace(Rules(), **{broken: False}), range(SEEDS_BROKEN))


@pytest.mark.slow
def test_without_the_check_of_assignments_seeds_fail() -> None:
    rules = replace(Rules(), decide=forgetful)
    assert len(failing(rules, range(SEEDS_BROKEN))) > SEEDS_BROKEN // 10


@pytest.mark.slow
def test_a_cut_that_not_every_shard_has_reached_makes_seeds_fail() -> None:
    rules = Rules(choose_cut=newest, reaches=lambda positions, vector: True)
    assert len(failing(rules, range(SEEDS_BROKEN))) > SEEDS_BROKEN // 10
