"""The results of a benchmark row, printed as a table and saved as JSON.

Every comparison is a ratio of two figures from the same run. The report always includes failed
rows, peers that could not run, and wrong results.
"""

import json
import os
import platform
import shlex
import subprocess
import sys
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, field
from datetime import UTC, datetime
from importlib.metadata import PackageNotFoundError, version
from pathlib import Path
from typing import Final

import psutil
from rich.console import Console
from rich.markup import escape
from rich.table import Table

_PACKAGES: Final = (
    "duckdb", "pyarrow", "grpcio", "rocksdict", "numpy", "chdb", "tantivy", "psycopg",
)  # fmt: skip

_WORDS: Final[Mapping[bool | None, str]] = {True: "met", False: "missed", None: "reported"}
_COLOURED: Final = {**_WORDS, True: "[green]met", False: "[red]missed"}
_UNCOMPARED: Final = "some targets were not checked because their peer did not run"


@dataclass(frozen=True, slots=True)
class Verdict:
    """A figure compared with its target. ``met`` is None if the figure is only reported."""

    target: str
    value: float
    met: bool | None


@dataclass(frozen=True, slots=True)
class Line:
    """One measurement: Alder's value, each peer's value, and the verdicts on its targets."""

    what: str
    unit: str
    ours: float | None
    peers: Mapping[str, float] = field(default_factory=dict)
    verdicts: Sequence[Verdict] = ()


@dataclass(slots=True)
class Row:
    """The results of one benchmark."""

    name: str
    work: str
    lines: list[Line] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)
    errors: list[str] = field(default_factory=list)

    def compare(
        self,
        what: str,
        unit: str,
        ours: float | None,
        peers: Mapping[str, float] | None = None,
        verdicts: Sequence[Verdict | None] = (),
    ) -> None:
        """Adds a line. A verdict of None means that a peer is missing, which is an error."""
        found = [verdict for verdict in verdicts if verdict is not None]
        if len(found) < len(verdicts) and _UNCOMPARED not in self.errors:
            self.errors.append(_UNCOMPARED)
        self.lines.append(Line(what, unit, ours, dict(peers or {}), found))

    def differ(self, name: str, what: str, got: object, expected: object) -> None:
        """Records an error for a system that returned a wrong result."""
        self.errors.append(f"{name}: {what} returned {got!s:.200}, expected {expected!s:.200}")


def at_most(target: str, ours: float, theirs: float | None, limit: float) -> Verdict | None:
    """Checks that Alder's figure is at most ``limit`` times the peer's. None without a peer."""
    return None if theirs is None else Verdict(target, ours / theirs, ours / theirs <= limit)


def at_least(target: str, ours: float, theirs: float | None, limit: float) -> Verdict | None:
    """Checks that Alder's figure is at least ``limit`` times the peer's. None without a peer."""
    return None if theirs is None else Verdict(target, ours / theirs, ours / theirs >= limit)


def machine() -> dict[str, object]:
    """Describes the machine and the versions of the software on it."""
    versions = {"python": platform.python_version()}
    for name in _PACKAGES:
        try:
            versions[name] = version(name)
        except PackageNotFoundError:
            versions[name] = "not installed"
    return {
        "processor": _processor(),
        "cores": os.cpu_count(),
        "memory_gib": round(psutil.virtual_memory().total / (1 << 30)),
        "system": f"{platform.system()} {platform.release()}",
        "versions": versions,
        "alder": commit(Path(__file__).parents[1]),
        "load_average_before": os.getloadavg(),
    }


def commit(checkout: Path) -> str:
    """The checkout's commit, with ``-dirty`` if it has changes other than results and prose."""

    def git(*arguments: str) -> str:
        ran = subprocess.run(["git", *arguments], cwd=checkout, capture_output=True, text=True)
        return ran.stdout.strip()

    changes = git(
        "status", "--porcelain", "--untracked-files=no", "--", ":!bench/results", ":!*.md"
    )
    return git("describe", "--always") + ("-dirty" if changes else "")


def save(folder: Path, row: Row, about: Mapping[str, object], seconds: float) -> None:
    """Writes the row's result file, such as ``load-json.json``."""
    folder.mkdir(parents=True, exist_ok=True)
    record = {
        **asdict(row),
        "finished": datetime.now(UTC).isoformat(timespec="seconds"),
        "seconds": round(seconds),
        "command": f"python -m bench.run {shlex.join(sys.argv[1:])}".strip(),
        "machine": about,
    }
    path = folder / f"{row.name}.json"
    path.write_text(json.dumps(record, indent=2) + "\n")


def show(rows: Sequence[Row], missing: Mapping[str, str], console: Console) -> None:
    """Prints the results table, followed by missing peers, errors and notes."""
    table = Table("", "measure", "Alder", "compared with", "target", "ratio", "", show_lines=True)
    for row in rows:
        table.add_row(row.name, f"[bold]{escape(row.work)}", "", "", "", "", "")
        for line in row.lines:
            table.add_row("", *cells(line, _COLOURED))
    console.print(table)
    for name, why in missing.items():
        console.print(f"[bold yellow]{name} did not run:[/] {escape(why)}")
    for row in rows:
        for error in row.errors:
            console.print(f"[bold red]{row.name}:[/] {escape(error)}")
        for note in row.notes:
            console.print(f"[dim]{row.name}: {escape(note)}")


def cells(line: Line, words: Mapping[bool | None, str] = _WORDS) -> list[str]:
    """Formats a line as table cells: measure, Alder, peers, targets, ratios and verdicts.

    ``words`` maps ``Verdict.met`` to its label.
    """
    ours = "" if line.ours is None else f"{_figure(line.ours)} {line.unit}".strip()
    peers = "\n".join(f"{name} {_figure(value)}" for name, value in line.peers.items())
    targets = "\n".join(verdict.target for verdict in line.verdicts)
    values = "\n".join(f"{verdict.value:.3g}" for verdict in line.verdicts)
    return [line.what, ours, peers, targets, values,
            "\n".join(words[verdict.met] for verdict in line.verdicts)]  # fmt: skip


def _figure(value: float) -> str:
    return f"{value:,.0f}" if abs(value) >= 1000 else f"{value:.3g}"


def _processor() -> str:
    for line in Path("/proc/cpuinfo").read_text().splitlines():
        if line.startswith("model name"):
            return line.partition(":")[2].strip()
    return platform.machine()
