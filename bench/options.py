"""Options of `python -m bench.run`: the rows to run, the peers, and the data sizes."""

import argparse
from collections.abc import Sequence
from dataclasses import dataclass, field, fields, replace
from pathlib import Path
from typing import Final

from bench.peers.kinds import KINDS

RESULTS: Final = Path(__file__).parent / "results"
ROWS: Final = (
    "live-mix", "load-json", "disk-usage", "lookups", "aggregations", "overload", "live-queries",
    "freshness", "application", "subscriptions", "moving-dashboard", "rollups",
    "selective-filters", "selective-queries", "query-forms", "rare-words", "postgres-protocol",
    "web-analytics", "orders", "joins", "joins-sharded", "lists", "object-storage",
    "load-json-kinds", "load-access-log", "load-shippers", "load-kafka", "upserts", "many-files",
    "postgres-source",
)  # fmt: skip
"""The rows, in the order in which they run and are shown."""
PEERS: Final = (*KINDS, "pinot", "mongodb")
"""The last two run only in `live-mix`."""


def _size[T](default: T, meaning: str) -> T:
    """Defines a field of :class:`Options` with the help text of its flag."""
    made: T = field(default=default, metadata={"help": meaning})
    return made


@dataclass(frozen=True, slots=True)
class Options:
    """The sizes and durations of a run. Each field is a flag; the defaults give a full run.

    With the defaults, all rows together take about an hour on two cores.
    """

    mix_orders: int = _size(2_000_000, "orders that `live-mix` loads first; 1,000 for each tenant")
    mix_seed: int = _size(
        1, "seed of the data, the skew, the updates and the queries of `live-mix`"
    )
    mix_rounds: int = _size(2, "how often `live-mix` runs each system in turn")
    mix_steps: int = _size(3, "steps in which `live-mix` runs all clients beside the stream")
    mix_step_s: float = _size(10.0, "seconds of each step of `live-mix`")
    events: int = _size(1_000_000, "JSONBench events in most rows; lines in `load-access-log`")
    search_events: int = _size(3_000_000, "JSONBench events in `selective-filters`")
    kind_events: int = _size(500_000, "events of each kind in `load-json-kinds`")
    shipper_events: int = _size(200_000, "events in `load-shippers`")
    query_processes: int = _size(
        -1, "query processes of each Alder server; -1 uses the default of `alder serve`"
    )
    load_rounds: int = _size(
        1, "rounds of repeated loads; `load-access-log` and `load-shippers` add two"
    )
    peer_load_s: float = _size(
        30.0,
        "seconds after which a peer that indexes every field stops loading in `selective-filters`",
    )
    runs: int = _size(11, "runs of each query of `aggregations` and `joins-sharded`, and of top-N")
    cold_runs: int = _size(
        2, "restarts in `aggregations` (per query), `rare-words`, `rollups` and `object-storage`"
    )
    budget_s: float = _size(
        3.0, "seconds that a system may spend on one query before its remaining runs are skipped"
    )
    stream_s: float = _size(
        20.0, "seconds of ingest into Alder at 2,000 documents/s in `freshness`"
    )
    peer_stream_s: float = _size(5.0, "seconds of ingest into each peer in `freshness`")
    step_s: float = _size(3.0, "seconds per step of the search for the highest rate in `freshness`")
    searches: int = _size(40, "different filters for each number of terms in `selective-filters`")
    lookups: int = _size(1000, "single-document lookups in `lookups`")
    cluster_by: str = _size(
        "", "paths to sort the shared JSONBench collection by, such as kind,did"
    )
    tpch_scale: float = _size(0.1, "scale factor of `joins-sharded`: 600,000 line items at 0.1")
    upsert_keys: int = _size(200_000, "number of keys, and of upserts, in `upserts`")
    live_s: float = _size(10.0, "seconds per rate in `live-queries`")
    application_events: int = _size(500_000, "events that `application` loads first")
    application_s: float = _size(6.0, "seconds of each phase of `application`")
    many_files: int = _size(20_000, "files in `many-files`, which also loads a tenth")
    subscribers: int = _size(1_000, "subscribers in `subscriptions`")
    subscription_s: float = _size(12.0, "seconds of ingest for each protocol in `subscriptions`")
    clients_s: float = _size(6.0, "seconds of each load in `overload`")
    web_rows: int = _size(4_000_000, "page views in `web-analytics`")
    order_events: int = _size(5_000_000, "events in `orders`")
    log_lines: int = _size(10_000_000, "log lines in `rare-words`")
    scan_tpch_scale: float = _size(1.0, "scale factor of `joins`: 6 million line items at 1")
    list_documents: int = _size(300_000, "carts, and traces, in `lists`")
    window_events: int = _size(10_000_000, "events in `moving-dashboard`")
    rollup_events: int = _size(10_000_000, "events in `rollups`")
    storage_events: int = _size(3_000_000, "JSONBench events in `object-storage`, 145 bytes each")
    storage_disk_mb: int = _size(96, "the leaf's disk limit in `object-storage`")
    narrow_events: int = _size(
        5_000_000, "events in `selective-queries`, which also loads ten times as many"
    )
    form_events: int = _size(500_000, "events in `query-forms`, with a tenant for each 500")
    forms: int = _size(60, "generated forms in `query-forms`")
    form_seed: int = _size(1, "seed of those forms and of their values")
    form_runs: int = _size(15, "timed runs of each form, on each protocol and size")
    form_growth: int = _size(4, "how many times larger the second data set is; 1 leaves it out")
    form_tenants: int = _size(1_000, "the most tenants that are compared with 2; 0 leaves that out")
    single_changes: bool = _size(
        False, "in `query-forms`, run the forms that differ from the base form in one choice"
    )
    data_seed: int = _size(1, "seed of the tables of the ad-hoc rows except `joins`")
    literal_seed: int = _size(
        1, "seed of the literals in the statements of the ad-hoc rows except `joins`"
    )
    statements: str = _size(
        "", "statements of the ad-hoc rows, or forms, to run, such as top_pages,rereads"
    )
    each_statement: bool = _size(
        False, "print the times of each statement of the ad-hoc rows, or form, by ratio"
    )
    restart_each: bool = _size(
        False, "restart before each statement of the ad-hoc rows, not only once"
    )
    serve_arguments: str = _size("", "more arguments for the servers that rows start themselves")


