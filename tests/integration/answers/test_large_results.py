"""Gathered rows and results that exceed the memory go through files, and leave none behind."""

import asyncio
import json
import re
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import replace
from itertools import islice
from pathlib import Path

import numpy as np
import psutil
import pyarrow as pa
import pyarrow.compute as pc
import pytest
from deployment import Deployment, cluster
from listening_server import listening
from pyarrow import parquet
from waiting import eventually

import alder
from aggregator.engine.engine import EngineSettings
from aggregator.service import AggregatorSettings
from alder.client import Connection
from alder.errors import AlderError
from alder.v1 import leaf_pb2
from alder_common.engine import spill_files
from alder_common.fragments.fragment_answer import joined
from alder_server.serve.standalone import StandaloneSettings
from leaf.settings import LeafSettings

MIB = 1 << 20
ROWS = 40_000
TEXTS = 5
ROW_BYTES = 8 + TEXTS * 104


def load(connection: Connection, rows: int) -> None:
    words = pa.array([f"{number:04}" * 25 for number in range(997)])
    connection.execute("CREATE TABLE wide WITH (shards = 4)")
    for begin in range(0, rows, 100_000):
        n = np.arange(begin, min(begin + 100_000, rows))
        texts = {f"t{at}": words.take((n + at) % len(words)) for at in range(TEXTS)}
        token = connection.append("wide", pa.table({"n": n, **texts}))
    connection.execute("SELECT count(*) FROM wide", min_positions=token, timeout_s=600)


def has_all(numbers: pa.ChunkedArray, rows: int) -> bool:
    return np.array_equal(np.sort(numbers.to_numpy()), np.arange(rows))


def spill_files_of(process: psutil.Process, root: Path) -> list[str]:
    """The files without a name that a process has open below a directory."""
    links = []
    for descriptor in Path(f"/proc/{process.pid}/fd").iterdir():
        with suppress(OSError):
            links.append(str(descriptor.readlink()))
    return [one for one in links if re.match(rf"{root}.*/(#\d+|tmp\w+) \(deleted\)", one)]


