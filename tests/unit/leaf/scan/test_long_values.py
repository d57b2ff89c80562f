"""Scans of long values need memory for a few of them at a time."""

from dataclasses import replace

import pytest
from leaf_model import QUICK, ask, bound, push, rows_bytes, with_leaf
from shard_model import add, opened, seal_now
from waiting import until

from leaf.scan import batches


def test_batches_of_long_values_have_few_rows(tmp_path, monkeypatch):
    monkeypatch.setattr(batches, "BATCH_BYTES_MAX", 2 << 20)
    texts = [f"{n} {'-' * 100_000}" for n in range(40)]
    with opened(tmp_path) as shard:
        add(shard, {n: {"n": n, "text": text} for n, text in enumerate(texts)}, 0)
        seal_now(shard)
        part = batches.Part(shard.view.segments[0], shard.view.streams)

        def read(name):
            own = part.batches(None, batches.row_bytes([name], part.data))
            return [one.column(name, batches.column_type(name)).to_pylist() for one in own]

        assert read("string:text") == [texts[:16], texts[16:32], texts[32:]]
        assert read("int:n") == [list(range(40))]


def test_documents_are_read_without_being_parsed(tmp_path):
    async def body(leaf, *_):
        await leaf.apply(push({0: rows_bytes({n: {"s": "-" * 10**6} for n in range(8)})}, 0, 8))
        sql = "SELECT max(strlen(c0::VARCHAR)) AS size FROM rows"
        table, _ = await ask(leaf, sql, [bound("c0", "_doc", "JSON")])
        assert table.to_pylist() == [{"size": 10**6 + len('{"s":""}')}]

    with_leaf(tmp_path, body, replace(QUICK, query_memory_bytes=16 << 20))


@pytest.mark.slow
def test_few_rows_of_long_values_are_streamed(tmp_path):
    async def body(leaf, *_):
        rows = rows_bytes({n: {"s": f"{n:02}{'-' * 500_000}"} for n in range(40)})
        await leaf.apply(push({0: rows}, 0, 40))
        await until(lambda: leaf._shards.get((1, 0)).view.segments)
        sql = "SELECT min(strlen(c0)) AS size FROM rows"
        table, _ = await ask(leaf, sql, [bound("c0", "s", "VARCHAR", "string")])
        assert table.to_pylist() == [{"size": 500_002}]

    with_leaf(tmp_path, body, replace(QUICK, seal_rows=40, scan_bytes_max=18 << 20))
