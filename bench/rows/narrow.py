"""A large collection of narrow events: its load, a restart, and selective queries."""

from functools import partial
from typing import Any, Final

import numpy as np
import psutil

from bench import figures
from bench.generators import narrow
from bench.harness.alder import SEAL_ROWS, Alder, await_settled
from bench.harness.memory import Peak, tree_rss_bytes
from bench.harness.versions import OTHER, OURS, versions
from bench.queries.narrow import COUNT, EXCLUDED, TABLE, queries
from bench.report import Row, at_most
from bench.world import World

RUNS: Final = 21
SETTLED_S: Final = 15.0
"""Old segments are merged only some seconds after a load."""


def narrow_events(world: World) -> Row:
    """The load, the restart, the first equality, and six queries with a new value for each run."""
    events = world.options.narrow_events
    row = Row("narrow-events", f"{events:,} narrow events of {narrow.USERS:,} users")
    file = narrow.write(world.files / f"narrow-{events}.parquet", events)
    named = queries(events, narrow.USERS)
    numbers = np.random.default_rng(1).integers(events, size=RUNS).tolist()
    found: dict[tuple[str, str], dict[str, float]] = {}

    def note(what: str, unit: str, version: str, value: float) -> None:
        found.setdefault((what, unit), {})[version] = value

    def fetch(alder: Alder, what: str, number: int) -> list[Any]:
        return alder.plain.execute(named[what].sql, [named[what].value(number)]).fetchall()

    with versions(world) as servers:
        for version, alder in servers.items():
            load = alder.load_file(file, events, TABLE)
            world.say(f"{version}: loaded in {load.visible_s:.0f} s")
            with Peak(alder.pid) as peak:
                merged_s = await_settled(alder.plain, TABLE, SEAL_ROWS, SETTLED_S)
            note("load", "events/s", version, events / load.visible_s)
            note("peak memory of the load", "MB", version, load.rss_bytes_max / 1e6)
            note("merges after the load", "s", version, merged_s)
            note("peak memory of those merges", "MB", version, peak.rss_bytes / 1e6)
            note("disk", "MB", version, alder.leaf_bytes(TABLE) / 1e6)
            shards = alder.plain.status().shards(TABLE)
            note("segments", "", version, sum(shard.segments for shard in shards))
        firsts: dict[tuple[str, str, str], list[float]] = {}
        for number in numbers[: world.options.cold_runs]:
            for version, alder in servers.items():
                firsts.setdefault(("restart", "s", version), []).append(alder.restart())
                alder.plain.execute(EXCLUDED, ["view"]).fetchall()
                alder.await_idle()
                rss_mb = tree_rss_bytes(psutil.Process(alder.pid), False) / 1e6
                firsts.setdefault(("memory after a restart", "MB", version), []).append(rss_mb)
                taken_s, _ = figures.timed_s(partial(fetch, alder, COUNT, number + 1))
                firsts.setdefault(("the first equality", "ms", version), []).append(taken_s * 1e3)
        for key, values in firsts.items():
            note(*key, figures.median(values))
        for what in named:
            systems = {version: partial(fetch, alder, what) for version, alder in servers.items()}
            runs = figures.interleaved(systems, numbers, float("inf"), warm_up=True)
            for version, run in runs.items():
                note(what, "ms", version, figures.median(run.samples_s) * 1e3)
                if run.results != runs[OURS].results:
                    row.differ(version, what, run.results, runs[OURS].results)
    for (what, unit), by_version in found.items():
        ours = by_version.pop(OURS)
        is_target = what == "the first equality" and OTHER in by_version
        verdicts = [at_most("<= 0.4 x", ours, by_version[OTHER], 0.4)] if is_target else []
        row.compare(what, unit, ours, by_version, verdicts)
    row.notes.append(
        "the first equality: the count of one user, after a restart and one other query"
    )
    return row
