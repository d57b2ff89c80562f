"""Options of `python -m bench.run`: the rows to run, the peers, and the data sizes."""

import argparse
from collections.abc import Sequence
from dataclasses import dataclass, field, fields, replace
from pathlib import Path
from typing import Final, TypeVar

from bench.peers.kinds import KINDS

T = TypeVar("T")
RESULTS: Final = Path(__file__).parent / "results"
ROWS: Final = (
    *(f"B{number}" for number in range(1, 12)),
    *(f"A{number}" for number in range(1, 8)),
    *(f"T{number}" for number in range(1, 11)),
    *(f"L{number}" for number in (*range(1, 7), 9, 10, 11)),
    *(f"S{number}" for number in range(1, 12)),
)


def _size(default: T, meaning: str) -> T:
    """Defines a field of :class:`Options` with the help text of its flag."""
    made: T = field(default=default, metadata={"help": meaning})
    return made


@dataclass(frozen=True, slots=True)
class Options:
    """The sizes and durations of a run. Each field is a flag; the defaults give a full run."""

    events: int = _size(1_000_000, "JSONBench events in most rows, and rows appended in T5")
    search_events: int = _size(10_000_000, "JSONBench events for B6 and L5")
    start_events: int = _size(5_000_000, "JSONBench events for L10")
    query_processes: int = _size(
        -1, "query processes of each Alder server; -1 uses the default of `alder serve`"
    )
    load_rounds: int = _size(
        2, "loads by Alder and chdb in B1 (other peers load once), and rounds of T1, T5, T9, T10"
    )
    peer_load_s: float = _size(
        180.0,
        "seconds after which a peer that indexes every field stops loading in B6",
    )
    runs: int = _size(11, "runs of each query of B3, B8 and A3")
    cold_runs: int = _size(3, "restarts per query and system in B5, and restarts in L10, S10, S11")
    budget_s: float = _size(
        5.0, "seconds that a system may spend on one query before its remaining runs are skipped"
    )
    slot_s: float = _size(10.0, "seconds of each of the three ingest periods in B4 and B10")
    stream_s: float = _size(60.0, "seconds of ingest into Alder at 2,000 documents/s in B2")
    peer_stream_s: float = _size(10.0, "seconds of ingest into each peer in B2")
    step_s: float = _size(8.0, "seconds per step of the search for the highest rate in B2")
    searches: int = _size(40, "different filters for each number of terms in B6")
    lookups: int = _size(1000, "single-document lookups in B7")
    cluster_by: str = _size(
        "", "paths to sort the shared JSONBench collection by, such as kind,did"
    )
    ssb_scale: float = _size(1.0, "scale factor of B8: 6 million rows at 1")
    tpch_scale: float = _size(0.1, "scale factor of A3: 600,000 line items at 0.1")
    groups: int = _size(1_000_000, "distinct values in A2, which has four times as many rows")
    upsert_keys: int = _size(1_000_000, "number of keys, and of upserts, in T3")
    parquet_events: int = _size(10_000_000, "JSONBench events in the Parquet file of T5")
    live_s: float = _size(60.0, "seconds per rate in L1; also sets the duration of L3, L4, L9, L11")
    collections: int = _size(1_000, "collections in L9")
    subscribers: int = _size(1_000, "subscribers in L11")
    clients_s: float = _size(60.0, "seconds of queries in A4; also scales A5, A7 and L6")
    web_rows: int = _size(4_000_000, "page views in S1, S8 and T6")
    order_events: int = _size(5_000_000, "events in S2, S5, S9 and T6")
    log_lines: int = _size(5_000_000, "log lines in S3")
    scan_tpch_scale: float = _size(1.0, "scale factor of S4: 6 million line items at 1")
    list_documents: int = _size(1_000_000, "carts, and traces, in S6 and S7")
    rollup_events: int = _size(20_000_000, "events in S10")
    explore_events: int = _size(10_000_000, "log lines in S11")
    data_seed: int = _size(1, "seed of the tables of the S rows except S4")
    literal_seed: int = _size(1, "seed of the literals in the statements of the S rows except S4")
    statements: str = _size("", "statements to run in S1 to S4 and S6, such as top_pages,rereads")
    each_statement: bool = _size(
        False, "print the times of each statement of S1 to S4 and S6, by ratio"
    )
    restart_each: bool = _size(
        False, "restart before each statement of S1 to S4 and S6, not only once"
    )
    serve_arguments: str = _size("", "more arguments for `alder serve` in the S rows")


SHORT: Final = Options(
    events=60_000,
    search_events=120_000,
    start_events=120_000,
    load_rounds=1,
    subscribers=100,
    peer_load_s=10.0,
    runs=3,
    cold_runs=1,
    budget_s=0.5,
    slot_s=2.0,
    stream_s=4.0,
    peer_stream_s=2.0,
    step_s=2.0,
    searches=6,
    lookups=100,
    ssb_scale=0.02,
    tpch_scale=0.01,
    groups=20_000,
    upsert_keys=60_000,
    parquet_events=60_000,
    live_s=3.0,
    collections=40,
    clients_s=3.0,
    web_rows=20_000,
    order_events=50_000,
    log_lines=50_000,
    list_documents=10_000,
    rollup_events=200_000,
    explore_events=50_000,
    scan_tpch_scale=0.01,
)
"""Sizes for a smoke test that takes a few minutes. Its figures are meaningless."""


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
        epilog="bench/results/README.md says what each row measures.",
    )
    parser.add_argument(
        "--only", default=",".join(ROWS), metavar="ROWS", help="rows to run, such as B3,B6"
    )
    parser.add_argument(
        "--short",
        action="store_true",
        help="run a smoke test with small sizes; its figures are meaningless",
    )
    parser.add_argument(
        "--peers", default=",".join(KINDS), help=f"systems to compare with: {', '.join(KINDS)}"
    )
    parser.add_argument(
        "--beside",
        type=Path,
        metavar="CHECKOUT",
        help="another checkout, with its own .venv, to compare with in S7 and L rows but L5, L9",
    )
    parser.add_argument(
        "--scratch",
        type=Path,
        help="keep generated files, and the loaded tables of the S rows, in this directory",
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
    chosen = tuple(name.strip().upper() for name in given.only.split(","))
    if unknown := sorted(set(chosen) - set(ROWS)):
        parser.error(f"unknown row {', '.join(unknown)}; choose from {', '.join(ROWS)}")
    peers = tuple(name.strip() for name in given.peers.split(","))
    if unknown := sorted(set(peers) - set(KINDS)):
        parser.error(f"unknown peer {', '.join(unknown)}; choose from {', '.join(KINDS)}")
    sizes = {size.name: getattr(given, size.name) for size in fields(Options)}
    changes = {name: value for name, value in sizes.items() if value is not None}
    options = replace(SHORT if given.short else Options(), **changes)
    rows = tuple(name for name in ROWS if name in chosen)
    partial = given.short or given.beside or given.statements
    results = given.results or (None if partial else RESULTS)
    return Arguments(options, rows, peers, given.beside, given.scratch, results)
