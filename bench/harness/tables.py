"""Parquet tables loaded into Alder, DuckDB and chDB, each in a folder that later runs reuse.

Opening a system starts it with empty caches. If its folder does not hold a finished load, it
is loaded first.
"""

import re
import shutil
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import closing, contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

import duckdb
import pyarrow.parquet as pq

from bench.harness.alder import MERGED_S, SEAL_ROWS_MIN, Alder, await_settled
from bench.harness.loads import Cost, load_cost
from bench.peers.base import Rows
from bench.peers.chdb import ChDb

Run = Callable[[str], Rows]
"""Runs a statement, which is written in Alder's SQL, and returns all its rows."""
LOADED: Final = "loaded"
"""The file that marks a finished load in a system's folder."""
_CLICKHOUSE_NAMES: Final = {
    "arg_max": "argMax",
    "contains": "position",
    "list_contains": "has",
    "list_has_all": "hasAll",
    "strlen": "length",
    "unnest": "arrayJoin",
}


@dataclass(frozen=True, slots=True)
class Tables:
    """Parquet files by table name, and the folder for the systems that load them.

    ``sort_keys`` has ClickHouse's sort keys, which are the order of the files. Alder loads a table
    from ``json_files`` if it is there. ``for_duckdb`` rewrites a statement to the form that DuckDB
    runs fastest. Loads add their costs to the two lists, which stay empty if folders are reused.
    """

    folder: Path
    files: Mapping[str, Path]
    sort_keys: Mapping[str, str] = field(default_factory=dict)
    json_files: Mapping[str, Path] = field(default_factory=dict)
    for_duckdb: Callable[[str], str] = str
    alder_loads: list[Cost] = field(default_factory=list)
    duckdb_load_s: list[float] = field(default_factory=list)


@contextmanager
def alder(tables: Tables, start: Callable[[Path], Alder]) -> Iterator[Alder]:
    """Yields a server with one shard per table, whose segments are sealed and merged."""

    def load(folder: Path) -> None:
        server = start(folder)
        try:
            server.await_idle()
            counts = {name: pq.read_metadata(file).num_rows for name, file in tables.files.items()}
            tables.alder_loads.append(
                load_cost(server, {**tables.files, **tables.json_files}, counts)
            )
            # Small tables are sealed only after a pause, and are not part of the cost.
            for table in tables.files:
                await_settled(server.plain, table, SEAL_ROWS_MIN, 1.0)
            server.await_idle()
        finally:
            server.stop()

    server = start(_loaded(tables.folder / "alder", load))
    try:
        yield server
    finally:
        server.stop()


def await_merged(server: Alder, collections: Sequence[str]) -> None:
    """Waits until the server has finished sealing and merging."""
    for collection in collections:
        await_settled(server.plain, collection, SEAL_ROWS_MIN, 1.0)
    # A long merge changes nothing in the status until it ends, but it keeps a core busy.
    while True:
        before_s = server.processor_s()
        changed_s = await_settled(server.plain, collections[-1], SEAL_ROWS_MIN, MERGED_S)
        if server.processor_s() - before_s < 0.2 * (changed_s + MERGED_S):
            return


@contextmanager
def duck(tables: Tables) -> Iterator[Run]:
    """Opens DuckDB on its own tables in a database file."""

    def load(folder: Path) -> None:
        with duckdb.connect(str(folder / "tables.duckdb")) as engine:
            begun_s = time.perf_counter()
            for table, file in tables.files.items():
                engine.read_parquet(str(file)).create(table)
            engine.execute("CHECKPOINT")
            tables.duckdb_load_s.append(time.perf_counter() - begun_s)

    path = _loaded(tables.folder / "duckdb", load) / "tables.duckdb"
    with duckdb.connect(str(path), read_only=True) as engine:
        engine.execute("SET TimeZone = 'UTC'")
        yield lambda sql: engine.execute(sql).fetchall()


@contextmanager
def clickhouse(tables: Tables) -> Iterator[Run]:
    """Opens chDB on fully merged tables. Raises MissingError if it is not installed."""

    def load(folder: Path) -> None:
        with closing(ChDb(folder)) as peer:
            for table, file in tables.files.items():
                columns = ", ".join(
                    f"{name} {kind if _has_nulls(file, name) else _required(kind)}"
                    for name, kind, *_ in peer.run(f"DESCRIBE TABLE file('{file}', 'Parquet')")
                )
                peer.run(
                    f"CREATE TABLE bench.{table} ({columns}) ENGINE = MergeTree "
                    f"ORDER BY ({tables.sort_keys.get(table, '')})"
                )
                peer.run(f"INSERT INTO bench.{table} SELECT * FROM file('{file}', 'Parquet')")
                peer.run(f"OPTIMIZE TABLE bench.{table} FINAL")

    with closing(ChDb(_loaded(tables.folder / "chdb", load))) as peer:
        peer.run("USE bench")
        peer.run(
            "SET join_use_nulls = 1, aggregate_functions_null_for_empty = 1, "
            "prefer_column_name_to_alias = 1, output_format_json_quote_64bit_integers = 0, "
            # Like Alder's partials, this cache remembers what an earlier run found.
            "use_query_condition_cache = 0"
        )
        yield lambda sql: peer.run(in_clickhouse(sql))


def in_clickhouse(sql: str) -> str:
    """Translates the functions that have other names in ClickHouse."""
    sql = re.sub(r"quantile_cont\((\w+), ([\d.]+)\)", r"quantileExactInclusive(\2)(\1)", sql)
    return re.sub(r"\w+(?=\()", lambda name: _CLICKHOUSE_NAMES.get(name[0], name[0]), sql)


def _required(kind: str) -> str:
    """Removes Nullable from a type, since it slows ClickHouse down."""
    while (shorter := re.sub(r"Nullable\((.*)\)", r"\1", kind, count=1)) != kind:
        kind = shorter
    return kind


def _has_nulls(file: Path, column: str) -> bool:
    return pq.read_table(file, columns=[column])[column].null_count > 0


def _loaded(folder: Path, load: Callable[[Path], None]) -> Path:
    """Calls ``load`` with an empty folder, unless an earlier call has finished.

    Then reads the files, so that no system's first run measures the disk while another's does not.
    """
    if not (folder / LOADED).exists():
        shutil.rmtree(folder, ignore_errors=True)
        folder.mkdir(parents=True)
        load(folder)
        (folder / LOADED).touch()
    for path in filter(Path.is_file, folder.rglob("*")):
        with path.open("rb") as file:
            while file.read(1 << 20):
                pass
    return folder
