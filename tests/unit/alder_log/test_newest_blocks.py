"""Cached records equal those on disk, and only the newest blocks are cached."""

from pathlib import Path

import pytest
from log_scenario import append, create, message, read, stream, use

from alder.conversion import log_records
from alder.conversion.arrow_ipc import from_bytes
from alder.conversion.documents import MESSAGE_BYTES_MAX
from alder.v1 import log_pb2
from alder_log import EmbeddedLog
from alder_log.newest_blocks import KEPT_BYTES_MAX
from alder_log.storage import LogStorage


def test_reads_give_the_same_before_and_after_a_restart(tmp_path: Path) -> None:
    requests = [
        log_pb2.ReadRequest(topic="t", offset=offset, size_bytes_max=size)
        for offset in range(4)
        for size in (1, 1 << 20)
    ]
    answers = []

    async def ask(log: EmbeddedLog) -> None:
        answers.append([from_bytes((await log.read(one)).records) for one in requests])

    async def fill(log: EmbeddedLog) -> None:
        await create(log, partitions=2)
        await append(log, message("a", "b"), message("other", partition=1))
        typed = log_records.encode([b"c"], types=['{"d":"date"}'])
        await log.append(stream(log_pb2.AppendRequest(topic="t", records=typed)))
        await append(log, message("d"))
        await ask(log)

    use(tmp_path, fill)
    use(tmp_path, ask)
    assert answers[0] == answers[1]


def test_old_blocks_leave_memory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(LogStorage, "read", lambda *_: b"from the disk")

    async def scenario(log: EmbeddedLog) -> None:
        await create(log, partitions=2)
        await append(log, message("a"))
        assert (await read(log, 0)).records != b"from the disk"
        for _ in range(16):
            await append(log, message("x" * (KEPT_BYTES_MAX // 16), partition=1))
        assert (await read(log, 0)).records == b"from the disk"

    use(tmp_path, scenario)


def test_a_full_message_is_read_from_memory(tmp_path, monkeypatch):
    monkeypatch.setattr(LogStorage, "read", lambda *_: b"from the disk")
    documents = ["x" * 128] * (MESSAGE_BYTES_MAX // 128)

    async def scenario(log):
        await create(log)
        await append(log, message(*documents))
        request = log_pb2.ReadRequest(topic="t", size_bytes_max=4 << 20)
        assert len(from_bytes((await log.read(request)).records)) == len(documents)

    use(tmp_path, scenario)
