"""A log whose disk is full or gone, that was rolled back, or that is damaged."""

import random
import shutil
from pathlib import Path
from types import SimpleNamespace

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from log_records import records_of
from log_scenario import Clock, append, bounds, create, message, read, read_all, refused, use
from waiting import until

from alder.errors import Reason
from alder.v1 import log_pb2
from alder_log import EmbeddedLog
from alder_log.history import Bounds, History, next_generation
from alder_log.offline.rewriting import cut
from alder_log.offline.salvage import salvage
from tailer.sources.log.source import LogSource
from tailer.sources.model import ReadLimits

NOW_US = 1_800_000_000_000_000


async def read_after(log: EmbeddedLog, offset: int, generation: int) -> log_pb2.ReadResponse:
    return await log.read(
        log_pb2.ReadRequest(topic="t", offset=offset, size_bytes_max=999, generation=generation)
    )


def test_nothing_is_acknowledged_while_the_directory_is_gone(tmp_path: Path) -> None:
    data, away = tmp_path / "data", tmp_path / "away"

    async def scenario(log: EmbeddedLog) -> None:
        await create(log)
        await append(log, message("a"))
        data.rename(away)
        second = message("b")
        second.producer = "p"
        error = await refused(append(log, second), Reason.UNAVAILABLE)
        assert f"{data / 'log'} is gone" in error.message
        assert await bounds(log) == [(0, 1)]
        away.rename(data)
        await until(lambda: not log.problems())
        await append(log, second)
        assert [record.value for record in await read_all(log)] == [b"a", b"b"]
        shutil.rmtree(data)
        await refused(append(log, message("c")), Reason.UNAVAILABLE)

    use(data, scenario, retry_s=0.01)
    assert not data.exists()


def test_the_log_keeps_a_disk_reserve_and_resumes_automatically(
    tmp_path: Path, monkeypatch
) -> None:
    disk = SimpleNamespace(free=1 << 20)
    monkeypatch.setattr(shutil, "disk_usage", lambda _: disk)

    async def scenario(log: EmbeddedLog) -> None:
        await create(log)
        error = await refused(append(log, message("a")), Reason.UNAVAILABLE)
        assert "free some space" in error.message
        assert [(one.part, one.message) for one in log.problems()] == [("log", error.message)]
        disk.free = 1 << 30
        await until(lambda: not log.problems())
        assert await append(log, message("a")) == {0: 1}

    use(tmp_path, scenario, retry_s=0.01)


@pytest.mark.parametrize("written_again", [0, 2, 5])
def test_a_reader_detects_that_the_log_was_rolled_back(tmp_path: Path, written_again: int) -> None:
    generations = []

    async def first(log: EmbeddedLog) -> None:
        await create(log)
        await append(log, message("a"))
        await log.checkpoint(tmp_path / "copy" / "log")
        await append(log, message("b", "c"))
        generations.append((await read_after(log, 0, -1)).generation)

    async def restored(log: EmbeddedLog) -> None:
        await append(log, message(*"x" * written_again))
        assert len(records_of(await read_after(log, 0, -1))) == 1, "one generation at a time"
        assert len(records_of(await read_after(log, 1, generations[0]))) == written_again
        await refused(read_after(log, 3, generations[0]), Reason.IDENTITY_CHANGED)
        error = await refused(append(log, message("y")), Reason.IDENTITY_CHANGED)
        assert "alder log accept-loss t" in error.message
        assert ("new-generation" in error.message) == (not written_again)

    use(tmp_path, first, Clock(NOW_US))
    use(tmp_path / "copy", restored, Clock(NOW_US + 5_000_000))


