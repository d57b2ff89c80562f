"""One large document among many small ones costs every stage its own size, not that of all rows.

With ``--long``, each large document has 15 MiB. Otherwise most are just large enough that their
size times the number of rows would far exceed the limit.
"""

import asyncio
import json
from collections import Counter
from concurrent.futures import BrokenExecutor
from dataclasses import replace

import awkward
import pytest
import volume
from allocations import arrow_peak_below
from log_scenario import message, stream
from small_server import SETTINGS, User, patiently, running, submit

from alder.v1 import catalog_pb2, query_pb2
from leaf.rows import merge_patches
from leaf.segment import builder
from tailer.rows.patched_documents import MergedDocuments

ROWS = 2_000
LEAF = replace(SETTINGS.leaf, seal_rows=ROWS + 1, seal_bytes=1 << 30, seal_rows_min=ROWS + 1)


def text_of(document):
    """Without spaces in their lists, the small documents are stored as templates."""
    return json.dumps(document, separators=(",", ":"))


def expected_results(documents):
    parts = [(part, one) for one in documents for part in one["parts"]]
    return {
        "SELECT _doc FROM t": [(text_of(one),) for one in documents],
        "SELECT key, level, note FROM t": [
            (one["key"], one["level"], one["note"]) for one in documents
        ],
        "SELECT upper(level), id % 900, count(*) FROM t GROUP BY ALL": [
            (*group, count)
            for group, count in Counter(
                (one["level"].upper(), one["id"] % 900) for one in documents
            ).items()
        ],
        "SELECT level FROM t ORDER BY level DESC LIMIT 1": [
            (max(one["level"] for one in documents),)
        ],
        "SELECT len(sizes), labels[1] FROM t": [
            (len(one["sizes"]), one["labels"][0]) for one in documents
        ],
        "SELECT p.sku::VARCHAR, strlen(note) FROM t, unnest(parts) u(p)": [
            (part.get("sku"), len(one["note"])) for part, one in parts
        ],
    }


async def run_stages(server, skew, size):
    await server.parts.controller.create_collection(
        catalog_pb2.CreateCollectionRequest(name="t", key_path="key", shards=1, log_partitions=1)
    )
    documents = []

    async def append(added):
        documents.extend(added)
        await server.parts.log.append(stream(message(*map(text_of, added))))

    async def has_shards(count, segments, tail_rows):
        status = await server.aggregator.status(query_pb2.StatusRequest())
        shards = [shard for leaf in status.leaves for shard in leaf.shards]
        states = [(one.segments, one.tail_rows) for one in shards]
        is_complete = sum(one.rows_stored for one in shards) == len(documents)
        return is_complete and states == [(segments, tail_rows)] * count

    async def check_queries():
        for sql, expected in expected_results(documents).items():
            with stage(sql):
                rows, _ = await server.rows(sql)
            is_equal = Counter(rows) == Counter(expected)  # pytest would print the large values.
            assert is_equal, sql

    def stage(name):
        return arrow_peak_below((16 << 20) + 30 * size, name)

    with stage("decoding and applying"):
        await append(awkward.skewed(skew, ROWS, size=size))
        await patiently(lambda: has_shards(1, 0, ROWS))
    await check_queries()
    for name, count in ("sealing", 1), ("merging", ROWS + 1):
        with stage(name):
            await append(awkward.skewed("text", count, len(documents), size=20))
            await patiently(lambda: has_shards(1, 1, 0))
    with stage("erasing"):
        await server.rows(f"ERASE FROM t WHERE id = {documents.pop(0)['id']}")
        await patiently(lambda: has_shards(1, 1, 0))
    with stage("splitting"):
        await submit(server, "JOB_KIND_SPLIT", shards=[0])
        await patiently(lambda: has_shards(2, 1, 0))
    await check_queries()


@pytest.mark.parametrize("skew", awkward.SKEWS)
def test_every_stage_needs_memory_in_proportion_to_the_bytes(tmp_path, caplog, skew):
    size = int(volume.size(awkward.SKEW_BYTES if skew == "text" else 300_000, awkward.SKEW_BYTES))

    async def main():
        async with running(tmp_path, settings=replace(SETTINGS, leaf=LEAF)) as server:
            await run_stages(server, skew, size)

    asyncio.run(main())
    assert [one.message for one in caplog.records if one.levelname == "ERROR"] == []


@pytest.mark.parametrize("kind", ["merge = true", "envelope = 'debezium', version = 'source.lsn'"])
@pytest.mark.parametrize("keys", [1, 100])
def test_small_changes_of_large_documents_need_bounded_memory(tmp_path, monkeypatch, kind, keys):
    def record(n, **fields):
        row = {"id": n % keys, "n": n, **fields}
        if "merge" in kind:
            return text_of(row)
        row.setdefault("text", "__debezium_unavailable_value")
        return text_of({"op": "u", "after": row, "source": {"lsn": n + 1}})

    async def append(server, records, total):
        async def are_visible():
            return (await server.rows("SELECT max(n) FROM t"))[0] == [(total - 1,)]

        await server.parts.log.append(stream(message(*records)))
        await patiently(are_visible)

    async def main():
        settings = replace(SETTINGS, leaf=replace(SETTINGS.leaf, merge_factor=0))
        async with running(tmp_path, settings=settings) as server:
            await server.rows(f"CREATE COLLECTION t WITH (key = 'id', shards = 1, {kind})")
            await append(server, [record(n, text="x" * size) for n in range(keys)], keys)
            built.clear()
            changes = [record(n) for n in range(keys, 200)]
            await append(server, [*changes[:50], "broken", *changes[50:]], 200)
            rows, _ = await server.rows("SELECT n, strlen(text) FROM t ORDER BY n")
            assert rows == [(n, size) for n in range(200 - keys, 200)]
            status = await server.aggregator.status(query_pb2.StatusRequest())
            assert status.leaves[0].shards[0].quarantined == 1

    def columns(self, documents, *rest):
        built.append(documents.nbytes)
        return decode(self, documents, *rest)

    size, built, decode = 20_000, [], MergedDocuments.columns
    monkeypatch.setattr(MergedDocuments, "columns", columns)
    monkeypatch.setattr(merge_patches, "PUSH_DOCUMENT_BYTES_MAX", 20 * size)
    asyncio.run(main())
    assert max(built) < 22 * size < sum(built) / 4


@pytest.mark.parametrize("failure", [MemoryError, BrokenExecutor])
def test_every_stage_goes_on_if_only_the_plain_encoding_works(tmp_path, monkeypatch, failure):
    def fail(*_):
        raise failure

    async def shards_are_sealed(server, count):
        status = await server.aggregator.status(query_pb2.StatusRequest())
        return [one.tail_rows for one in status.leaves[0].shards] == [0] * count

    async def main():
        async with running(tmp_path) as server:
            await (user := User(keyed=False)).create(server)
            for _ in range(3):
                await user.append(server, 100)
                await patiently(lambda: user.ask(server))
                await patiently(lambda: shards_are_sealed(server, 1))
            await server.rows("ERASE FROM t WHERE n = 7")
            await submit(server, "JOB_KIND_SPLIT", shards=[0])
            await patiently(lambda: shards_are_sealed(server, 2))
            rows, _ = await server.rows("SELECT n FROM t WHERE n IN (6, 7, 299) ORDER BY n")
            assert rows == [(6,), (299,)]

    monkeypatch.setattr(builder, "_hashes_if_distinct", fail)
    asyncio.run(main())
