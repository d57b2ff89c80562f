"""Loads the same rows from a few files and from very many, and then queries them."""

import shutil
import statistics
import time
from pathlib import Path
from typing import Final, NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq

from bench.harness.alder import SEAL_ROWS, Alder, await_rows, await_settled
from bench.report import Row, at_most
from bench.world import World

ROWS: Final = 1_000_000
FEW: Final = 4
_PER_FOLDER: Final = 25
_ROUNDS: Final = 1_000
_QUERIES: Final = {
    "one row": "SELECT page FROM events WHERE id = {}",
    "GROUP BY": "SELECT page, count(*) FROM events WHERE id > {} GROUP BY ALL",
}


class Loaded(NamedTuple):
    """A server with the rows, and the CPU time that loading them took."""

    alder: Alder
    cpu_s: float


def load(world: World) -> Row:
    """Compares the cost of a load, and of later queries, by the number of files."""
    many = world.options.many_files
    row = Row("many-files", f"load {ROWS:,} rows from {many:,} Parquet files in Hive's layout")
    servers: dict[int, Loaded] = {}
    try:
        for files in (FEW, many // 10, many):
            servers[files] = _load(world, files)
        few, tenth, most = servers.values()
        verdict = at_most("<= 12 x", most.cpu_s, tenth.cpu_s, 12)
        others = {"a tenth of the files": tenth.cpu_s, f"{FEW} files": few.cpu_s}
        row.compare("CPU of the load", "s", most.cpu_s, others, [verdict])
        row.compare("CPU per file", "ms", (most.cpu_s - few.cpu_s) / many * 1e3)
        for name, query in _QUERIES.items():
            ours, base = _mean_ms([most.alder, few.alder], query)
            verdict = at_most("<= 1.2 x", ours, base, 1.2)
            row.compare(f"query: {name}", "ms", ours, {f"{FEW} files": base}, [verdict])
    finally:
        for files, loaded in servers.items():
            loaded.alder.stop()
            shutil.rmtree(world.scratch / f"files-{files}")
    row.notes.append("queries: the mean of new values, in turns on one server for each load")
    return row


def _load(world: World, files: int) -> Loaded:
    folder = _write(world.files / f"many-files-{files}", files)
    alder = world.new_alder(world.scratch / f"files-{files}")
    try:
        alder.await_idle()
        before_s = alder.processor_s()
        alder.plain.create_collection("events", source_urls=[f"file://{folder}"])
        await_rows(alder.plain, "events", ROWS, 0.5)
        cpu_s = alder.processor_s() - before_s
        await_settled(alder.plain, "events", SEAL_ROWS)
    except BaseException:
        alder.stop()
        raise
    return Loaded(alder, cpu_s)


def _write(folder: Path, files: int) -> Path:
    if not (folder / "_SUCCESS").exists():
        for number, ids in enumerate(np.array_split(np.arange(ROWS), files)):
            path = folder / f"hour={number // _PER_FOLDER}" / f"part-{number:06}.parquet"
            path.parent.mkdir(parents=True, exist_ok=True)
            pq.write_table(pa.table({"id": ids, "page": ids % 50}), path)
        (folder / "_SUCCESS").touch()
    return folder


def _mean_ms(servers: list[Alder], query: str) -> list[float]:
    """The mean includes the queries that meet a search for new files."""
    taken: list[list[float]] = [[] for _ in servers]
    for number in range(_ROUNDS):
        for alder, own in zip(servers, taken, strict=True):
            begun_s = time.perf_counter()
            alder.memoising.execute(query.format(number * 97)).fetchall()
            own.append(time.perf_counter() - begun_s)
    return [statistics.mean(own[_ROUNDS // 10 :]) * 1e3 for own in taken]