def test_lost_offsets_are_never_given_out_again(tmp_path: Path) -> None:
    async def first(log: EmbeddedLog) -> None:
        await create(log)
        await append(log, message("a", "b"))
        await log.skip_to(log.topics.get("t").spec, {0: 5})

    async def later(log: EmbeddedLog) -> None:
        async def at(moment_us: int) -> int:
            request = log_pb2.OffsetsRequest(topic="t", at_timestamp_us=moment_us)
            return (await log.offsets(request)).partitions[0].at_offset

        assert await append(log, message("c")) == {0: 6}
        assert [record.value for record in records_of(await read(log, 0))] == [b"a", b"b"]
        assert (await refused(read(log, 3), Reason.OUT_OF_RANGE)).metadata["begin_offset"] == "5"
        assert (await at(100), await at(900)) == (1, 6)
        await refused(at(500), Reason.OUT_OF_RANGE)

    use(tmp_path, first, Clock(100))
    use(tmp_path, later, Clock(900))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("files", "lost_max"), [("MANIFEST-*", 0), ("CURRENT", 0), ("*.blob", 1), ("*.sst", 40)]
)
def test_a_changed_byte_costs_only_the_records_around_it(tmp_path, files, lost_max) -> None:
    values = [random.Random(n).randbytes(200 if n % 7 else 5_000).hex() for n in range(200)]
    specs, found = [], []

    async def fill(log: EmbeddedLog) -> None:
        await create(log)
        specs.append(log.topics.get("t").spec)
        for value in values:
            await append(log, message(value))

    async def check(log: EmbeddedLog) -> None:
        lost = {offset for one in found[0].lost for offset in range(*one)}
        assert bool(lost_max) <= len(lost) <= lost_max
        for offset in set(range(len(values))) - lost:
            (record,) = records_of(await read(log, offset, size_bytes_max=1))
            assert record.value.decode() == values[offset]

    use(tmp_path, fill)
    file = max((tmp_path / "log").glob(files), key=lambda one: one.stat().st_size)
    content = bytearray(file.read_bytes())
    content[len(content) // 2] ^= 1
    file.write_bytes(content)
    before = {one: one.read_bytes() for one in (tmp_path / "log").iterdir()}
    salvage(tmp_path / "log", tmp_path / "new" / "log", specs, found.append)
    assert {one: one.read_bytes() for one in (tmp_path / "log").iterdir()} == before
    use(tmp_path / "new", check)


def test_generations_increase_regardless_of_the_clock() -> None:
    first = next_generation(0, NOW_US)
    far_ahead = next_generation(first, NOW_US * 100)
    assert 0 < first < next_generation(first, 0) < far_ahead
    assert far_ahead < next_generation(far_ahead, NOW_US) < 2**31


PAIRS = st.lists(st.builds(Bounds, st.integers(0), st.integers(0))).map(tuple)


@settings(derandomize=True)
@given(st.builds(History, PAIRS, PAIRS))
def test_a_history_survives_a_round_trip(history: History) -> None:
    assert History.decode(history.encode()) == history


def test_a_shard_that_lacks_lost_records_gets_an_entry_in_quarantine(tmp_path: Path) -> None:
    async def scenario(log: EmbeddedLog) -> None:
        source = LogSource(log, "t", await create(log), 0, ReadLimits(99, 99, 99, 99), lambda: 99)
        await append(log, message("a"))
        await log.skip_to(log.topics.get("t").spec, {0: 5})
        await append(log, message("b"))
        first, gap, last = [await source.read(offset, 0) for offset in (0, 1, 5)]
        assert (first.end, gap.end, last.records.to_pylist()) == (1, 5, [b"b"])
        assert "has lost offsets 1 to 4" in gap.quarantined[0].reason

    use(tmp_path, scenario)


def test_a_repair_needs_no_catalog_and_brings_back_nothing_that_was_cut(tmp_path: Path) -> None:
    async def fill(log: EmbeddedLog) -> None:
        await create(log)
        for seed in range(3):
            await append(log, message(random.Random(seed).randbytes(5_000).hex()))

    use(tmp_path, fill)
    cut(tmp_path / "log", "t", {0: 1})
    found = []
    salvage(tmp_path / "log", tmp_path / "new", [], found.append)
    assert found == [("t", 0, 1, ())]
