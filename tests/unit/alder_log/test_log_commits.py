"""A commit is stored whole or not at all, and only if its conditions hold."""

import asyncio
import json
import shutil
from contextlib import asynccontextmanager
from itertools import product
from operator import methodcaller
from uuid import UUID

import numpy as np
import pyarrow as pa
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from log_records import Record, appended
from log_scenario import Clock, append, create, message, refused, stream, use

from alder.catalog.baseline import KeyForm
from alder.common_errors import unavailable
from alder.conversion import arrow_ipc, log_records
from alder.errors import Reason
from alder.v1 import log_pb2
from alder_common.interfaces.catalog_editor import CheckedEdits
from alder_common.records.erasures import ERASURE
from alder_common.records.row_deletions import UNCOMMITTED, RowDeletion, encode_truncation
from alder_log import key_hashes
from alder_log.commits import conditions
from alder_log.commits.keys import UNFINISHED
from alder_log.offline.salvage import salvage
from alder_log.storage import LogStorage
from tailer.decode.engine import Engine
from tailer.decode.key_forms import key_reader

SPILLED = {"group_bytes_max": 1}
"""With these settings, each block of a commit is staged in the file, and is a write of its own."""
both_sizes = pytest.mark.parametrize("limits", [{}, SPILLED], ids=["small", "large"])


def part(*values, topic="t", partition=0, **commit):
    records = [Record(value if isinstance(value, bytes) else value.encode()) for value in values]
    return log_pb2.AppendRequest(
        topic=topic,
        partition=partition,
        records=appended(*records) if records else b"",
        commit=log_pb2.CommitPart(**commit),
    )


async def commit(log, *messages):
    messages[-1].commit.last = True
    return await log.append(stream(*messages))


async def two_topics(log):
    await create(log, 2)
    await log.create_topic(log_pb2.CreateTopicRequest(topic="u", partitions=1))


async def stored(log):
    """The topic, partition and value of all records, in the order of their log times."""
    records = []
    for name, topic in log.topics.by_name.items():
        for number, partition in enumerate(topic.partitions):
            offset = 0
            while offset < partition.bounds.end:
                request = log_pb2.ReadRequest(
                    topic=name, partition=number, offset=offset, size_bytes_max=1 << 20
                )
                rows = arrow_ipc.from_bytes((await log.read(request)).records).to_pylist()
                records += [(row["timestamp_us"], name, number, row["value"]) for row in rows]
                offset += len(rows)
    assert len({record[0] for record in records}) == len(records)
    return [record[1:] for record in sorted(records)]


async def offsets(log, topic="t", **fields):
    return await log.offsets(log_pb2.OffsetsRequest(topic=topic, **fields))


async def read_to(log):
    positions = [
        {"source": "log", "partition": entry.partition, "next_offset": entry.end_offset}
        for entry in (await offsets(log)).partitions
    ]
    return {"positions": positions}


async def on_keys(log, *keys, key_path="id"):
    encoded = log_records.encode([key.encode() for key in keys])
    return part(read_to=await read_to(log), keys=encoded, key_path=key_path)


async def on_rows(log, *rows):
    locations = {"source": "log", "offsets": np.array(rows, "<i8").tobytes()}
    return part(read_to=await read_to(log), rows=[locations])


def deletion(*rows, key=("log", 0)):
    return RowDeletion(key, np.array(rows)).encode()


async def conflicts(call):
    assert (await refused(call, Reason.CONFLICT)).metadata["stored"] == "no"


async def first_write(log):
    """Waits until the store has the first blocks of a large commit."""
    find_marker = methodcaller("entry_at", UNFINISHED + b"\xff", UNFINISHED)
    while not await log.exclusively(log.on_reader, find_marker):
        pass


def transfer():
    return [part("a", "b"), part("c", topic="u"), part("d", partition=1), part("e")]


TRANSFER = [("t", 0, b"a"), ("t", 0, b"b"), ("u", 0, b"c"), ("t", 1, b"d"), ("t", 0, b"e")]


