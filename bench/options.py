"""The command line of `python -m bench.run`: which rows run, with which peers, and how large."""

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
    *(f"T{number}" for number in range(1, 6)),
    *(f"L{number}" for number in (*range(1, 7), 9, 10)),
)


def _size(default: T, meaning: str) -> T:
    """A field of :class:`Options`, with the help of its flag."""
    made: T = field(default=default, metadata={"help": meaning})
    return made


@dataclass(frozen=True, slots=True)
class Options:
    """How large a run is: each field is a flag, and its default that of a full run."""

    events: int = _size(1_000_000, "events of JSONBench for most rows, and for what T5 appends")
    search_events: int = _size(10_000_000, "events of JSONBench for B6 and L5")
    start_events: int = _size(5_000_000, "events of JSONBench for L10")
    query_processes: int = _size(
        -1, "query processes of our servers; -1 for as many as `alder serve` takes by itself"
    )
    load_rounds: int = _size(
        2, "loads of ours and of chdb in B1; other peers load once; and rounds of T1 and T5"
    )
    peer_load_s: float = _size(
        180.0,
        "time for the load of a peer that indexes every field in B6; then it has the first events",
    )
    runs: int = _size(11, "runs of each query of B3, B8 and A3")
    cold_runs: int = _size(3, "restarts per query and system in B5, and starts in L10")
    budget_s: float = _size(
        5.0, "time that one system may spend on one query before it gets fewer runs"
    )
    slot_s: float = _size(10.0, "one uninterrupted stretch of ingest in B4 and B10; three each")
    stream_s: float = _size(60.0, "ingest at 2,000 documents/s in B2")
    peer_stream_s: float = _size(10.0, "the same for each peer")
    step_s: float = _size(8.0, "one step of the search for the highest rate in B2")
    searches: int = _size(40, "conditions per number of terms in B6")
    lookups: int = _size(1000, "documents asked one at a time in B7")
    cluster_by: str = _size(
        "", "paths, as in kind,did, that our segments are ordered by in all rows but B6 and B8"
    )
    ssb_scale: float = _size(1.0, "scale factor of B8: 6 million rows at 1")
    tpch_scale: float = _size(0.1, "scale factor of A3: 600,000 lines of orders at 0.1")
    groups: int = _size(1_000_000, "distinct values in A2, which has four times as many rows")
    upsert_keys: int = _size(1_000_000, "keys in T3, and as many upserts")
    parquet_events: int = _size(10_000_000, "events of JSONBench in the Parquet file of T5")
    live_s: float = _size(60.0, "questions at each rate of L1, and beside L4")
    collections: int = _size(1_000, "collections in L9")
    clients_s: float = _size(60.0, "time that the clients of A4 ask; A5 and A7 take about as long")


SHORT: Final = Options(
    events=60_000,
    search_events=120_000,
    start_events=120_000,
    load_rounds=1,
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
)
"""A few minutes, to see that everything works; its figures mean nothing."""


@dataclass(frozen=True, slots=True)
class Arguments:
    """The command line."""

    options: Options
    rows: tuple[str, ...]
    peers: tuple[str, ...]
    beside: Path | None
    scratch: Path | None
    results: Path | None


def parse(arguments: Sequence[str] | None = None) -> Arguments:
    """Reads the command line; a flag wins over --short."""
    parser = argparse.ArgumentParser(
        prog="python -m bench.run",
        description="Measures Alder beside other systems, row by row of one table.",
        epilog="bench/results/README.md says what each row measures.",
    )
    parser.add_argument(
        "--only", default=",".join(ROWS), metavar="ROWS", help="rows to run, as in B3,B6"
    )
    parser.add_argument(
        "--short",
        action="store_true",
        help="small sizes, to see in a few minutes that everything works; figures mean nothing",
    )
    parser.add_argument(
        "--peers", default=",".join(KINDS), help=f"systems to compare with, of {', '.join(KINDS)}"
    )
    parser.add_argument(
        "--beside",
        type=Path,
        metavar="CHECKOUT",
        help="another version to compare with in the rows L, with an environment in its .venv",
    )
    parser.add_argument("--scratch", type=Path, help="keep generated files in this directory")
    for size in fields(Options):
        parser.add_argument(
            f"--{size.name.replace('_', '-')}",
            type=type(size.default),
            metavar="N" if isinstance(size.default, int | float) else "PATHS",
            help=f"{size.metadata['help']} ({size.default or 'none'})",
        )
    parser.add_argument(
        "--results",
        type=Path,
        help="folder for each row's JSON (bench/results; nowhere with --short)",
    )
    given = parser.parse_args(arguments)
    chosen = tuple(name.strip().upper() for name in given.only.split(","))
    if unknown := sorted(set(chosen) - set(ROWS)):
        parser.error(f"there is no row {', '.join(unknown)}; there are {', '.join(ROWS)}")
    peers = tuple(name.strip() for name in given.peers.split(","))
    if unknown := sorted(set(peers) - set(KINDS)):
        parser.error(f"there is no peer {', '.join(unknown)}; there are {', '.join(KINDS)}")
    sizes = {size.name: getattr(given, size.name) for size in fields(Options)}
    changes = {name: value for name, value in sizes.items() if value is not None}
    options = replace(SHORT if given.short else Options(), **changes)
    rows = tuple(name for name in ROWS if name in chosen)
    results = given.results or (None if given.short or given.beside else RESULTS)
    return Arguments(options, rows, peers, given.beside, given.scratch, results)
