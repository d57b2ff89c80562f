"""Group commit: one sync for many, no acknowledgement before it, bounded memory, fail-stop."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import suppress
from pathlib import Path

import pytest
from gated_log import GatedStorage, end, use
from log_records import Record, appended, records_of
from waiting import WAIT_S_MAX, until

from alder.errors import AlderError, Reason
from alder.v1 import log_pb2
from alder_common.messages.log_read import parsed_read
from alder_common.store.rocksdb import Batch, Store
from alder_log import EmbeddedLog
from alder_log.group import Group

PAYLOAD_BYTES = len(appended(Record(b"x" * 100)))


async def stream(*values: str) -> AsyncIterator[log_pb2.AppendRequest]:
    for value in values:
        yield log_pb2.AppendRequest(topic="t", records=appended(Record(value.encode())))


def test_an_in_process_reader_gets_the_same_as_a_remote_one(tmp_path: Path) -> None:
    async def scenario(log: EmbeddedLog, _: GatedStorage) -> None:
        await log.append(stream("a", "b" * 100_000, "c"))
        for offset in range(4):
            request = log_pb2.ReadRequest(topic="t", offset=offset, size_bytes_max=1 << 20)
            here = await log.read(request)
            sent = log_pb2.ReadResponse.FromString(here.SerializeToString())
            for parsed in (parsed_read(one.SerializeToString()) for one in (here, sent)):
                assert log_pb2.ReadResponse.FromString(parsed.SerializeToString()) == sent
            assert (sent.offset, sent.end_offset) == (here.offset, here.end_offset)
            assert [r.value[:1] for r in records_of(sent)] == [b"a", b"b", b"c"][offset:]

    use(tmp_path, scenario)


async def values(log: EmbeddedLog) -> list[str]:
    request = log_pb2.ReadRequest(topic="t", size_bytes_max=1 << 20)
    return [record.value.decode() for record in records_of(await log.read(request))]


async def pause() -> None:
    """Lets all runnable tasks make progress."""
    await asyncio.sleep(0.05)


def test_nothing_is_visible_or_acknowledged_before_the_sync(tmp_path: Path) -> None:
    async def scenario(log: EmbeddedLog, storage: GatedStorage) -> None:
        storage.gate.clear()
        appending = asyncio.create_task(log.append(stream("a")))
        await until(lambda: storage.groups == [1])
        assert not appending.done()
        assert await end(log) == 0
        assert await values(log) == []
        storage.gate.set()
        assert (await appending).records == 1
        assert await values(log) == ["a"]

    use(tmp_path, scenario)


def test_a_write_is_synced(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    calls: list[str] = []
    write, sync = Store.write, Store.sync

    def noted_write(store: Store, batch: Batch, sync: bool = False) -> None:
        calls.append("write")
        write(store, batch, sync)

    def noted_sync(store: Store) -> None:
        calls.append("sync")
        sync(store)

    async def scenario(log: EmbeddedLog, storage: GatedStorage) -> None:
        monkeypatch.setattr(Store, "write", noted_write)
        monkeypatch.setattr(Store, "sync", noted_sync)
        await log.append(stream("a"))
        assert calls == ["write", "sync"]
        await log.create_topic(log_pb2.CreateTopicRequest(topic="u", partitions=1))
        await log.delete_topic(log_pb2.DeleteTopicRequest(topic="u"))
        assert calls == ["write", "sync"] * 3

    use(tmp_path, scenario)


def test_appends_during_a_sync_share_the_next_sync(tmp_path: Path) -> None:
    async def scenario(log: EmbeddedLog, storage: GatedStorage) -> None:
        storage.gate.clear()
        calls = [asyncio.create_task(log.append(stream(f"v{n:02}"))) for n in range(50)]
        await pause()
        storage.gate.set()
        answers = await asyncio.gather(*calls)
        assert len(storage.groups) <= 2
        assert sum(storage.groups) == 50
        ends = [answer.token.positions[0].next_offset for answer in answers]
        found = await values(log)
        assert [found[position - 1] for position in ends] == [f"v{n:02}" for n in range(50)]

    use(tmp_path, scenario)


def test_a_group_is_bounded(tmp_path: Path) -> None:
    async def scenario(log: EmbeddedLog, storage: GatedStorage) -> None:
        storage.gate.clear()
        calls = [asyncio.create_task(log.append(stream("x" * 100))) for _ in range(40)]
        await pause()
        storage.gate.set()
        await asyncio.gather(*calls)
        assert max(storage.groups) <= 10
        assert len(await values(log)) == 40

    use(tmp_path, scenario, group_bytes_max=10 * PAYLOAD_BYTES)


def test_a_call_is_not_read_while_too_much_of_it_is_queued(tmp_path: Path) -> None:
    pulled: list[int] = []

    async def many() -> AsyncIterator[log_pb2.AppendRequest]:
        for number in range(200):
            pulled.append(number)
            yield log_pb2.AppendRequest(topic="t", records=appended(Record(b"x" * 100)))

    async def scenario(log: EmbeddedLog, storage: GatedStorage) -> None:
        storage.gate.clear()
        appending = asyncio.create_task(log.append(many()))
        await pause()
        assert len(pulled) <= 11
        storage.gate.set()
        response = await appending
        assert (response.records, len(pulled)) == (200, 200)
        assert response.token.positions[0].next_offset == 200

    use(tmp_path, scenario, call_bytes_max=10 * PAYLOAD_BYTES)


def test_all_calls_together_are_bounded(tmp_path: Path) -> None:
    pulled: list[int] = []

    async def some() -> AsyncIterator[log_pb2.AppendRequest]:
        for number in range(5):
            pulled.append(number)
            yield log_pb2.AppendRequest(topic="t", records=appended(Record(b"x" * 100)))

    async def scenario(log: EmbeddedLog, storage: GatedStorage) -> None:
        storage.gate.clear()
        calls = [asyncio.create_task(log.append(some())) for _ in range(20)]
        await pause()
        assert len(pulled) <= 10 + 20
        storage.gate.set()
        await asyncio.gather(*calls)
        assert await end(log) == 100

    use(tmp_path, scenario, pending_bytes_max=10 * PAYLOAD_BYTES)


def test_after_a_failed_write_the_log_takes_no_more_until_it_is_opened_again(
    tmp_path: Path,
) -> None:
    async def scenario(log: EmbeddedLog, storage: GatedStorage) -> None:
        await log.append(stream("a"))
        storage.failure = AlderError(Reason.UNAVAILABLE, "no space left on device")
        with pytest.raises(AlderError, match="no space left") as caught:
            await log.append(stream("b", "c"))
        assert caught.value.reason is Reason.UNAVAILABLE
        storage.failure = None
        with pytest.raises(AlderError, match="takes no records for now"):
            await log.append(stream("d"))
        assert await values(log) == ["a"]

    async def reopened(log: EmbeddedLog, storage: GatedStorage) -> None:
        assert await values(log) == ["a"]
        assert (await log.append(stream("e"))).token.positions[0].next_offset == 2

    use(tmp_path, scenario, retry_s=3_600)
    use(tmp_path, reopened)


def test_a_defect_in_a_write_is_an_error_not_a_hang(tmp_path: Path) -> None:
    async def scenario(log: EmbeddedLog, storage: GatedStorage) -> None:
        storage.failure = ValueError("a defect")
        async with asyncio.timeout(WAIT_S_MAX):
            with pytest.raises(AlderError) as caught:
                await log.append(stream("a"))
        assert caught.value.reason is Reason.UNAVAILABLE

    use(tmp_path, scenario)


def test_a_defect_after_a_write_fails_the_append_and_reuses_no_offset(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def scenario(log: EmbeddedLog, storage: GatedStorage) -> None:
        async def appended() -> bool:
            with suppress(AlderError):
                return bool(await log.append(stream("b")))
            return False

        monkeypatch.setattr(Group, "publish", lambda _: {}["a defect"])
        with pytest.raises(AlderError, match="KeyError"):
            await asyncio.wait_for(log.append(stream("a")), WAIT_S_MAX)
        monkeypatch.undo()
        await until(appended)
        assert await values(log) == ["a", "b"]

    use(tmp_path, scenario, retry_s=0.01)


def test_records_written_by_an_aborted_call_stay(tmp_path: Path) -> None:
    async def broken() -> AsyncIterator[log_pb2.AppendRequest]:
        async for request in stream("a", "b"):
            yield request
        await pause()
        raise ConnectionError("the client went away")

    async def scenario(log: EmbeddedLog, storage: GatedStorage) -> None:
        with pytest.raises(ConnectionError):
            await log.append(broken())
        await until(lambda: sum(storage.groups) == 2)
        storage.gate.clear()
        cancelled = asyncio.create_task(log.append(stream("c")))
        await pause()
        cancelled.cancel()
        storage.gate.set()
        with pytest.raises(asyncio.CancelledError):
            await cancelled
        await log.append(stream("d"))
        assert await values(log) == ["a", "b", "c", "d"]

    use(tmp_path, scenario)


def test_the_deadline_of_an_append_is_kept(tmp_path: Path) -> None:
    async def endless() -> AsyncIterator[log_pb2.AppendRequest]:
        async for request in stream("a"):
            yield request
        await asyncio.Event().wait()

    async def scenario(log: EmbeddedLog, storage: GatedStorage) -> None:
        with pytest.raises(AlderError) as caught:
            await log.append(endless(), timeout_s=0.05)
        assert caught.value.reason is Reason.DEADLINE

    use(tmp_path, scenario)


def test_queued_appends_fail_when_their_topic_is_deleted(tmp_path: Path) -> None:
    async def scenario(log: EmbeddedLog, storage: GatedStorage) -> None:
        storage.gate.clear()
        first = asyncio.create_task(log.append(stream("a")))
        await until(lambda: storage.groups == [1])
        deleting = asyncio.create_task(log.delete_topic(log_pb2.DeleteTopicRequest(topic="t")))
        await pause()
        second = asyncio.create_task(log.append(stream("b")))
        await pause()
        storage.gate.set()
        assert (await first).records == 1
        await deleting
        with pytest.raises(AlderError) as caught:
            await second
        assert caught.value.reason is Reason.UNKNOWN_COLLECTION
        assert sum(storage.groups) == 1

    use(tmp_path, scenario)


def test_closing_commits_what_is_queued_and_refuses_the_rest(tmp_path: Path) -> None:
    async def scenario(log: EmbeddedLog, storage: GatedStorage) -> None:
        storage.gate.clear()
        calls = [asyncio.create_task(log.append(stream("x" * 100))) for _ in range(20)]
        await pause()
        closing = asyncio.create_task(log.close())
        await pause()
        storage.gate.set()
        answers = await asyncio.gather(*calls, return_exceptions=True)
        await closing
        refused = [answer for answer in answers if isinstance(answer, AlderError)]
        accepted.append(len(answers) - len(refused))
        assert refused
        assert all(error.reason is Reason.UNAVAILABLE for error in refused)

    async def reopened(log: EmbeddedLog, storage: GatedStorage) -> None:
        assert await end(log) == accepted[0]

    accepted: list[int] = []
    use(tmp_path, scenario, pending_bytes_max=10 * PAYLOAD_BYTES)
    use(tmp_path, reopened)
