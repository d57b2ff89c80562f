"""A bulk load of typed rows survives a kill, and has the documents that DuckDB writes."""

import duckdb
import pytest
from deployment import standalone
from proofs import check_equal, verified
from waiting import eventually

ROWS = """
    SELECT n, 'k' || n % 7 AS kind, CASE WHEN n % 3 > 0 THEN n / 8 END AS share,
        TIMESTAMP '2025-01-01' + to_milliseconds(n) AS seen,
        {'tags': CASE WHEN n % 1000 > 0 THEN ['a"', n::VARCHAR] END} AS extra
    FROM range(?, ?) t(n)"""
STATEMENTS = (
    "SELECT count(*), sum(n), sum(hash(_doc::VARCHAR)) FROM c",
    "SELECT kind, sum(length(_doc::VARCHAR)) FROM c GROUP BY kind ORDER BY kind",
    "SELECT _doc::VARCHAR FROM c WHERE n IN (0, 1, 150001) ORDER BY n",
    "SELECT _doc::VARCHAR FROM c ORDER BY seen DESC LIMIT 3",
)


@pytest.mark.parametrize("key_path", ["", "n"])
def test_documents_are_right_in_mapped_files_after_a_kill_and_in_segments(tmp_path, key_path):
    # With a key, writes are not deferred, so the rows stay in the live tail.
    deployment, peer = standalone(tmp_path, {"seal_rows": 200_000}), duckdb.connect()
    files = f"{tmp_path}/*.parquet"

    def load(begin, end):
        peer.sql(ROWS, params=[begin, end]).write_parquet(str(tmp_path / "unfinished"))
        (tmp_path / "unfinished").rename(tmp_path / f"{begin}.parquet")
        peer.execute(f"CREATE OR REPLACE TABLE c AS SELECT *, to_json(t) AS _doc FROM '{files}' t")

    def check(rows):
        with deployment.connect() as connection:
            eventually(lambda: connection.status().rows("c") == rows, "the load")
            for sql in STATEMENTS * 2:
                assert connection.execute(sql).fetchall() == peer.execute(sql).fetchall(), sql

    try:
        deployment.start()
        load(0, 100_000)
        with deployment.connect() as connection:
            connection.create_collection("c", key_path=key_path, source_urls=[f"file://{files}"])
        eventually(lambda: list(tmp_path.glob("*/leaf-0/sealing-*")), "a mapped file")
        check(100_000)
        load(100_000, 150_000)
        eventually(lambda: list(tmp_path.glob("*/leaf-0/sealing-*")), "a mapped file")
        (name,) = deployment.processes
        left = set(tmp_path.glob("*/leaf-0/sealing-*"))
        deployment.restart(name)
        assert not left & set(tmp_path.glob("*/leaf-0/sealing-*"))
        check(150_000)
        for begin in (150_000, 150_010):
            load(begin, begin + 10)
            check(begin + 10)
        check_equal(verified(deployment.target, "c", conditions=2), 150_020)
    finally:
        peer.close()
        deployment.stop()
