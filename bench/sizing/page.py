"""Generates the tables of docs/internals/sizing.md, where an HTML comment names each table."""

import re
from collections.abc import Iterable, Sequence
from typing import Final

import numpy as np

from bench.sizing import formulas
from bench.sizing.formulas import Assumed, Costs
from bench.sizing.simulation import Simulation

LEAVES: Final = (4, 16, 64, 256, 1_000)
QUERIES: Final = 3_000
SEED: Final = 1
AT_ONCE: Final = 4
_TABLE: Final = re.compile(r"(<!-- (\w+) -->\n\|.*\n\|.*\n)(?:\|.*\n)*")
Rows = Iterable[Sequence[str | float]]


def rewritten(page: str, costs: Costs, machine: str) -> str:
    """Returns the page with the body of each table regenerated."""
    assumed = Assumed()
    simulation = Simulation(costs, assumed, np.random.default_rng(SEED))
    tables: dict[str, Rows] = {
        "measured": [*_measured(costs), ("", "machine", machine)],
        "assumed": _assumed(assumed),
        "queries": (_queries(simulation, leaves) for leaves in LEAVES),
        "keys": (_keys(costs, assumed, leaves) for leaves in LEAVES),
        "tree": ((f"{one} x", formulas.tree_pays_from(costs, assumed, one)) for one in (1.1, 2, 5)),
        "ingest": (
            (one, formulas.events_per_s(costs, assumed, one), simulation.events_per_s(one))
            for one in LEAVES
        ),
        "rebalance": (_rebalance(simulation, leaves) for leaves in LEAVES),
    }
    return _TABLE.sub(lambda found: found[1] + "".join(map(_line, tables[found[2]])), page)


def _measured(costs: Costs) -> Rows:
    return [
        ("q", "aggregator: a small GROUP BY, without its calls", f"{costs.query_s * 1e3:.2f} ms"),
        ("a", "aggregator: one call to a leaf", f"{costs.aggregator_call_s * 1e3:.2f} ms"),
        ("c", "leaf: one call", f"{costs.leaf_call_s * 1e3:.2f} ms"),
        ("x", "aggregator: a query for one key", f"{costs.aggregator_key_s * 1e3:.2f} ms"),
        ("y", "leaf: that query", f"{costs.leaf_key_s * 1e3:.2f} ms"),
        ("g", "aggregator: one poll of a leaf", f"{costs.aggregator_poll_s * 1e3:.2f} ms"),
        ("h", "leaf: one poll", f"{costs.leaf_poll_s * 1e3:.2f} ms"),
        ("r", "leaf: one row of an aggregate", f"{costs.row_s * 1e9:.0f} ns"),
        ("t", "tailer: one event", f"{costs.tailer_event_s * 1e6:.1f} µs"),
        ("l", "leaf: one event, with sealing", f"{costs.leaf_event_s * 1e6:.1f} µs"),
        ("u", "tailer: one push", f"{costs.tailer_push_s * 1e3:.2f} ms"),
        ("v", "leaf: one push", f"{costs.leaf_push_s * 1e3:.2f} ms"),
        ("e", "one event on a leaf's disk, right after the load", f"{costs.event_bytes:.0f} bytes"),
    ]


def _assumed(assumed: Assumed) -> Rows:
    return [
        ("d", "round trip in the network", f"{assumed.round_trip_s * 1e3:g} ms"),
        ("n", "rows that a query reads on each leaf", assumed.rows_read),
        ("p", "share of calls that stall, independently", f"{assumed.stall_share:.1%}"),
        ("", "length of a stall", f"{assumed.stall_s:g} s"),
        ("", "spread of all work and sizes, log-normal", f"{assumed.spread:.0%}"),
        ("f", "polls of each leaf by each aggregator", f"{assumed.polls_per_s:g} a second"),
        ("R", "replicas of each shard", assumed.replicas),
        ("T", "tailers", f"N / {assumed.leaves_per_tailer}"),
        ("", "partitions of each tailer", assumed.partitions_per_tailer),
        ("B", "events in a batch", assumed.batch_events),
        ("k", "replicas on each leaf", assumed.replicas_per_leaf),
        ("E", "events in a replica", assumed.replica_events),
        ("b", "speed of a copy", f"{assumed.copy_bytes_per_s >> 20} MiB/s"),
        ("o", "the rest of a move: catch up, verify, drain", f"{assumed.move_s:g} s"),
    ]


def _keys(costs: Costs, assumed: Assumed, leaves: int) -> list[str | float]:
    rate, aggregators = formulas.key_queries_per_s(costs, assumed, leaves)
    polling = min(formulas.polling_share(costs, assumed, leaves), 1)
    return [leaves, leaves / costs.leaf_key_s, rate, aggregators if rate else "", f"{polling:.0%}"]


def _queries(simulation: Simulation, leaves: int) -> list[str | float]:
    costs, assumed = simulation.costs, simulation.assumed
    row: list[str | float] = [
        leaves,
        formulas.queries_per_s(costs, leaves),
        f"{formulas.stalled_share(assumed, leaves):.0%}",
        1e3 * formulas.query_s(costs, assumed, (leaves,)),
    ]
    for levels, hedged in ((leaves,), False), ((leaves,), True), (formulas.fan_outs(leaves), True):
        latencies_ms = 1e3 * simulation.queries_s(levels, hedged, QUERIES)
        row.append(" / ".join(map(_cell, np.quantile(latencies_ms, [0.5, 0.99]))))
    return row


def _rebalance(simulation: Simulation, leaves: int) -> list[float]:
    costs, assumed, added = simulation.costs, simulation.assumed, leaves // 4
    row: list[float] = [leaves, added, formulas.moves(assumed, leaves, added)]
    for at_once in AT_ONCE, added:
        row.append(formulas.rebalance_s(costs, assumed, leaves, added, at_once) / 60)
        row.append(simulation.rebalance_s(leaves, added, at_once) / 60)
    return row


def _line(row: Sequence[str | float]) -> str:
    return f"| {' | '.join(map(_cell, row))} |\n"


def _cell(value: str | float) -> str:
    """Formats a table cell. Floats are estimates, so they are rounded to two digits."""
    if isinstance(value, float):
        return f"{float(f'{value:.2g}'):,.10g}"
    return value if isinstance(value, str) else f"{value:,}"
