"""Small appends pay for a block, a table and a sync once for each group, and never wait forever."""

import asyncio
import random

import pytest
from gated_log import end, use
from log_records import Record, appended, records_of
from waiting import until

from alder.conversion import log_records
from alder.conversion.documents import MESSAGE_RECORDS_MAX
from alder.errors import AlderError, Reason
from alder.v1 import log_pb2
from alder_common.rpc.uploads import as_stream
from alder_log import committer


def append(log, *documents, **fields):
    request = log_pb2.AppendRequest(topic="t", documents=documents, **fields)
    return asyncio.create_task(log.append(as_stream(request)))


async def read(log):
    request = log_pb2.ReadRequest(topic="t", size_bytes_max=1 << 20)
    return records_of(
        log_pb2.ReadResponse.FromString((await log.read(request)).SerializeToString())
    )


def test_a_group_of_documents_and_inserts_needs_one_table(tmp_path, monkeypatch):
    tables, table_of = [], log_records.table_of
    monkeypatch.setattr(log_records, "table_of", lambda one: tables.append(one) or table_of(one))
    monkeypatch.setattr(log_records, "decode", None)

    async def scenario(log, storage):
        insert = {"commit": log_pb2.CommitPart(last=True)}
        kinds = [{}, insert, {"producer": "p"}, insert, {"producer": "q"}]
        await asyncio.gather(*(append(log, b"{}", **one) for one in kinds))
        assert (storage.groups, len(tables)) == ([5], 1)

    use(tmp_path, scenario)


def test_documents_and_arrow_records_keep_their_order_in_memory_and_on_disk(tmp_path):
    async def scenario(log, storage):
        rng, sent = random.Random(1), []
        for _ in range(20):
            calls = []
            for _ in range(rng.randrange(1, 6)):
                values = [rng.randbytes(rng.randrange(20)) for _ in range(rng.randrange(1, 4))]
                types = rng.choice([None, None, '{"d":"date"}'])
                if types or rng.random() < 0.3:
                    records = appended(*(Record(value, types=types) for value in values))
                    calls.append(append(log, records=records))
                else:
                    calls.append(append(log, *values))
                sent += [(value, types or None) for value in values]
            await asyncio.gather(*calls)
        in_memory = await read(log)
        assert [(one.value, one.types or None) for one in in_memory] == sent
        log.reads._newest.clear()
        assert await read(log) == in_memory

    use(tmp_path, scenario)


def test_clients_that_append_again_share_a_group_and_one_alone_does_not_wait(tmp_path, monkeypatch):
    monkeypatch.setattr(committer, "GATHER_FACTOR", 1e9)
    monkeypatch.setattr(committer, "GATHER_S_MAX", 3600)

    async def scenario(log, storage):
        async def client(turns):
            for _ in range(3):
                await append(log, b"{}")
                for _ in range(turns):
                    await asyncio.sleep(0)

        await client(0)
        await asyncio.gather(*(client(10 * number) for number in range(4)))
        assert storage.groups == [1, 1, 1, 4, 4, 4]

    use(tmp_path, scenario)


@pytest.mark.parametrize(
    ("fields", "reason"),
    [
        ({"documents": [b"1"], "records": appended(Record(b"2"))}, Reason.INVALID_ARGUMENT),
        ({"documents": [b""] * (MESSAGE_RECORDS_MAX + 1)}, Reason.LIMIT),
        ({"documents": [b"x" * 1_001]}, Reason.LIMIT),
    ],
)
def test_documents_beyond_the_limits_are_refused(tmp_path, fields, reason):
    async def scenario(log, storage):
        with pytest.raises(AlderError) as caught:
            await log.append(as_stream(log_pb2.AppendRequest(topic="t", **fields)))
        assert (caught.value.reason, await end(log)) == (reason, 0)

    use(tmp_path, scenario, record_bytes_max=1_000)


def test_a_stalled_disk_fails_appends_and_their_retries_are_stored_once(tmp_path, monkeypatch):
    async def scenario(log, storage):
        monkeypatch.setattr(committer, "STALL_S", 0.2)
        storage.gate.clear()
        written = append(log, b"a", producer="p")
        await until(lambda: storage.groups)
        waiting = [written, append(log, b"a", producer="p"), append(log, b"b", producer="q")]
        errors = await asyncio.gather(*waiting, return_exceptions=True)
        errors += await asyncio.gather(append(log, b"c"), return_exceptions=True)
        assert {(one.reason, "check its disk" in one.message) for one in errors} == {
            (Reason.UNAVAILABLE, True)
        }
        assert (len(log.problems()), await end(log)) == (1, 0)
        monkeypatch.undo()
        storage.gate.set()
        await until(lambda: not log.problems())
        assert (await append(log, b"a", producer="p")).repeated == 1
        assert (await append(log, b"b", producer="q")).repeated == 0
        assert [one.value for one in await read(log)] == [b"a", b"b"]
        assert log._pending._used_bytes == 0

    use(tmp_path, scenario)
