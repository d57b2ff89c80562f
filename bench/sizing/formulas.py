"""A deterministic model of a cluster. docs/internals/sizing.md explains each formula."""

import math
from dataclasses import dataclass

from aggregator.execution.early_plans import SURVEY_EVERY_S
from aggregator.gather.survey import EVERY_S


@dataclass(frozen=True, slots=True)
class Costs:
    """Measured costs: CPU seconds per query, call, row, event, push or poll; bytes per event."""

    query_s: float
    aggregator_call_s: float
    leaf_call_s: float
    row_s: float
    tailer_event_s: float
    leaf_event_s: float
    tailer_push_s: float
    leaf_push_s: float
    event_bytes: float
    aggregator_key_s: float = 0.0
    leaf_key_s: float = 0.0
    aggregator_poll_s: float = 0.0
    leaf_poll_s: float = 0.0


@dataclass(frozen=True, slots=True)
class Assumed:
    """Assumed parameters. ``spread`` is the sigma of a log-normal factor on work and sizes."""

    round_trip_s: float = 0.0005
    rows_read: int = 1_000_000
    stall_share: float = 0.002
    stall_s: float = 0.5
    spread: float = 0.2
    replicas: int = 2
    leaves_per_tailer: int = 4
    partitions_per_tailer: int = 4
    batch_events: int = 16_000
    replicas_per_leaf: int = 10
    replica_events: int = 10_000_000
    copy_bytes_per_s: int = 100 << 20
    move_s: float = 2.0
    polls_per_s: float = 1 / SURVEY_EVERY_S + 1 / EVERY_S


def work_s(costs: Costs, assumed: Assumed) -> float:
    """A leaf's time for the fragment of a query."""
    return costs.leaf_call_s + assumed.rows_read * costs.row_s


def polling_share(costs: Costs, assumed: Assumed, leaves: int) -> float:
    """The share of its core that an aggregator spends on polling the leaves of one collection."""
    return assumed.polls_per_s * leaves * costs.aggregator_poll_s


def key_queries_per_s(costs: Costs, assumed: Assumed, leaves: int) -> tuple[float, int]:
    """The highest rate of queries for one key, and the fewest aggregators that reach it.

    Each further aggregator also takes time from every leaf, by polling it.
    """
    each = max(1 - polling_share(costs, assumed, leaves), 0) / costs.aggregator_key_s

    def rate(aggregators: int) -> float:
        free = 1 - aggregators * assumed.polls_per_s * costs.leaf_poll_s
        return min(aggregators * each, leaves * free / costs.leaf_key_s)

    best = max(range(1, 10 * leaves), key=rate)
    return rate(best), best


def fan_outs(leaves: int) -> tuple[int, int]:
    """The fan-outs of a two-level tree: leaves per inner aggregator, and inner aggregators."""
    inner = round(math.sqrt(leaves))
    return math.ceil(leaves / inner), inner


def query_s(costs: Costs, assumed: Assumed, levels: tuple[int, ...]) -> float:
    """The latency of a query; ``levels`` has the fan-out of each level of aggregators."""
    round_s, call_s = work_s(costs, assumed), costs.aggregator_call_s
    for calls in levels:
        last_s = (calls + 1) * call_s / 2 + assumed.round_trip_s + round_s
        round_s = max(calls * call_s, last_s)
    return costs.query_s + round_s


def queries_per_s(costs: Costs, leaves: int) -> float:
    """The maximum query throughput of one aggregator."""
    return 1 / (costs.query_s + leaves * costs.aggregator_call_s)


def stalled_share(assumed: Assumed, leaves: int) -> float:
    """The share of queries in which at least one call stalls."""
    return 1 - (1 - assumed.stall_share) ** leaves


def tree_pays_from(costs: Costs, assumed: Assumed, factor: float) -> int:
    """The smallest number of leaves at which a tree of aggregators is ``factor`` times faster."""
    leaves = 2
    while query_s(costs, assumed, (leaves,)) < factor * query_s(costs, assumed, fan_outs(leaves)):
        leaves += 1
    return leaves


def batch_s(costs: Costs, assumed: Assumed, leaves: int) -> tuple[float, float]:
    """The CPU seconds that one batch costs its tailer, and that it costs each leaf."""
    events = assumed.batch_events
    return (
        events * costs.tailer_event_s + leaves * costs.tailer_push_s,
        events * assumed.replicas / leaves * costs.leaf_event_s + costs.leaf_push_s,
    )


def events_per_s(costs: Costs, assumed: Assumed, leaves: int) -> float:
    """The ingest rate that saturates either the tailers or the leaves."""
    tailer_s, leaf_s = batch_s(costs, assumed, leaves)
    return assumed.batch_events * min(leaves // assumed.leaves_per_tailer / tailer_s, 1 / leaf_s)


def moves(assumed: Assumed, leaves: int, added: int) -> int:
    """The number of replicas that move to the added leaves."""
    return leaves * assumed.replicas_per_leaf * added // (leaves + added)


def copy_s(costs: Costs, assumed: Assumed) -> float:
    """The time to copy one replica."""
    return assumed.replica_events * costs.event_bytes / assumed.copy_bytes_per_s


def rebalance_s(costs: Costs, assumed: Assumed, leaves: int, added: int, at_once: int) -> float:
    """The time until the added leaves hold their share of the replicas."""
    waves = math.ceil(moves(assumed, leaves, added) / min(at_once, added))
    return waves * (copy_s(costs, assumed) + assumed.move_s)