@both_sizes
def test_log_times_follow_the_messages_and_no_time_divides_a_commit(tmp_path, limits):
    times = []

    async def write(log):
        await two_topics(log)
        times.append((await offsets(log)).time_us)
        response = await commit(log, *transfer())
        assert response.records == 5
        ends = response.committed[(await offsets(log)).topic_id].positions
        assert [position.next_offset for position in ends] == [3, 1]
        await commit(log, part("f", "g", topic="u"))

    async def check(log):
        assert await stored(log) == [*TRANSFER, ("u", 0, b"f"), ("u", 0, b"g")]
        counts = []
        for passed in range(8):
            at = [await offsets(log, name, at_timestamp_us=times[0] + passed) for name in "tu"]
            counts.append(sum(entry.at_offset for topic in at for entry in topic.partitions))
        assert counts == [0, 0, 0, 0, 0, 5, 5, 7]

    use(tmp_path, write, **limits)
    use(tmp_path, check)


def test_messages_without_a_partition_stay_together(tmp_path):
    async def scenario(log):
        await create(log, 4)
        await commit(log, *(part("x" * 300_000, partition=-1) for _ in range(3)))
        assert [partition for _, partition, _ in await stored(log)] == [0, 0, 0]

    use(tmp_path, scenario)


@both_sizes
def test_a_call_that_ends_early_is_silent_or_too_large_stores_nothing(tmp_path, limits):
    async def silent():
        yield part("a")
        await asyncio.Event().wait()

    async def scenario(log):
        await two_topics(log)
        for call, reason in [
            (log.append(stream(*transfer())), Reason.UNAVAILABLE),
            (log.append(silent()), Reason.DEADLINE),
            (commit(log, part("a"), part("x" * 20_000)), Reason.LIMIT),
            (commit(log, part("a"), part("b", topic="none")), Reason.UNKNOWN_COLLECTION),
            (commit(log, part("a", partition=9)), Reason.INVALID_ARGUMENT),
        ]:
            assert (await refused(call, reason)).metadata["stored"] == "no"
        assert await stored(log) == []
        assert [path.name for path in tmp_path.iterdir()] == ["log"]

    use(tmp_path, scenario, commit_silence_s=0.01, commit_bytes_max=10_000, **limits)


def test_a_crash_after_any_write_leaves_all_or_nothing(tmp_path, monkeypatch):
    copies, write = [], LogStorage.write

    def write_and_copy(store, *changes):
        write(store, *changes)
        copies.append(tmp_path / f"copy-{len(copies)}")
        store.checkpoint(copies[-1] / "log")

    async def scenario(log):
        await two_topics(log)
        with monkeypatch.context() as patched:
            patched.setattr(LogStorage, "write", write_and_copy)
            await commit(log, *transfer())

    use(tmp_path, scenario, **SPILLED)
    assert len(copies) == 4
    for copy in copies:
        expected = TRANSFER if copy is copies[-1] else []

        async def check(log, expected=expected):
            assert await stored(log) == expected
            await append(log, message("z"))
            assert await stored(log) == [*expected, ("t", 0, b"z")]

        use(copy, check)


@pytest.mark.parametrize("is_reopened", [False, True])
def test_a_repair_ignores_the_blocks_of_an_aborted_commit(tmp_path, monkeypatch, is_reopened):
    write, large = LogStorage.write, np.random.default_rng(1).bytes(20_000)

    def copy_once(store, *changes):
        write(store, *changes)
        if not (tmp_path / "crashed").exists():
            store.checkpoint(tmp_path / "crashed" / "log")

    async def scenario(log):
        await create(log)
        with monkeypatch.context() as patched:
            patched.setattr(LogStorage, "write", copy_once)
            await commit(log, part(large), part(large))

    async def check(log):
        assert await stored(log) == ([("t", 0, b"z")] if is_reopened else [])

    use(tmp_path, scenario, **SPILLED)
    if is_reopened:
        use(tmp_path / "crashed", lambda log: append(log, message("z")))
    shutil.rmtree(tmp_path / "log")
    salvage(tmp_path / "crashed" / "log", tmp_path / "log", [], lambda _: None)
    use(tmp_path, check)


