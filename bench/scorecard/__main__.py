"""Compares this checkout with an earlier commit, and prints one table of ratios."""

import argparse
import shutil
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import Final

from bench.harness import call_plain_paths
from bench.harness.alder import Alder
from bench.harness.commits import ROOT, precompile, unpack
from bench.scorecard.table import format_table
from bench.scorecard.workloads import WORKLOADS, Files, write_files

LAST_RELEASE: Final = "1df43e0"


def main() -> None:
    """Runs pairs of rounds until the next pair would exceed the time limit.

    The server that loads first is slower, so each checkout must be first equally often.
    """
    parser = argparse.ArgumentParser(prog="python -m bench.scorecard", description=__doc__)
    parser.add_argument("--beside", default=LAST_RELEASE, metavar="COMMIT", help="(%(default)s)")
    parser.add_argument("--minutes", type=float, default=12, help="the time limit (%(default)s)")
    given = parser.parse_args()
    call_plain_paths()
    deadline_s = time.monotonic() + given.minutes * 60
    with tempfile.TemporaryDirectory(prefix="alder-scorecard-") as name:
        scratch = Path(name)
        earlier = unpack(given.beside, scratch / "earlier")
        checkouts, files = [ROOT, earlier], write_files(scratch)
        samples = {one: defaultdict[str, list[float]](list) for one in checkouts}
        for checkout in checkouts:
            precompile(checkout)
        longest_s = 0.0
        while not longest_s or time.monotonic() + 1.1 * longest_s < deadline_s:
            begun_s = time.monotonic()
            for order in (checkouts, checkouts[::-1]):
                for checkout, measure, value in _run_round(order, files, scratch / "servers"):
                    samples[checkout][measure].append(value)
            longest_s = max(longest_s, taken_s := time.monotonic() - begun_s)
            print(f"two rounds took {taken_s:.0f} s", file=sys.stderr)
    print(format_table(samples[ROOT], samples[earlier], given.beside))


def _run_round(
    checkouts: Sequence[Path], files: Files, folder: Path
) -> Iterator[tuple[Path, str, float]]:
    """Starts an empty server from each checkout, and lets them take turns at every workload."""
    with ExitStack() as stack:
        stack.callback(shutil.rmtree, folder)
        servers = {}
        for number, checkout in enumerate(checkouts):
            servers[checkout] = Alder(folder / str(number), checkout)
            stack.callback(servers[checkout].stop)
        for workload, turns in WORKLOADS:
            for turn in range(turns):
                for checkout, alder in servers.items():
                    for one in servers.values():
                        one.await_idle()
                    yield from ((checkout, *sample) for sample in workload(alder, files, turn))


if __name__ == "__main__":
    main()
