"""Measures the model's costs as the CPU time of each tier in a local cluster.

The cost of one call or push is derived from the difference between a collection on two leaves and a
collection on all leaves.
"""

import itertools
import json
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Final

from alder.client.connection import Connection, connect
from alder.client.token import Token
from bench.figures import median
from bench.generators import jsonbench
from bench.harness.alder import SEAL_ROWS, await_rows, await_settled
from bench.harness.cluster import cluster
from bench.rows.analytics import MEAN
from bench.scaling.meter import ROLES, Meter
from bench.sizing.formulas import Costs

LEAVES: Final = 6
SHARDS: Final = {"narrow": 2, "wide": LEAVES}
EVENTS: Final = 300_000
TURNS: Final = 5
REPEATS: Final = 100
AGGREGATED_ROWS: Final = 1_000_000
_DOCUMENTS: Final = [{"user": n, "kind": "abc"[n % 3]} for n in range(60)]


def measured(scratch: Path, results: Path) -> Costs:
    """Measures a cluster in ``scratch``. `aggregations` gives the cost per row."""
    file = jsonbench.write(scratch / "events.jsonl", EVENTS)
    with cluster(scratch, LEAVES) as target, connect(target, timeout_s=120) as connection:
        for name, shards in SHARDS.items():
            connection.create_collection(name, shards=shards, shard_by_path="user")
            _append(connection, name)
        meter = Meter(str(scratch))
        meter.measure_idle()
        users = itertools.cycle(range(len(_DOCUMENTS)))
        by_key = "SELECT kind, count(*) FROM wide WHERE user = ? GROUP BY kind"
        key = _cpu_s(
            meter, lambda: connection.execute(by_key, [next(users)]).fetchall(), 5 * REPEATS
        )
        poll = _by_leaves(meter, lambda name: _ask_for_positions(connection, name, None))
        query = _by_leaves(meter, lambda name: _run_query(connection, name))
        both = _by_leaves(meter, lambda name: _append(connection, name))
        load = _cpu_s(meter, lambda: _load(connection, file))
        size_bytes = sum(one.disk_bytes for one in connection.status().shards("events"))
    lines = json.loads((results / "aggregations.json").read_text())["lines"]
    return Costs(
        query_s=query["aggregator"][0],
        aggregator_call_s=query["aggregator"][1],
        leaf_call_s=query["leaf"][1],
        row_s=next(line["ours"] for line in lines if line["what"] == MEAN) / 1e3 / AGGREGATED_ROWS,
        tailer_event_s=load["tailer"] / EVENTS,
        leaf_event_s=load["leaf"] / EVENTS,
        tailer_push_s=both["tailer"][1],
        leaf_push_s=both["leaf"][1] - poll["leaf"][1],
        event_bytes=size_bytes / EVENTS,
        aggregator_key_s=key["aggregator"],
        leaf_key_s=key["leaf"],
        aggregator_poll_s=poll["aggregator"][1],
        leaf_poll_s=poll["leaf"][1],
    )


def _cpu_s(meter: Meter, work: Callable[[], object], times: int = 1) -> dict[str, float]:
    amounts = meter.measure(work, times).amounts
    return {role: amounts[role, "cpu_s"] for role in ROLES}


def _by_leaves(meter: Meter, work: Callable[[str], None]) -> dict[str, tuple[float, float]]:
    """Returns the fixed cost and the per-leaf cost of ``work``, by role."""
    turns = [[_cpu_s(meter, partial(work, name), REPEATS) for name in SHARDS] for _ in range(TURNS)]
    found = {}
    for role in ROLES:
        narrow, wide = (median([one[role] for one in costs]) for costs in zip(*turns, strict=True))
        each_s = (wide - narrow) / (SHARDS["wide"] - SHARDS["narrow"])
        found[role] = narrow - SHARDS["narrow"] * each_s, each_s
    return found


def _run_query(connection: Connection, name: str) -> None:
    connection.execute(f"SELECT kind, count(*) FROM {name} GROUP BY kind").fetchall()


def _append(connection: Connection, name: str) -> None:
    """Causes one push to each leaf, and one request for positions that waits for the push."""
    _ask_for_positions(connection, name, connection.append(name, _DOCUMENTS))


def _ask_for_positions(connection: Connection, name: str, token: Token | None) -> None:
    connection.execute(f"EXPLAIN SELECT kind FROM {name}", min_positions=token).fetchall()


def _load(connection: Connection, file: Path) -> None:
    connection.create_collection("events", shards=1, source_urls=[f"file://{file}"])
    await_rows(connection, "events", EVENTS)
    await_settled(connection, "events", SEAL_ROWS)