SHORT: Final = Options(
    mix_orders=30_000,
    mix_rounds=1,
    mix_steps=1,
    mix_step_s=1.0,
    events=60_000,
    search_events=120_000,
    kind_events=2_000,
    subscribers=100,
    peer_load_s=10.0,
    runs=3,
    cold_runs=1,
    budget_s=0.5,
    stream_s=4.0,
    peer_stream_s=2.0,
    step_s=2.0,
    searches=6,
    lookups=100,
    tpch_scale=0.01,
    upsert_keys=60_000,
    live_s=3.0,
    application_events=10_000,
    application_s=1.0,
    clients_s=1.0,
    subscription_s=3.0,
    shipper_events=10_000,
    many_files=500,
    web_rows=20_000,
    order_events=50_000,
    log_lines=50_000,
    list_documents=10_000,
    rollup_events=200_000,
    window_events=100_000,
    storage_events=300_000,
    storage_disk_mb=24,
    narrow_events=10_000,
    form_events=10_000,
    forms=24,
    form_runs=5,
    scan_tpch_scale=0.01,
)
"""Sizes for a smoke test. Its figures are meaningless."""


@dataclass(frozen=True, slots=True)
class Arguments:
    """The parsed command line."""

    options: Options
    rows: tuple[str, ...]
    peers: tuple[str, ...]
    beside: Path | None
    scratch: Path | None
    results: Path | None


def parse(arguments: Sequence[str] | None = None) -> Arguments:
    """Parses the command line. Explicit flags override --short."""
    parser = argparse.ArgumentParser(
        prog="python -m bench.run",
        description="Benchmarks Alder against other systems (peers). Each benchmark is one row.",
        epilog="bench/results/README.md says what each row measures. The ad-hoc rows are "
        "web-analytics, orders, joins and lists.",
    )
    parser.add_argument(
        "--only",
        default=",".join(ROWS),
        metavar="ROWS",
        help="rows to run, such as load-json,lookups",
    )
    parser.add_argument(
        "--short",
        action="store_true",
        help="run a smoke test with small sizes; its figures are meaningless",
    )
    parser.add_argument(
        "--peers", default=",".join(PEERS), help=f"systems to compare with: {', '.join(PEERS)}"
    )
    parser.add_argument(
        "--beside",
        type=Path,
        metavar="CHECKOUT",
        help="a commit, or another checkout with its own .venv, for rows that compare versions",
    )
    parser.add_argument(
        "--scratch",
        type=Path,
        help="keep generated files, and the loaded tables of the ad-hoc rows, in this directory",
    )
    for size in fields(Options):
        flag, meaning = f"--{size.name.replace('_', '-')}", size.metadata["help"]
        if size.default is False:
            parser.add_argument(flag, action="store_true", help=meaning)
            continue
        parser.add_argument(
            flag,
            type=type(size.default),
            metavar="N" if isinstance(size.default, int | float) else "TEXT",
            help=f"{meaning} ({size.default or 'none'})",
        )
    parser.add_argument(
        "--results",
        type=Path,
        help="directory for the results (bench/results; not saved with --short, --beside or "
        "--statements)",
    )
    given = parser.parse_args(arguments)
    chosen = [name.strip() for name in given.only.lower().split(",")]
    if unknown := sorted(set(chosen) - set(ROWS)):
        parser.error(f"unknown row {', '.join(unknown)}; choose from {', '.join(ROWS)}")
    peers = tuple(name.strip() for name in given.peers.split(","))
    if unknown := sorted(set(peers) - set(PEERS)):
        parser.error(f"unknown peer {', '.join(unknown)}; choose from {', '.join(PEERS)}")
    sizes = {size.name: getattr(given, size.name) for size in fields(Options)}
    changes = {name: value for name, value in sizes.items() if value is not None}
    options = replace(SHORT if given.short else Options(), **changes)
    rows = tuple(name for name in ROWS if name in chosen)
    partial = given.short or given.beside or given.statements
    results = given.results or (None if partial else RESULTS)
    return Arguments(options, rows, peers, given.beside, given.scratch, results)
