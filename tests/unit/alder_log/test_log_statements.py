"""The log commits a statement only if nothing has changed what it read."""

import asyncio
import json

import pyarrow as pa
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from log_scenario import append, bounds, create, message, refused, stream, use

from alder.catalog.baseline import KeyForm
from alder.conversion import log_records
from alder.errors import Reason
from alder.v1 import log_pb2
from alder_log import key_hashes, reservations
from tailer.decode.engine import Engine
from tailer.decode.key_forms import key_reader


async def statement(log, *keys, key_path="id"):
    """The messages of a statement that has read the log just now, and writes a key in each."""
    offsets = await log.offsets(log_pb2.OffsetsRequest(topic="t"))
    first = log_pb2.AppendRequest(topic="t")
    first.statement.number, first.statement.key_path = offsets.statement_number, key_path
    for one in offsets.partitions:
        first.statement.read_to.positions.add(partition=one.partition, next_offset=one.end_offset)
    ahead = [log_pb2.AppendRequest() for _ in keys]
    for request, key in zip(ahead, keys, strict=True):
        request.statement.keys = log_records.encode([key.encode()])
    messages = [first, *ahead, *(message(json.dumps({"id": key})) for key in keys)]
    messages[-1].statement.last = True
    return messages


def test_only_one_of_two_statements_commits(tmp_path):
    async def scenario(log):
        await create(log)
        first, second, empty = [await statement(log, *keys) for keys in ("ab", "cd", "")]
        await append(log, *first)
        for late in (second, empty):
            error = await refused(append(log, *late), Reason.CONFLICT)
            assert error.metadata["parts_stored"] == "0"
        second, empty = await statement(log, "c"), await statement(log)
        await log.append(stream(*empty))
        await refused(append(log, *second), Reason.CONFLICT)
        assert await bounds(log) == [(0, 2)]

    use(tmp_path, scenario)


def test_a_statement_from_before_a_restart_is_refused(tmp_path):
    messages = []

    async def before(log):
        await create(log)
        messages.extend(await statement(log, "a"))

    use(tmp_path, before)
    use(tmp_path, lambda log: refused(append(log, *messages), Reason.CONFLICT))


@pytest.mark.parametrize(
    ("text", "key_path", "conflicts"),
    [
        ('{"id": 10}', "id", True),
        ('{"\\u0069d": 1e1}', "id", True),
        ('{"id": 2, "id": 10}', "id", True),
        ('{"o": {"id": "10"}}', "o.id", True),
        ('{"id": 2}', "", True),
        ('{"id": 2, "o": {"id": 10}, "n": 1, "n": NaN}', "id", False),
        ("not JSON", "id", False),
    ],
)
def test_an_append_conflicts_if_it_may_have_a_key(tmp_path, text, key_path, conflicts):
    async def scenario(log):
        await create(log, 2)
        await append(log, message('{"id": 10}'))
        messages = await statement(log, "9", "10", key_path=key_path)
        await append(log, message(*['{"id": 3}'] * 1_500, text, partition=1))
        call = log.append(stream(*messages))
        await (refused(call, Reason.CONFLICT) if conflicts else call)
        assert (await bounds(log))[0] == (0, 1 if conflicts else 3)

    use(tmp_path, scenario)


def test_a_statement_without_its_last_message_stores_nothing(tmp_path):
    async def scenario(log):
        await create(log)
        messages = await statement(log, "a", "b")
        await refused(log.append(stream(*messages[:-1])), Reason.UNAVAILABLE)
        assert await bounds(log) == [(0, 0)]

    use(tmp_path, scenario)


def test_a_large_statement_holds_back_statements_but_no_append(tmp_path):
    async def scenario(log):
        await create(log)
        *begun, last = await statement(log, "a", "b")
        others = []

        async def slowly():
            for one in begun:
                yield one
            assert await append(log, message('{"id": "a"}')) == {0: 2}
            others.append(asyncio.create_task(append(log, *await statement(log, "c"))))
            await append(log, message("{}"))
            yield last

        await log.append(slowly())
        await refused(others[0], Reason.CONFLICT)
        assert await bounds(log) == [(0, 4)]

    use(tmp_path, scenario, group_bytes_max=1)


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
    assert key_hashes.of_records(records, "id").tolist() == key_hashes.of_keys(keys).tolist()


def test_a_reserved_name_refuses_other_writes_until_it_is_released_or_expires(
    tmp_path, monkeypatch
):
    async def reserve(log, owner, seconds):
        [request] = await statement(log)
        request.statement.reservation, request.statement.reserve_s = owner, seconds
        await log.append(stream(request))

    async def scenario(log):
        await create(log)
        await reserve(log, 7, 1e9)
        await refused(append(log, message("{}")), Reason.UNAVAILABLE)
        await refused(append(log, *await statement(log, "a")), Reason.CONFLICT)
        for seconds in (0, 1):
            await refused(reserve(log, 8, seconds), Reason.CONFLICT)
        await reserve(log, 7, 0)
        await append(log, message("{}"))
        monkeypatch.setattr(reservations, "RESERVED_S_MAX", 0)
        await reserve(log, 8, 1e9)
        await append(log, message("{}"))

    use(tmp_path, scenario)