@pytest.mark.parametrize("failing", range(4))
def test_a_failed_write_leaves_nothing_and_the_log_goes_on(tmp_path, monkeypatch, failing):
    write, count = LogStorage.write, iter(range(100))

    def fail_once(store, *changes):
        if next(count) == failing:
            raise unavailable("the disk is full")
        write(store, *changes)

    async def scenario(log):
        await two_topics(log)
        monkeypatch.setattr(LogStorage, "write", fail_once)
        error = await refused(commit(log, *transfer()), Reason.UNAVAILABLE)
        assert error.metadata.get("stored") == (None if failing == 3 else "no")
        while log.problems():  # noqa: ASYNC110
            await asyncio.sleep(0.01)
        await commit(log, *transfer())
        assert await stored(log) == TRANSFER

    use(tmp_path, scenario, retry_s=0.01, **SPILLED)


def test_other_topics_take_appends_between_the_writes_of_a_commit(tmp_path):
    async def scenario(log):
        await two_topics(log)
        messages = [part("a" * 600_000) for _ in range(30)]
        large = asyncio.create_task(commit(log, *messages))
        await first_write(log)
        own = asyncio.create_task(append(log, message("own")))
        await append(log, message("other", topic="u"))
        before = await offsets(log)
        assert not large.done()
        assert before.partitions[0].end_offset == 0
        after_other = (await offsets(log, "u")).time_us
        assert before.time_us < after_other
        assert (await offsets(log, at_timestamp_us=after_other)).partitions[0].at_offset == 30
        await large
        await own
        assert [value[:5] for *_, value in await stored(log)] == [
            *[b"aaaaa"] * 30,
            b"other",
            b"own",
        ]

    use(tmp_path, scenario, **SPILLED)


def test_dropping_one_topic_aborts_the_commit_in_the_others(tmp_path):
    async def scenario(log):
        await two_topics(log)
        large = asyncio.create_task(commit(log, *transfer() * 10))
        await first_write(log)
        await log.delete_topic(log_pb2.DeleteTopicRequest(topic="u"))
        assert (await refused(large, Reason.IDENTITY_CHANGED)).metadata["stored"] == "no"
        await append(log, message("z"))

    async def check(log):
        assert await stored(log) == [("t", 0, b"z")]

    use(tmp_path, scenario, **SPILLED)
    use(tmp_path, check)


@both_sizes
def test_deletions_of_own_rows_get_their_locations(tmp_path, limits):
    async def scenario(log):
        await two_topics(log)
        await append(log, message("x", "y"))
        await commit(log, *transfer(), part(deletion(1, 3, key=UNCOMMITTED), deletion(0), "f"))
        assert [value for *_, value in await stored(log)][-3:] == [
            deletion(3, 4),
            deletion(0),
            b"f",
        ]
        elsewhere = commit(log, *transfer(), part(deletion(2, key=UNCOMMITTED)))
        await refused(elsewhere, Reason.INVALID_ARGUMENT)

    use(tmp_path, scenario, **limits)


@pytest.mark.parametrize(
    ("value", "key_path", "is_conflict"),
    [
        ('{"id": 10}', "id", True),
        ('{"\\u0069d": 1e1}', "id", True),
        ('{"id": 2, "id": 10}', "id", True),
        ('{"o": {"id": "10"}}', "o.id", True),
        ('{"id": 2}', "", True),
        ('{"id": 2, "o": {"id": 10}, "n": 1, "n": NaN}', "id", False),
        ("not JSON", "id", False),
        (deletion(0), "id", False),
        (encode_truncation(1), "id", True),
        (ERASURE, "id", True),
    ],
)
@pytest.mark.parametrize("others", [1, 1_500])
def test_a_later_record_conflicts_if_it_may_have_a_key(
    tmp_path, value, key_path, is_conflict, others
):
    async def scenario(log):
        await create(log, 2)
        await append(log, message('{"id": 10}'))
        condition = await on_keys(log, "9", "10", key_path=key_path)
        await commit(log, part(*['{"id": 3}'] * others, value, partition=1))
        call = commit(log, condition, part("new"))
        await (conflicts(call) if is_conflict else call)
        assert (await offsets(log)).partitions[0].end_offset == (1 if is_conflict else 2)

    use(tmp_path, scenario)


