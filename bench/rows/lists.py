"""Documents with lists of objects. Alder loads JSON, and DuckDB has typed structs."""

import statistics
from typing import Final

from bench.generators import lists as data
from bench.harness.tables import Tables
from bench.queries import lists as queries
from bench.report import Row, at_most
from bench.rows import scans
from bench.rows.scans import FIRST, HOT, Measured
from bench.world import World

LOOKUP_VALUES: Final = 9
LOOKUP_RATIO_MAX: Final = 3.0


def statements(world: World) -> Row:
    """Aggregates and filters over members, and lookups of rare values."""
    documents, loaded = world.options.list_documents, _tables(world)
    row = Row("lists", f"lists of objects, {documents:,} carts and as many traces")
    chosen = queries.statements(documents, world.options.literal_seed)
    limits = {(HOT, "duckdb"): 2.0, (FIRST, "duckdb"): 3.0}
    scans.compare(world, row, loaded, chosen, limits, chdb=False)
    row.notes.append(
        "DuckDB runs unnest in a select list and EXISTS as list_filter, its fast forms"
    )
    if not world.options.statements:
        _lookups(world, row, loaded)
    return row


def _tables(world: World) -> Tables:
    documents, seed = world.options.list_documents, world.options.data_seed
    folder = world.files / f"lists-{documents}-seed{seed}"
    files = data.write(folder / "parquet", documents, seed)
    return Tables(folder, files, {}, data.as_json(files), queries.without_lateral_joins)


def _lookups(world: World, row: Row, loaded: Tables) -> None:
    """Looks up each value once, and compares the medians for members and for top-level fields."""
    measured = {name: Measured() for name in queries.LOOKUPS}
    with scans.started(world, loaded, Measured(), chdb=False) as systems:
        values = systems["duckdb"](queries.rare_values(LOOKUP_VALUES, world.options.literal_seed))
        for index, (literals,) in enumerate(values):
            for name, template in queries.LOOKUPS.items():
                sql = template.format(**literals)
                scans.measure(row, measured[name], systems, f"{name} {index}", sql, hot_runs=0)
    medians = {
        name: {system: statistics.median(ms.values()) for system, ms in one.ms[FIRST].items()}
        for name, one in measured.items()
    }
    for name, field in queries.TOP_LEVEL.items():
        peers, top_level = medians[name], medians[field].get("alder")
        if (ours := peers.pop("alder", None)) and top_level:
            target = f"<= {LOOKUP_RATIO_MAX:g} x top-level field"
            verdict = at_most(target, ours, top_level, LOOKUP_RATIO_MAX)
            peers["top-level field"] = top_level
            row.compare(f"rare {name}, median of {len(values)}", "ms", ours, peers, [verdict])