@pytest.fixture(scope="module")
def root(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return tmp_path_factory.mktemp("large")


@pytest.fixture(scope="module")
def server(root: Path):
    """`alder serve` with 20 times as many rows as its limits allow in memory."""
    engine = EngineSettings(result_memory_bytes_max=MIB, result_bytes_max=64 * MIB)
    aggregator = AggregatorSettings(engine, gathered_bytes_max=MIB, export_to=str(root / "out"))
    settings = replace(
        StandaloneSettings(), leaf=LeafSettings(scan_bytes_max=MIB), aggregator=aggregator
    )
    with listening(root, postgres=False, leaves=2, settings=settings) as listener:
        with listener.connect() as connection:
            load(connection, ROWS)
        yield listener


@pytest.fixture
def served(server, root: Path) -> Iterator[Connection]:
    with server.connect() as connection:
        yield connection
    eventually(lambda: not spill_files_of(psutil.Process(), root), "the end of all spill files")


@pytest.mark.quick
def test_select_and_copy_exceed_the_memory_of_a_server(served: Connection, root: Path) -> None:
    assert has_all(served.execute("SELECT * FROM wide").fetch_arrow_table()["n"], ROWS)
    served.execute("COPY wide TO 'all.parquet'")
    copied = parquet.read_table(root / "out" / "all.parquet")
    assert has_all(copied["n"], ROWS)
    assert pc.all(pc.equal(pc.binary_length(copied["t4"]), 100)).as_py()


def test_new_rows_exceed_the_memory_of_a_server(served: Connection) -> None:
    served.execute("CREATE TABLE copied AS FROM wide")
    served.execute("INSERT INTO copied FROM wide")
    served.execute("CREATE TABLE documents AS SELECT _doc FROM wide")
    totals = "SELECT count(*), sum(n), sum(hash(t0, t3)) FROM {}"
    [wide] = served.execute(totals.format("wide")).fetchall()
    assert served.execute(totals.format("documents")).fetchall() == [wide]
    assert served.execute(totals.format("copied")).fetchall() == [tuple(2 * one for one in wide)]


def test_a_gateway_sends_more_than_the_memory_of_a_server(server, served: Connection) -> None:
    url = f"http://127.0.0.1:{server.http_port}/v1/query"
    with urllib.request.urlopen(url, b"SELECT * FROM wide") as response:
        assert len(json.load(response)["rows"]) == ROWS


def test_a_full_disk_refuses_the_query(served: Connection, monkeypatch) -> None:
    monkeypatch.setattr(spill_files, "FREE_BYTES_MIN", 1 << 60)
    with pytest.raises(alder.Error, match="can't be written to disk"):
        served.execute("SELECT * FROM wide").fetchall()


@contextmanager
def running(root: Path, rows: int, leaf: dict, aggregator: dict, memory_bytes: int = 0):
    aggregator = {**aggregator, "export_to": str(root / "out")}
    deployment = cluster(root, leaf, leaves=2, tailers=1, aggregator_settings=aggregator)
    config = root / "aggregator.toml"
    config.write_text(f"memory_bytes = {memory_bytes}\n{config.read_text()}")
    deployment.start()
    try:
        with deployment.connect() as connection:
            load(connection, rows)
        yield deployment
    finally:
        deployment.stop()


@pytest.fixture(scope="module")
def nodes(root: Path) -> Iterator[Deployment]:
    """A cluster with 20 times as many rows as its limits allow in memory."""
    limits = {
        "gathered_bytes_max": MIB,
        "engine.result_memory_bytes_max": MIB,
        "engine.result_bytes_max": 64 * MIB,
    }
    (root / "cluster").mkdir()
    with running(root / "cluster", ROWS, {"scan_bytes_max": MIB}, limits) as deployment:
        yield deployment


def open_files(nodes: Deployment, root: Path) -> list[str]:
    processes = [one for node in nodes.processes.values() for one in node.family()]
    return [name for one in processes for name in spill_files_of(one, root / "cluster")]


@pytest.fixture
def clustered(nodes: Deployment, root: Path) -> Iterator[Connection]:
    with nodes.connect() as connection:
        yield connection
    eventually(lambda: not open_files(nodes, root), "the end of all spill files", wait_s_max=10)


def test_the_last_step_reads_gathered_rows_from_files(clustered: Connection) -> None:
    assert has_all(clustered.execute("SELECT * FROM wide").fetch_arrow_table()["n"], ROWS)
    ordered = clustered.execute("SELECT *, 1 FROM wide ORDER BY n DESC").fetch_arrow_table()
    assert ordered["n"].to_pylist() == list(reversed(range(ROWS)))
    distinct = "SELECT count(DISTINCT t0 || n) FROM wide"
    assert clustered.execute(distinct).fetchall() == [(ROWS,)]
    groups = "SELECT t0 || n AS k, max(n) AS m FROM wide GROUP BY k ORDER BY m DESC LIMIT 30000"
    assert [m for _, m in clustered.execute(groups).fetchall()] == list(range(ROWS - 1, 9999, -1))
    join = "SELECT count(*) FROM wide a JOIN wide b ON a.n = b.n + 1 AND a.t0 = b.t1"
    assert clustered.execute(join, plan_class="gather").fetchall() == [(ROWS - 1,)]


@pytest.mark.parametrize(
    "sql", [" UNION ALL ".join(["FROM wide"] * 4), "FROM wide, range(4)"], ids=["rows", "result"]
)
def test_the_disk_space_of_a_query_is_limited(clustered: Connection, sql: str) -> None:
    with pytest.raises(alder.Error, match=r"more than 64 MiB.*result_bytes_max"):
        clustered.execute(sql).fetchall()


def test_a_client_that_vanishes_frees_its_files(nodes: Deployment, root: Path, clustered) -> None:
    with nodes.connect() as connection:
        cursor = connection.execute("FROM wide UNION ALL FROM wide")
        cursor.fetchone()
        assert open_files(nodes, root)


def test_a_cancelled_query_frees_its_files(nodes: Deployment, root: Path, clustered) -> None:
    endless = "SELECT max(hash(t0, t1, t2, i)) FROM wide, range(100000000) r(i)"
    with pytest.raises(alder.Error, match="deadline"):
        clustered.execute(f"COPY ({endless}) TO 'never.parquet'", plan_class="gather", timeout_s=1)
    assert not list((root / "cluster" / "out").glob("*"))


def test_a_leaf_that_fails_midway_fails_the_query(tmp_path: Path) -> None:
    """The pieces that have arrived are neither a result, nor left on disk."""
    pieces = spill_files.pieces_of(pa.table({"n": np.arange(1 << 20)}))

    async def breaks_off():
        for piece in islice(pieces, 3):
            yield leaf_pb2.FragmentResponse(arrow=piece)
        assert spill_files_of(psutil.Process(), tmp_path)

    with pytest.raises(AlderError, match="ended early"):
        asyncio.run(joined(breaks_off(), lambda _: tmp_path))
    assert not spill_files_of(psutil.Process(), tmp_path)
    assert not list(tmp_path.iterdir())


def peak_bytes(process: psutil.Process) -> int:
    status = Path(f"/proc/{process.pid}/status").read_text()
    return int(re.search(r"VmHWM:\s*(\d+)", status)[1]) << 10


@pytest.mark.long
def test_copy_of_ten_times_the_memory_budget(tmp_path: Path) -> None:
    budget_bytes = 256 * MIB
    rows = 10 * budget_bytes // ROW_BYTES + 1
    with running(tmp_path, rows, {}, {}, budget_bytes) as nodes, nodes.connect() as connection:
        aggregator = nodes.processes["aggregator"].family()[0]
        idle_bytes = peak_bytes(aggregator)
        for name, query in {"all": "FROM wide", "computed": "SELECT *, -n AS m FROM wide"}.items():
            connection.execute(f"COPY ({query}) TO '{name}.parquet'", timeout_s=600)
            copied = parquet.read_table(tmp_path / "out" / f"{name}.parquet", columns=["n"])
            assert has_all(copied["n"], rows)
            print(f"{name}: {idle_bytes >> 20} MiB idle, {peak_bytes(aggregator) >> 20} at most")
        reader = pa.RecordBatchReader.from_stream(connection.execute("FROM wide", timeout_s=600))
        assert sum(map(len, reader)) == rows
        print(f"SELECT: {peak_bytes(aggregator) >> 20} MiB at most")
        connection.execute(f"CREATE TABLE part AS FROM wide WHERE n < {rows // 5}", timeout_s=600)
        print(f"CREATE TABLE AS: {peak_bytes(aggregator) >> 20} MiB at most")
        assert peak_bytes(aggregator) < idle_bytes + budget_bytes
