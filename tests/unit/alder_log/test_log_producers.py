"""Records that a producer resends are stored once."""

import asyncio
import uuid
from pathlib import Path

import numpy as np
import pyarrow as pa
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from log_scenario import Clock, append, create, message, read_all, refused, use

from alder.auth.model import Grant, Identity, Right
from alder.conversion.arrow_ipc import to_bytes
from alder.errors import AlderError, Reason
from alder.v1 import log_pb2
from alder_common.rpc.caller import IDENTITY
from alder_common.rpc.uploads import as_stream
from alder_log import EmbeddedLog
from alder_log.offline.rewriting import cut
from alder_log.producers import IDLE_US_MAX, Producer
from alder_server.guard.rules import RULES
from tailer.sources.connector import ConnectorLog


def sent(begin: int, end: int, producer: str = "p", partition: int = 0) -> log_pb2.AppendRequest:
    request = message(*map(str, range(begin, end)), partition=partition)
    request.producer, request.sequence = producer, begin
    return request


async def numbers(log: EmbeddedLog, partition: int = 0) -> list[int]:
    return [int(record.value) for record in await read_all(log, partition)]


async def next_of(log: EmbeddedLog, producer: str = "p", forget: bool = False) -> int:
    request = log_pb2.ProducerRequest(topic="t", producer=producer, forget=forget)
    return (await log.producer(request)).next_sequence


def test_records_are_stored_once_whatever_the_batches_and_after_a_restart(tmp_path: Path) -> None:
    async def first(log: EmbeddedLog) -> None:
        await create(log, 2)
        at_once = await asyncio.gather(append(log, sent(0, 3)), append(log, sent(0, 3)))
        assert at_once == [{0: 3}, {0: 3}]
        assert await append(log, sent(3, 5, partition=1)) == {1: 2}

    async def again(log: EmbeddedLog) -> None:
        assert await append(log, sent(3, 5)) == {1: 2}
        assert await append(log, sent(1, 4), sent(4, 7)) == {0: 5, 1: 2}
        assert await append(log, sent(0, 1, "another")) == {0: 6}
        assert (await numbers(log), await numbers(log, 1)) == ([0, 1, 2, 5, 6, 0], [3, 4])

    use(tmp_path, first)
    use(tmp_path, again)


def test_a_message_of_several_blocks_is_stored_once(tmp_path: Path) -> None:
    async def scenario(log: EmbeddedLog) -> None:
        await create(log)
        await append(log, sent(0, 150))
        assert await append(log, sent(0, 300)) == {0: 300}
        assert await numbers(log) == list(range(300))

    use(tmp_path, scenario, block_bytes_max=500)


def changed(begin: int, end: int, at: int) -> log_pb2.AppendRequest:
    request = sent(begin, end)
    request.records = message(*(str(-1 if n == at else n) for n in range(begin, end))).records
    return request


