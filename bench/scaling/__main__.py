"""Prints the CPU time, calls and bytes of each role, for the same work on more and more leaves."""

import argparse
import os
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Final

from alder.client.connection import connect
from bench.harness import call_plain_paths
from bench.harness.cluster import cluster
from bench.harness.commits import ROOT, precompile, unpack
from bench.scaling.meter import ROLES, Meter, Usage
from bench.scaling.relays import Relays
from bench.scaling.workloads import WORKLOADS, Bench, load_events

_ISOLATED: Final = "ALDER_BENCH_ISOLATED"
_COLUMNS: Final = (
    "Work", "Leaves", "Version", "CPU, ms", *ROLES, "Requests to leaves", "to others",
    "Bytes to leaves", "from leaves", "Wall, ms",
)  # fmt: skip


def main() -> None:
    """Measures each number of leaves in a new cluster."""
    parser = argparse.ArgumentParser(prog="python -m bench.scaling", description=__doc__)
    add = parser.add_argument
    add("--leaves", default="1,2,4,8", help="(%(default)s)")
    add("--only", default="queries,appends", help=f"some of {','.join(WORKLOADS)} (%(default)s)")
    add("--beside", metavar="COMMIT", help="also measure this commit")
    add("--delay-ms", type=float, default=0, help="add to each round trip, in a network namespace")
    add("--repeats", type=int, default=400, help="runs of each small query (%(default)s)")
    add("--actions", type=int, default=2_000_000, help="rows for per-user (%(default)s)")
    add("--collections", type=int, default=500, help="collections for idle (%(default)s)")
    given = parser.parse_args()
    if given.delay_ms and _ISOLATED not in os.environ:
        inner = ["sh", "-c", 'ip link set lo up && exec "$@"', "-", *sys.orig_argv]
        command = ["unshare", "--map-root-user", "--net", *inner]
        sys.exit(subprocess.call(command, env={**os.environ, _ISOLATED: "1"}))
    with tempfile.TemporaryDirectory(prefix="alder-scaling-") as name:
        checkouts = {"this": ROOT}
        if given.beside:
            call_plain_paths()
            checkouts[given.beside] = unpack(given.beside, Path(name, "earlier"))
            precompile(checkouts[given.beside])
        print(f"| {' | '.join(_COLUMNS)} |\n{'|---' * len(_COLUMNS)}|")
        for leaves in map(int, given.leaves.split(",")):
            for version, checkout in checkouts.items():
                folder = Path(name, f"{leaves}-{version}")
                for work, usage in _measure(folder, checkout, leaves, given):
                    cells = [work, str(leaves), version, *_cells(usage)]
                    print(f"| {' | '.join(cells)} |", flush=True)


def _measure(
    folder: Path, checkout: Path, leaves: int, given: argparse.Namespace
) -> Iterator[tuple[str, Usage]]:
    with (
        closing(Relays(given.delay_ms / 1e3)) as relays,
        cluster(folder, leaves, checkout=checkout, relay=relays.add) as target,
        connect(target, timeout_s=300) as connection,
    ):
        meter = Meter(str(folder), relays)
        bench = Bench(connection, meter, leaves, given.repeats, given.actions, given.collections)
        load_events(bench)
        meter.measure_idle()  # The first includes the end of the nodes' start.
        meter.measure_idle()
        for name in given.only.split(","):
            yield from WORKLOADS[name](bench)


def _cells(usage: Usage) -> list[str]:
    amounts = {key: usage.amounts.get(("leaf", key), 0.0) for key in ("calls", "received", "sent")}
    cpu_s = [usage.total("cpu_s"), *(usage.amounts[role, "cpu_s"] for role in ROLES)]
    return [
        *(f"{1e3 * one:.2f}" for one in cpu_s),
        f"{amounts['calls']:.1f}",
        f"{usage.total('calls') - amounts['calls']:.1f}",
        f"{amounts['received']:,.0f}",
        f"{amounts['sent']:,.0f}",
        f"{1e3 * usage.wall_s:.1f}",
    ]


if __name__ == "__main__":
    main()
