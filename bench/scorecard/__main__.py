"""Compares this checkout with an earlier commit, and prints one table of ratios."""

import argparse
import io
import shutil
import subprocess
import sys
import tarfile
import tempfile
import time
from collections import defaultdict
from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import Final

from bench.harness.alder import Alder
from bench.scorecard.table import format_table
from bench.scorecard.workloads import WORKLOADS, Files, write_files

LAST_RELEASE: Final = "e8fd053"
_ROOT: Final = Path(__file__).parents[2]


def main() -> None:
    """Runs rounds until the next one would exceed the time limit."""
    parser = argparse.ArgumentParser(prog="python -m bench.scorecard", description=__doc__)
    parser.add_argument("--beside", default=LAST_RELEASE, metavar="COMMIT", help="(%(default)s)")
    parser.add_argument("--minutes", type=float, default=12, help="the time limit (%(default)s)")
    given = parser.parse_args()
    deadline_s = time.monotonic() + given.minutes * 60
    with tempfile.TemporaryDirectory(prefix="alder-scorecard-") as name:
        scratch = Path(name)
        earlier = _unpack(given.beside, scratch / "earlier")
        checkouts, files = [_ROOT, earlier], write_files(scratch)
        samples = {one: defaultdict[str, list[float]](list) for one in checkouts}
        for checkout in checkouts:
            _compile(checkout)
        longest_s = 0.0
        while not longest_s or time.monotonic() + 1.1 * longest_s < deadline_s:
            begun_s = time.monotonic()
            for checkout, measure, value in _run_round(checkouts, files, scratch / "servers"):
                samples[checkout][measure].append(value)
            longest_s = max(longest_s, taken_s := time.monotonic() - begun_s)
            print(f"a round took {taken_s:.0f} s", file=sys.stderr)
            checkouts.reverse()
    print(format_table(samples[_ROOT], samples[earlier], given.beside))


def _unpack(commit: str, folder: Path) -> Path:
    """Extracts a commit, which runs with this environment's packages."""
    packed = subprocess.check_output(["git", "archive", commit], cwd=_ROOT)
    with tarfile.open(fileobj=io.BytesIO(packed)) as archive:
        archive.extractall(folder, filter="data")
    (folder / ".venv").symlink_to(sys.prefix)
    return folder


def _compile(checkout: Path) -> None:
    """Otherwise one version's first round would pay for its bytecode and its compiled loops."""
    packages = [str(one.parent) for one in checkout.glob("*/__init__.py")]
    subprocess.run([sys.executable, "-m", "compileall", "-q", "-j0", *packages], check=True)
    if (checkout / "leaf/compiled/compiler.py").exists():
        subprocess.run([sys.executable, "-m", "leaf.compiled.compiler"], cwd=checkout, check=True)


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
