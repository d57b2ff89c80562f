"""The JSONBench queries with warm caches, and first after a restart."""

from collections.abc import Callable, Mapping
from typing import Final

from bench import figures
from bench.harness.cold import evict, query_after_restart
from bench.peers.base import Aggregations, Rows
from bench.queries.aggregations import NAMES, same
from bench.report import Row, Verdict, at_most
from bench.world import World

PEERS: Final = ("chdb", "duckdb typed")
MEAN: Final = "geometric mean"
"""`bench.sizing` takes the time per row from the line of this name."""
OURS: Final = frozenset({"alder", "alder, partials on"})


def aggregations(world: World) -> Row:
    """Measures both cases on the shared server, with the cache of partials off."""
    row = Row("aggregations", "five JSONBench queries, warm and cold, partials off")
    _warm(world, row)
    _cold(world, row)
    row.notes.append(
        "cold: the first run after a restart, with the data evicted from the page cache"
    )
    return row


def _warm(world: World, row: Row) -> None:
    systems: dict[str, Callable[[str], Rows]] = {
        "alder": world.alder.run_query,
        "alder, partials on": world.alder.run_memoised,
    }
    systems |= {
        name: peer.run_query
        for name, peer in world.peers(*PEERS).items()
        if isinstance(peer, Aggregations)
    }
    reference = next((name for name in systems if name not in OURS), None)
    if reference is None:
        row.notes.append("no peer ran, so the results were not checked")
    taken_ms: dict[str, dict[str, float]] = {name: {} for name in systems}
    for query in NAMES:
        tasks = [query] * world.options.runs
        runs = figures.interleaved(systems, tasks, world.options.budget_s, warm_up=True)
        expected = runs[reference or "alder"].results[0]
        for name, run in runs.items():
            taken_ms[name][query] = run.p50_ms
            for result in run.results:
                if not same(result, expected):
                    row.differ(name, query, result, expected)
                    break
    _compare(row, "", taken_ms, each=1.0, mean=0.5)


def _compare(
    row: Row,
    prefix: str,
    taken_ms: Mapping[str, Mapping[str, float]],
    each: float | None,
    mean: float,
) -> None:
    """Adds a line for each query and for the geometric mean, with targets relative to chdb."""
    for query in NAMES:
        ours = taken_ms["alder"][query]
        peers = {name: run[query] for name, run in taken_ms.items() if name != "alder"}
        target = []
        if each is not None:
            target = [at_most(f"<= {each:g} x chdb", ours, peers.get("chdb"), each)]
        row.compare(prefix + query, "ms", ours, peers, target)
    means = {name: figures.geometric_mean(list(run.values())) for name, run in taken_ms.items()}
    ours = means.pop("alder")
    verdict: Verdict | None = at_most(f"<= {mean:g} x chdb", ours, means.get("chdb"), mean)
    row.compare(prefix + MEAN, "ms", ours, means, [verdict])


def _cold(world: World, row: Row) -> None:
    names, ready_s = list(world.peers(*PEERS)), []
    alder = world.alder
    taken_ms: dict[str, dict[str, float]] = {name: {} for name in ("alder", *names)}
    for query in NAMES:
        samples: dict[str, list[float]] = {name: [] for name in taken_ms}
        expected = alder.run_query(query)
        for _ in range(world.options.cold_runs):
            ready_s.append(alder.restart())
            alder.plain.execute("SELECT 1").fetchall()
            evict(alder.files())
            seconds, rows = figures.timed_s(lambda query=query: alder.run_query(query))
            results = {"alder": rows}
            samples["alder"].append(seconds * 1e3)
            for name in names:
                seconds, rows = world.reopened(
                    name,
                    lambda folder, name=name, query=query: query_after_restart(name, folder, query),
                )
                samples[name].append(seconds * 1e3)
                results[name] = rows
            for name, rows in results.items():
                if not same(rows, expected):
                    row.differ(name, query, rows, expected)
        for name, values in samples.items():
            taken_ms[name][query] = figures.median(values)
        world.say(f"{query}: {', '.join(f'{n} {t[query]:.0f} ms' for n, t in taken_ms.items())}")
    _compare(row, "cold: ", taken_ms, each=None, mean=0.9)
    start_s = figures.median(ready_s)
    row.compare("restart, until ready", "s", start_s, {}, [at_most("<= 3 s", start_s, 3.0, 1)])