def test_other_content_under_any_stored_number_is_refused(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr("alder_log.runs.PAGE_RUNS", 2)

    async def first(log: EmbeddedLog) -> None:
        await create(log, 2)
        await append(log, *(sent(n, n + 1, partition=n % 2) for n in range(30)))
        await next_of(log, forget=True)
        await append(log, *(sent(n, n + 2, partition=n % 3 % 2) for n in range(0, 24, 2)))

    async def again(log: EmbeddedLog) -> None:
        await log.truncate_expired()
        for at in range(24):
            for begin, end in (0, 26), (at, at + 1):
                error = await refused(append(log, changed(begin, end, at)), Reason.CONFLICT)
                assert f"number {at}, with other content" in error.message
            assert (await log.append(as_stream(sent(at, at + 1)))).repeated == 1
        for column in {"key": [b"k"]}, {"original_size_bytes": [9]}, {"types": ['{"a":"date"}']}:
            request = sent(0, 1)
            request.records = to_bytes(pa.table({"value": [b"0"], **column}))
            await refused(append(log, request), Reason.CONFLICT)
        response = await log.append(as_stream(sent(1, 26)))
        assert (response.records, response.repeated) == (25, 23)
        await asyncio.wait_for(log._pending.emptied(), 5)

    use(tmp_path, first)
    use(tmp_path, again)


def test_other_content_is_refused_while_the_original_is_still_queued(tmp_path: Path) -> None:
    async def scenario(log: EmbeddedLog) -> None:
        await create(log)
        rival = refused(append(log, changed(0, 3, 1)), Reason.CONFLICT)
        await asyncio.gather(append(log, sent(0, 2)), rival)
        await refused(append(log, sent(2, 3), changed(2, 4, 2)), Reason.CONFLICT)
        assert await numbers(log) == [0, 1, 2]

    use(tmp_path, scenario)


@pytest.mark.parametrize("how", ["trimmed", "erased", "forgotten"])
def test_only_generated_names_may_repeat_what_cannot_be_compared(tmp_path, monkeypatch, how):
    monkeypatch.setattr("alder_log.runs.PAGE_RUNS", 1)
    monkeypatch.setattr("alder_log.producers.PAGES_MAX", 1)
    names = "p", uuid.uuid4().hex, "file-" + "0" * 64

    async def scenario(log: EmbeddedLog) -> None:
        await create(log)
        for n in range(5):
            await append(log, *(sent(n, n + 1, name) for name in names))
        topic = log.topics.get("t")
        if how == "trimmed":
            await log._writes.truncate(topic.partition(0), 3)
        elif how == "erased":
            await log.eraser.erase(str(topic.spec.topic_id), {0: np.arange(3)})
        else:
            await log.truncate_expired()
        assert "too old" in (await refused(append(log, sent(0, 5)), Reason.CONFLICT)).message
        assert await append(log, sent(3, 5), *(sent(0, 5, name) for name in names[1:])) == {0: 15}
        await log._writes.forget(log._writes.producers.expired(1 << 62))
        assert not log._writes.producers._pages

    use(tmp_path, scenario)


def test_progress_of_a_release_without_pages_can_be_repeated(tmp_path: Path, monkeypatch) -> None:
    async def scenario(log: EmbeddedLog) -> None:
        await create(log, 2)
        with monkeypatch.context() as earlier:
            earlier.setattr("alder_log.group.close_run", lambda *_: {})
            await append(log, sent(0, 2), sent(2, 4, partition=1))
        await append(log, sent(0, 1), sent(1, 5), sent(0, 5))
        await refused(append(log, changed(0, 6, 3)), Reason.CONFLICT)
        assert await numbers(log) == [0, 1, 4]

    use(tmp_path, scenario)


def test_gaps_and_bad_names_are_refused(tmp_path: Path) -> None:
    async def scenario(log: EmbeddedLog) -> None:
        await create(log)
        await append(log, sent(0, 2))
        error = await refused(append(log, sent(3, 4), sent(2, 3)), Reason.CONFLICT)
        assert error.metadata == {"next_sequence": "2"}
        await refused(append(log, sent(-1, 1)), Reason.INVALID_ARGUMENT)
        await refused(append(log, sent(0, 1, "p" * 129)), Reason.LIMIT)
        assert await numbers(log) == [0, 1]

    use(tmp_path, scenario)


def test_producers_are_forgotten_on_request_by_count_and_by_age(
    tmp_path: Path, monkeypatch
) -> None:
    monkeypatch.setattr("alder_log.producers.PRODUCERS_MAX", 2)
    clock = Clock()

    async def first(log: EmbeddedLog) -> None:
        await create(log)
        for name in "dcba":
            clock.now_us += 1
            await append(log, sent(0, 1, name))
        assert await next_of(log, "b", forget=True) == 1

    async def later(log: EmbeddedLog) -> None:
        await log.truncate_expired()
        assert [await next_of(log, name) for name in "dcba"] == [0, 1, 0, 1]
        clock.now_us += IDLE_US_MAX
        await log.truncate_expired()
        assert [await next_of(log, name) for name in "dcba"] == [0, 0, 0, 1]

    use(tmp_path, first, clock)
    use(tmp_path, later, clock)


def test_a_truncated_log_forgets_producers_that_wrote_after_the_cut(tmp_path: Path) -> None:
    async def first(log: EmbeddedLog) -> None:
        await create(log)
        await append(log, sent(0, 2, "early"))
        await append(log, sent(0, 5))

    async def later(log: EmbeddedLog) -> None:
        assert await numbers(log) == [0, 1, 0, 1]
        assert (await next_of(log, "early"), await next_of(log)) == (2, 0)

    use(tmp_path, first)
    cut(tmp_path / "log", "t", {0: 4})
    use(tmp_path, later)


def become(user: str) -> None:
    IDENTITY.set(Identity(user))


def other_documents(count: int) -> log_pb2.AppendRequest:
    request = sent(100, 100 + count)
    request.sequence = 0
    return request


def test_each_user_has_own_producer_names(tmp_path: Path) -> None:
    async def first(log: EmbeddedLog) -> None:
        await create(log)
        become("ann")
        await append(log, sent(0, 3))
        become("bob")
        assert await next_of(log) == 0
        await append(log, other_documents(2))

    async def later(log: EmbeddedLog) -> None:
        become("bob")
        assert await next_of(log, forget=True) == 2
        become("ann")
        await append(log, sent(0, 4))
        assert await numbers(log) == [0, 1, 2, 100, 101, 3]

    use(tmp_path, first)
    use(tmp_path, later)


def test_progress_without_a_user_is_resumed_but_never_skips_other_records(tmp_path: Path) -> None:
    generated = uuid.uuid4().hex

    async def before(log: EmbeddedLog) -> None:
        await create(log, 2)
        await append(log, sent(0, 2))
        await append(log, sent(2, 4))
        await append(log, sent(0, 2, generated, 1))
        await append(log, sent(2, 4, generated, 1))

    async def after(log: EmbeddedLog) -> None:
        become("bob")
        for count in (1, 3, 4, 9):
            error = await refused(append(log, other_documents(count)), Reason.CONFLICT)
            assert error.metadata == {"next_sequence": "4"}
        await refused(append(log, sent(5, 6)), Reason.CONFLICT)
        await next_of(log, forget=True)
        assert await next_of(log) == 0
        await append(log, other_documents(2))
        become("ann")
        assert await next_of(log) == 4
        assert await append(log, sent(1, 3)) == {0: 4}
        await append(log, sent(0, 5))
        await append(log, sent(0, 1, generated, 1), sent(1, 5, generated, 1))
        assert await numbers(log) == [0, 1, 2, 3, 100, 101, 4]
        assert await numbers(log, 1) == [0, 1, 2, 3, 4]

    use(tmp_path, before)
    use(tmp_path, after)


def test_a_user_continues_after_progress_without_a_user(tmp_path: Path) -> None:
    async def scenario(log: EmbeddedLog) -> None:
        await create(log)
        await append(log, sent(0, 2))
        become("ann")
        await asyncio.gather(append(log, sent(2, 4)), append(log, sent(2, 4)))
        assert await numbers(log) == [0, 1, 2, 3]
        assert await next_of(log, forget=True) == 4
        assert await next_of(log) == 0

    use(tmp_path, scenario)


LARGE, SMALL = st.integers(0, 2**63 - 1), st.integers(0, 1023)


@settings(derandomize=True)
@given(st.builds(Producer, LARGE, LARGE, LARGE, SMALL, st.dictionaries(SMALL, LARGE), st.none()))
def test_a_producer_entry_survives_a_round_trip(producer: Producer) -> None:
    assert Producer.decode(producer.encode()) == producer


def test_a_connector_continues_only_from_its_stored_state(tmp_path: Path) -> None:
    def values(*texts: bytes) -> pa.Table:
        return pa.table({"value": texts})

    async def first(log: EmbeddedLog) -> None:
        await create(log)
        one, rival = ConnectorLog(log, "t", "", "p"), ConnectorLog(log, "t", "", "p")
        await refused(ConnectorLog(log, "t", "x", "p").append(None, b"x"), Reason.IDENTITY_CHANGED)
        assert await one.append(values(*[b"7"] * 100), b"a") == 100
        await refused(rival.append(values(b"8"), b"b"), Reason.CONFLICT)
        assert await append(log, sent(0, 1)) == {0: 101}
        assert await one.append(None, b"c") == 101

    async def again(log: EmbeddedLog) -> None:
        assert len(log._writes.producers.expired(1 << 62)) == 1  # Only the user's producer.
        resumed = ConnectorLog(log, "t", "", "p")
        await resumed.load()
        assert resumed.state == b"c"
        await resumed.append(values(b"9"), b"d")
        assert await numbers(log) == [*[7] * 100, 0, 9]

    use(tmp_path, first, block_bytes_max=500)
    use(tmp_path, again)


def test_users_cannot_read_or_change_the_state_of_a_connector() -> None:
    user = Identity("u", frozenset({Grant(Right.APPEND, "t")}))
    RULES["Log.Append"].check(user, "t", sent(0, 1))
    for call, request in (
        ("Log.Append", log_pb2.AppendRequest(connector_state=b"")),
        ("Log.Producer", log_pb2.ProducerRequest(connector=True)),
    ):
        with pytest.raises(AlderError, match="only nodes"):
            RULES[call].check(user, "t", request)


def test_a_truncate_resets_only_the_file_loads_that_have_stopped(tmp_path):
    stopped, running = (f"ingest-0.3.0-{'a' * 16}-{number}" for number in (1, 2))
    truncate = log_pb2.AppendRequest(topic="t", commit={"last": True, "truncates": True})
    truncate.commit.read_to.positions.add(source="log", next_offset=6)

    async def first(log):
        await create(log)
        for name in (stopped, running, "p"):
            await append(log, sent(0, 2, name))
        await append(log, truncate)
        await append(log, sent(2, 3, running))

    async def after_restart(log):
        assert [await next_of(log, name) for name in (stopped, running, "p")] == [0, 3, 2]
        assert await append(log, sent(0, 2, stopped)) == {0: 9}
        assert await next_of(log, stopped) == 2

    use(tmp_path, first)
    use(tmp_path, after_restart)


def test_a_truncate_needs_the_privilege_to_delete():
    user = Identity("u", frozenset({Grant(Right.APPEND, "t")}))
    with pytest.raises(AlderError, match="delete"):
        RULES["Log.Append"].check(user, "t", log_pb2.AppendRequest(commit={"truncates": True}))
