"""Loads ten kinds of JSON, to show that no kind is much slower than the others."""

import os
import shutil
import subprocess
import sys
import time
from collections import defaultdict
from collections.abc import Mapping
from functools import partial
from pathlib import Path
from statistics import geometric_mean
from typing import Final

from bench import figures
from bench.generators import json_kinds
from bench.harness.alder import Alder, await_rows
from bench.harness.commits import ROOT
from bench.harness.memory import Peak
from bench.harness.versions import OTHER, OURS, checkouts
from bench.report import Row, at_least
from bench.world import World

_REGULAR: Final = "regular"
_ALL: Final = "geometric mean"
_PEERS: Final = ("duckdb typed", "chdb")
_WAYS: Final = ("from a file", "by `alder ingest`")
_LONG_SHARE: Final = 5
"""Events with long strings are about this many times as large, so a load has fewer of them."""


def load(world: World) -> Row:
    """Loads each kind into a new server until it is visible, with the versions taking turns."""
    row = Row("load-json-kinds", "load ten kinds of JSON until they are visible")
    runs: dict[tuple[str, str], dict[str, list[float]]] = defaultdict(lambda: defaultdict(list))
    for kind in json_kinds.KINDS:
        events = world.options.kind_events // (_LONG_SHARE if kind == "long strings" else 1)
        file, turns = _file(world, kind, events), [*checkouts(world).items()]
        for _ in range(world.options.load_rounds):
            turns.reverse()
            for way in _WAYS:
                for version, checkout in turns:
                    taken_s, peak_mb = _loaded(world, checkout, way, file, events)
                    runs[way, version][kind].append(events / taken_s)
                    runs["peak", version][kind].append(peak_mb)
        for name in _PEERS:
            if peer := world.fresh_peer(name, world.scratch / "peer"):
                try:
                    taken_s, _ = figures.timed_s(partial(peer.load, file))
                    runs[_WAYS[0], name][kind].append(events / taken_s)
                except Exception as error:  # noqa: BLE001 - each peer has errors of its own
                    cause = str(error).rpartition(": ")[2]
                    row.notes.append(f"{name} could not load {kind}, and has no mean: {cause}")
                peer.close()
                shutil.rmtree(world.scratch / "peer")
    for way in (*_WAYS, "peak"):
        chosen = max if way == "peak" else figures.median
        found = {
            name: _with_mean({kind: chosen(values) for kind, values in own.items()})
            for (measure, name), own in runs.items()
            if measure == way
        }
        for kind, ours in found.pop(OURS).items():
            others = {name: own[kind] for name, own in found.items() if kind in own}
            if way == "peak":
                row.compare(f"peak memory (PSS), {kind}", "MB", ours, others)
                continue
            limit = {_REGULAR: 1.3, _ALL: 2}.get(kind) if OTHER in others else None
            verdicts = [at_least(f">= {limit} x", ours, others[OTHER], limit)] if limit else []
            row.compare(f"{way}, {kind}", "events/s", ours, others, verdicts)
    row.notes.append("`alder ingest` includes the start of the command and the write to the log")
    return row


def _file(world: World, kind: str, events: int) -> Path:
    return json_kinds.write(world.files / "json-kinds", kind, events, world.options.data_seed)


def _with_mean(by_kind: Mapping[str, float]) -> dict[str, float]:
    is_whole = by_kind.keys() == json_kinds.KINDS.keys()
    return {**by_kind, _ALL: geometric_mean(by_kind.values())} if is_whole else dict(by_kind)


def _environment(checkout: Path) -> dict[str, str]:
    paths = filter(None, [str(checkout), os.environ.get("PYTHONPATH")])
    return os.environ | {"PYTHONPATH": os.pathsep.join(paths)}


def _loaded(
    world: World, checkout: Path | None, way: str, file: Path, events: int
) -> tuple[float, float]:
    """The seconds until a file is visible, and the peak megabytes until the server is idle."""
    alder = Alder(world.scratch / "kinds", checkout)
    try:
        alder.await_idle()
        os.sync()  # Otherwise this load would wait for the writes of the one before.
        with Peak(alder.pid) as peak:
            begun_s = time.perf_counter()
            if way == _WAYS[0]:
                alder.plain.create_collection("events", source_urls=[f"file://{file}"])
            else:
                alder.plain.create_collection("events")
                command = [sys.executable, "-P", "-m", "alder", "ingest", "events", str(file)]
                command += ["--wait", "--server", alder.target]
                environment = _environment(checkout or ROOT)
                subprocess.run(command, env=environment, check=True, capture_output=True)
            await_rows(alder.plain, "events", events)
            taken_s = time.perf_counter() - begun_s
            alder.await_idle()
        return taken_s, peak.pss_bytes / 1e6
    finally:
        alder.stop()
        shutil.rmtree(world.scratch / "kinds")
