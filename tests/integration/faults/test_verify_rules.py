"""Collections of every rules version get the same rows from a table, and pass `alder verify`."""

import asyncio
from unittest import mock

import duckdb
from deployment import standalone
from proofs import check_equal, verified
from small_server import running
from waiting import eventually

from alder.catalog.model import RULES_NEWEST
from alder.v1 import catalog_pb2

ROWS = """
    SELECT n, 'k"' || n % 7 AS kind, CASE WHEN n % 3 > 0 THEN n / 8 END AS share,
        DATE '2025-01-01' + n::INT AS seen, {'tags': [n::VARCHAR]} AS extra
    FROM range(2000) t(n)"""
VERSIONS = range(RULES_NEWEST + 1)


def test_every_rules_version_gives_equal_rows_and_is_verified(tmp_path):
    async def create():
        async with running(tmp_path / "data") as server:
            for rules in VERSIONS:
                request = catalog_pb2.CreateCollectionRequest(
                    name=f"c{rules}", source_urls=[f"file://{tmp_path}/rows.parquet"]
                )
                with mock.patch("controller.collections.creation.RULES_NEWEST", rules):
                    await server.parts.controller.create_collection(request)

    duckdb.sql(ROWS).write_parquet(str(tmp_path / "rows.parquet"))
    asyncio.run(create())
    deployment, found = standalone(tmp_path, {"seal_rows": 1000}), []
    try:
        deployment.start()
        with deployment.connect() as connection:
            for rules in VERSIONS:
                name = f"c{rules}"
                assert connection.status().catalog.collections[name].rules == rules
                eventually(lambda name=name: connection.status().rows(name) == 2000, "the load")
                check_equal(verified(deployment.target, name, conditions=2), 2000)
                sql = f"SELECT _id, _time, _doc::VARCHAR, * FROM {name} ORDER BY n"
                found.append(connection.execute(sql).fetchall())
    finally:
        deployment.stop()
    assert all(rows == found[0] for rows in found)
