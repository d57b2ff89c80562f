"""The PostgreSQL and HTTP ports send the same bytes for plain rows as for Arrow."""

import asyncio
from unittest.mock import Mock

import pyarrow as pa
import pytest
from plain_tables import both_responses, plain_rows, random_tables

from alder.conversion.plain_rows import PlainRows
from alder_server.gateways.http import formats
from alder_server.gateways.postgres.dialects import postgres_plain_schema, postgres_schema
from alder_server.gateways.postgres.values import plain
from alder_server.gateways.postgres.values.rows import data_rows, description


@pytest.mark.parametrize("is_postgres", [False, True])
@pytest.mark.parametrize("codes", [(), (1,)], ids=["text", "binary"])
def test_postgres_messages_are_equal(codes, is_postgres, monkeypatch):
    monkeypatch.setattr(plain, "data_rows", kernels := Mock(wraps=data_rows))
    for table in random_tables(1_000):
        rows, schema = plain_rows(table), table.schema
        if is_postgres:
            rows = PlainRows(postgres_plain_schema(rows.schema), rows.columns)
            schema = postgres_schema(schema)
        assert plain.plain_description(rows.schema, codes) == description(schema, codes).to_wire()
        batches = filter(len, pa.Table.from_arrays(table.columns, schema=schema).to_batches())
        expected = b"".join(data_rows(codes, batch) for batch in batches)
        assert bytes(plain.plain_data_rows(codes, rows)) == expected
    assert kernels.call_count < 150


@pytest.mark.slow
@pytest.mark.parametrize(("form", "rows_max"), [("json", None), ("json", 1), ("jsonl", None)])
def test_http_bodies_are_equal(form, rows_max, monkeypatch):
    async def main():
        with_engine = 0
        for table in random_tables(400):
            response, arrow = both_responses(table)
            engine.reset_mock()
            body = await formats.TextWriter(form, rows_max).write(response)
            with_engine += engine.called
            assert body == await formats.TextWriter(form, rows_max).write(arrow)
        assert with_engine < 100

    monkeypatch.setattr(formats, "lines", engine := Mock(wraps=formats.lines))
    asyncio.run(main())
