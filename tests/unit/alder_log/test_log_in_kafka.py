"""The parts of the log in Kafka that can be tested without a broker."""

import uuid
from types import SimpleNamespace
from urllib.parse import quote

import pytest
from hypothesis import given, seed
from hypothesis import strategies as st

from alder.catalog.model import Collection
from alder.errors import AlderError, Reason
from alder_log.block import Block
from alder_log.history import Bounds, History
from alder_log.kafka.messages import KafkaPartition
from alder_log.kafka.state import FORMAT, INT64, STATE_FORMAT, State
from alder_log.kafka.url import LogUrl, new_topic_id
from alder_log.place import Recovered, StoredTopic
from alder_log.topics import TopicSpec
from alder_server.nodes.kafka_log import check_kind
from controller.collections.requests import sources

URL = "kafka://a:1,b:2/alder"


@seed(1)
@given(st.text(min_size=1), st.integers(1, 99), st.booleans())
def test_options_of_the_url(path: str, replicas: int, managed: bool) -> None:
    options = f"config_file={quote(path)}&replicas={replicas}&managed={str(managed).lower()}"
    parsed = LogUrl.parse(f"{URL}?{options}")
    assert parsed == LogUrl("a:1,b:2", "alder", path, replicas, managed=managed)


@seed(1)
@given(st.integers(0, 40), st.text(max_size=4) | st.text("?&=/*#[%:0", max_size=4))
def test_any_text_is_a_url_or_refused(place: int, text: str) -> None:
    whole = f"{URL}?replicas=3"
    try:
        parsed = LogUrl.parse(whole[:place] + text + whole[place + 1 :])
    except AlderError as error:
        reason = error.reason
        assert reason is Reason.INVALID_ARGUMENT
    else:
        assert LogUrl.parse(str(parsed)).state == parsed.state


@pytest.mark.parametrize(
    "url",
    ["a:1/p", "kafka://a:1", "kafka://u:pw@a:1/p", f"{URL}*"]
    + [f"{URL}?{option}" for option in ("replicas=0", "x", "managed=1")],
)
def test_the_error_for_an_invalid_url_shows_the_valid_form(url: str) -> None:
    with pytest.raises(AlderError, match='write log = "kafka://'):
        LogUrl.parse(url)


@seed(1)
@given(st.binary(), st.integers(0, 1 << 60), st.integers(0))
def test_a_message_gives_its_block_or_is_damaged(payload: bytes, offset: int, flip: int) -> None:
    topic = TopicSpec("t", new_topic_id(), 2)
    partition = KafkaPartition(LogUrl.parse(URL).topic(topic), topic, 1)
    block = Block(offset, 3, 5, payload)
    _, _, key, value = partition.encode(block, 7)
    found = partition.decode(0, key, value)
    assert (found.block, found.generation) == (block, 7)
    assert partition.decode(0, payload, value) is None
    damaged = bytearray(value)
    damaged[flip % len(value)] ^= 1
    with pytest.raises(AlderError, match="is damaged"):
        partition.decode(0, key, bytes(damaged))


@pytest.mark.parametrize("entries", [{FORMAT: INT64.pack(STATE_FORMAT + 1)}, {b"other": b"{}"}])
def test_an_unknown_state_topic_is_refused(entries: dict[bytes, bytes]) -> None:
    state = State()
    state.update(entries)
    with pytest.raises(AlderError, match="run the version that wrote it"):
        state.recovered(lambda _: True)


@pytest.mark.parametrize(
    ("new_id", "right", "wrong", "advice"),
    [
        (uuid.uuid4, "", URL, "remove the log setting"),
        (new_topic_id, URL, "", "restore the log setting"),
    ],
)
def test_the_other_kind_of_log_is_refused(new_id, right: str, wrong: str, advice: str) -> None:
    collection = Collection("t", 1, sources=sources([], str(new_id()), 1))
    snapshot = SimpleNamespace(collections={"t": collection})
    check_kind(snapshot, right)
    with pytest.raises(AlderError, match=advice):
        check_kind(snapshot, wrong)


def test_bytes_of_the_first_format_are_read() -> None:
    """These bytes represent data in users' topics, so never change them."""
    topic, partition = map(
        bytes.fromhex,
        ("00000000000000000000000000000007", "0000000000000000000000000000000700000000"),
    )
    state = State()
    state.update(
        {
            b"format": (1).to_bytes(8),
            b"topic/" + topic: (
                b'{"name": "t", "topic_id": "00000000-0000-0000-0000-000000000007", '
                b'"partitions": 1, "retention_ms": 0}'
            ),
            b"begin/" + partition: (2).to_bytes(8),
            b"end/" + partition: (5).to_bytes(8),
            b"producer/" + topic: b"entry",
            b"timestamp": (8).to_bytes(8),
        }
    )
    spec = TopicSpec("t", uuid.UUID(int=7), 1)
    stored = StoredTopic(spec, [Bounds(2, 5)], [History()])
    assert state.recovered(lambda _: True) == Recovered([stored], {topic: b"entry"}, 8, False)
    key = bytes.fromhex("0000000000000000000000000000000700000000000000000000000200000007")
    value = bytes.fromhex("02030000000500000000000000872dee38726f7773")
    url = LogUrl.parse(URL).topic(spec)
    found = KafkaPartition(url, spec, 0).decode(0, key, value)
    assert (found.block, found.generation) == (Block(2, 3, 5, b"rows"), 7)
    assert url.topic == "alder.t.000000000000"
