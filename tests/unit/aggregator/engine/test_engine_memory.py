"""Query memory is bounded, spills to disk up to a limit, and results are streamed in chunks."""

import asyncio
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pyarrow as pa
import pytest
from aggregator_model import Cluster

from aggregator.engine.engine import Engine, EngineSettings, run
from alder.conversion.arrow_ipc import CHUNK_BYTES, from_bytes, stream_pieces
from alder.errors import AlderError, Reason
from alder_common.engine.spill_files import collect

SORTED = (
    "SELECT count(*) c, max(w) m FROM (SELECT lag(s) OVER (ORDER BY h) || s w "
    "FROM (SELECT hash(range) h, 'a text of some length: ' || range s FROM range({})))"
)
SMALL = EngineSettings(
    memory_bytes_max=40 << 20,
    spill_bytes_max=128 << 20,
    result_bytes_max=96 << 20,
    result_memory_bytes_max=1 << 20,
)


def answer(engine: Engine, sql: str) -> pa.Table:
    with engine.session() as session:
        return run(engine, session, sql, [], {})


@pytest.fixture
def spilling(tmp_path: Path) -> Iterator[Engine]:
    engine = Engine(SMALL, tmp_path / "spill")
    engine.start()
    yield engine
    engine.close()


@pytest.mark.slow
def test_a_query_that_exceeds_memory_spills_and_returns_the_same_result(spilling: Engine) -> None:
    sql = SORTED.format(800_000)
    roomy = Engine(EngineSettings())
    assert answer(spilling, sql).to_pylist() == answer(roomy, sql).to_pylist()
    with pytest.raises(AlderError) as caught:
        answer(Engine(SMALL), sql)
    assert caught.value.reason is Reason.LIMIT
    roomy.close()


@pytest.mark.slow
def test_spill_size_is_limited_and_the_engine_stays_usable(tmp_path: Path) -> None:
    # With the memory of SMALL, a sort of this size sometimes runs out of memory before disk space.
    settings = EngineSettings(memory_bytes_max=64 << 20, spill_bytes_max=64 << 20)
    with closing(Engine(settings, tmp_path / "spill")) as engine:
        engine.start()
        with pytest.raises(AlderError, match="more disk space than") as caught:
            answer(engine, SORTED.format(4_000_000))
        assert caught.value.reason is Reason.LIMIT
        assert answer(engine, "SELECT 1 AS one").to_pylist() == [{"one": 1}]


def test_a_large_result_is_kept_in_an_unlinked_file(spilling: Engine) -> None:
    begin = pa.total_allocated_bytes()
    table = answer(spilling, "SELECT range n FROM range(4000000)")
    assert table.column(0).to_numpy().sum() == 4_000_000 * 3_999_999 // 2
    assert table.nbytes > 30 << 20
    assert pa.total_allocated_bytes() - begin < 8 << 20
    assert spilling.directory is not None
    assert not list(spilling.directory.glob("result-*"))
    with pytest.raises(AlderError, match="more than 96 MiB") as caught:
        answer(spilling, "SELECT range n FROM range(40000000)")
    assert caught.value.reason is Reason.LIMIT
    assert not list(spilling.directory.glob("result-*"))


def test_without_a_directory_results_stay_in_memory_and_are_bounded() -> None:
    batches = [pa.record_batch({"n": pa.array(range(1000), pa.int64())})] * 10
    schema = batches[0].schema
    assert collect(schema, batches, 80_000, 10**9, None).num_rows == 10_000
    with pytest.raises(AlderError) as caught:
        collect(schema, batches, 79_999, 10**9, None)
    assert caught.value.reason is Reason.LIMIT
    assert collect(schema, [], 1, 1, None).num_rows == 0


def test_spill_files_of_an_earlier_process_are_removed(tmp_path: Path) -> None:
    left = tmp_path / "spill" / "0" / "duckdb_temp_block.tmp"
    left.parent.mkdir(parents=True)
    left.write_bytes(b"x" * 1000)
    engine = Engine(SMALL, tmp_path / "spill")
    engine.start()
    assert list((tmp_path / "spill").iterdir()) == []


@pytest.mark.slow
@pytest.mark.parametrize("rows", [0, 1, 10_000, 700_000])
def test_result_chunks_are_small_and_form_one_stream(rows: int) -> None:
    table = pa.table({"n": range(rows), "s": ["text" * (n % 9) for n in range(rows)]})
    pieces = list(stream_pieces(table))
    assert from_bytes(b"".join(pieces)).equals(table)
    assert all(0 < len(piece) <= CHUNK_BYTES for piece in pieces)
    if table.nbytes > CHUNK_BYTES:
        assert len(pieces) < 3 * table.nbytes / CHUNK_BYTES


def test_errors_in_the_middle_of_a_result_keep_their_reason() -> None:
    cluster = Cluster({"ev": [{"n": n} for n in range(20)]})
    late = "SELECT CASE WHEN range < 1900000 THEN 1 ELSE 'x'::INT END FROM range(2000000)"
    with pytest.raises(AlderError, match="Could not convert string 'x'") as caught:
        cluster.ask(late)
    assert caught.value.reason is Reason.WRONG_TYPE
    endless = "SELECT a.range FROM range(100000000) a, range(1000000) b WHERE a.range = b.range + 5"
    with pytest.raises(AlderError) as caught:
        cluster.ask(endless.replace("=", "<"), timeout_s=0.4)
    assert caught.value.reason in {Reason.DEADLINE, Reason.LIMIT}
    cluster.close()


def test_concurrent_queries_each_get_their_own_engine() -> None:
    engine = Engine(EngineSettings())

    async def together() -> list[int]:
        sql = "SELECT count(*) n FROM range(3000000) a WHERE a.range % 3 = 0"
        calls = [asyncio.to_thread(answer, engine, sql) for _ in range(4)]
        return [table.to_pylist()[0]["n"] for table in await asyncio.gather(*calls)]

    assert asyncio.run(together()) == [1_000_000] * 4
    with engine.session() as first, engine.session() as second:
        first.cursor.execute("CREATE TEMP TABLE t AS SELECT 1")
        assert second.cursor.execute("SELECT count(*) FROM duckdb_tables()").fetchall() == [(0,)]
    engine.close()