def test_each_message_is_checked_from_its_own_position_in_one_pass(tmp_path, monkeypatch):
    async def scenario(log):
        await create(log)
        messages = []
        for key in range(40):
            await append(log, message(json.dumps({"id": key})))
            messages.append(await on_keys(log, str(key)))
        late = [await on_keys(log, "39")]
        reads, read = [], log.reads.read
        monkeypatch.setattr(log.reads, "read", lambda request: reads.append(1) or read(request))
        await commit(log, *messages, part('{"id": 39}'))
        assert len(reads) == 1
        await conflicts(commit(log, *late, await on_keys(log, "39"), part("{}")))

    use(tmp_path, scenario)


def test_a_row_is_deleted_only_once(tmp_path):
    async def scenario(log):
        await create(log, 2)
        await append(log, message("a", "b", "c"))
        first, same, other, keyed = [
            *[await on_rows(log, *rows) for rows in ([0, 1], [1], [2])],
            await on_keys(log, "1", key_path=""),
        ]
        await commit(log, first, part(deletion(0, 1), partition=1))
        await commit(log, keyed)
        await conflicts(commit(log, same, part(deletion(1))))
        await commit(log, other, part(deletion(2)))
        before = await on_keys(log, "1")
        await commit(log, part(deletion(3), truncates=True))
        await conflicts(commit(log, before))

    use(tmp_path, scenario)


def test_too_many_keys_conflict_with_any_later_record(tmp_path, monkeypatch):
    async def scenario(log):
        await create(log)
        condition = await on_keys(log, "1", "2")
        await append(log, message('{"id": 3.5}'))
        await commit(log, condition)
        monkeypatch.setattr(conditions, "VALUES_MAX", 1)
        await conflicts(commit(log, condition))
        await commit(log, await on_keys(log, "1", "2"))

    use(tmp_path, scenario)


def test_only_commits_that_have_read_change_a_topic(tmp_path):
    times = []

    async def scenario(log):
        await two_topics(log)
        since_us = (await offsets(log)).time_us
        untouched = part(read_to=await read_to(log), has_no_later_records=True)
        await commit(log, untouched)
        await append(log, message("a"))
        await conflicts(commit(log, untouched))
        await commit(log, part("b", "c"), part("d"))
        await commit(log, part(has_read=True, unchanged_since_us=since_us), part("e", topic="u"))
        await commit(log, part("f", has_read=True, unchanged_since_us=since_us))
        await conflicts(commit(log, part("g", unchanged_since_us=since_us)))
        since_us = (await offsets(log)).time_us
        await commit(log, part(has_read=True, unchanged_since_us=since_us))  # As ERASE does.
        await conflicts(commit(log, part("g", unchanged_since_us=since_us)))
        times.append((await offsets(log)).time_us)

    use(tmp_path, scenario)
    use(
        tmp_path,
        lambda log: conflicts(commit(log, part("g", unchanged_since_us=times[0]))),
        Clock(2_000_000),
    )


class Editor:
    """Applies edits by noting them, and fails while ``failures`` is positive."""

    def __init__(self, log, failures=0):
        self.log, self.failures, self.applied = log, failures, []
        log.editor = self

    @asynccontextmanager
    async def editing(self, edits):
        name = edits[0].drop.name.encode()
        yield CheckedEdits(name, lambda: self.redo(name))

    async def redo(self, intent):
        assert self.log.has_unfinished_commit
        if self.failures:
            self.failures -= 1
            raise unavailable("the catalog is down")
        self.applied.append((intent, await stored(self.log)))
        return 7


EDITS = [{"drop": {"name": "old"}}]


@pytest.mark.parametrize("failures", [0, 1])
def test_records_become_readable_after_the_edits(tmp_path, failures):
    async def scenario(log):
        await two_topics(log)
        editor = Editor(log, failures)
        response = await commit(log, *transfer(), part(topic="", edits=EDITS))
        assert (response.revision, editor.applied) == (7, [(b"old", [])])
        assert await stored(log) == TRANSFER

    async def check(log):
        assert not log.has_unfinished_commit

    use(tmp_path, scenario)
    use(tmp_path, check)


@pytest.mark.parametrize("restarts", [False, True])
def test_edits_are_redone_until_they_apply(tmp_path, restarts):
    async def fail(log):
        await two_topics(log)
        Editor(log, failures=1_000)
        error = await refused(commit(log, *transfer(), part(edits=EDITS)), Reason.UNAVAILABLE)
        assert "stored" not in error.metadata
        assert await stored(log) == []
        if not restarts:
            await finish(log)

    async def finish(log):
        await refused(append(log, message("z")), Reason.UNAVAILABLE)
        editor = Editor(log)
        await log.redo_edits()
        await append(log, message("z"))
        assert [intent for intent, _ in editor.applied] == [b"old"]
        assert await stored(log) == [*TRANSFER, ("t", 0, b"z")]
        assert not log.has_unfinished_commit

    use(tmp_path, fail)
    if restarts:
        use(tmp_path, finish)


def test_few_plain_keys_are_checked_without_a_query(tmp_path, monkeypatch):
    async def scenario(log):
        await create(log)
        first, second = await on_keys(log, "1", "ann"), await on_keys(log, "2", "bob")
        await append(log, message('{"id": 3}', '{"id": "bob"}'))
        monkeypatch.delattr(key_hashes, "_query")
        await commit(log, first, part('{"id": 1}'))
        await conflicts(commit(log, second, part('{"id": 2}')))

    use(tmp_path, scenario)


@pytest.mark.parametrize("key_type", ["", "BIGINT", "UUID"])
def test_different_plain_keys_have_different_hashes(key_type):
    pieces = [
        "",
        " ",
        "-",
        "+",
        ".",
        "_",
        "0",
        "1",
        "e",
        "E",
        "x",
        "b",
        "f",
        "d",
        "inf",
        "NaN",
        "{",
    ]
    texts = {"".join(parts).encode() for parts in product(pieces, repeat=4)}
    texts |= {str(UUID(int=0xAB)).encode(), str(UUID(int=0xAB)).upper().encode()}
    texts |= {b"%d" % (10**digits + step) for digits in (14, 15, 17) for step in range(-2, 2)}
    plain = [text for text in texts if key_hashes.plain_keys([text], key_type)]
    assert len({*key_hashes.of_keys(pa.array(plain), "", key_type).hashes}) == len(plain) > 0


NUMBERS = st.from_regex(r"-?(0|[1-9][0-9]{0,24})(\.[0-9]{1,22})?([eE]-?[0-9])?", fullmatch=True)
VALUES = NUMBERS | st.one_of(
    NUMBERS, st.text(), st.booleans(), st.dictionaries(st.text(), st.integers())
).map(json.dumps)


@pytest.mark.slow
@settings(max_examples=30, deadline=None, derandomize=True)
@given(st.lists(VALUES, min_size=1, max_size=30), st.sampled_from(KeyForm))
def test_a_record_has_the_hash_of_the_key_that_a_tailer_gives_it(values, form):
    texts, reader = pa.array([f'{{"id": {one}}}' for one in values]), key_reader(form)
    keys = reader.normalize(reader.text_at(["id"], texts, Engine()))
    records = log_records.decode(log_records.encode(texts.cast(pa.binary())))
    hashes = key_hashes.of_records(records, "id").hashes
    assert hashes.tolist() == key_hashes.of_keys(keys).hashes.tolist()
