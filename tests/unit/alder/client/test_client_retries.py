"""Retried appends are stored once, and calls fail over to another address where that is safe."""

import random
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest
from client_fakes import Model
from gateway import Gateway
from hypothesis import given, seed
from hypothesis import strategies as st
from jvm import free_port
from waiting import WAIT_S_MAX, eventually

from alder.client import Connection, OperationalError, ProgrammingError, connect, producers
from alder.client.channel import LOST_RESPONSES_MAX, resolve_target
from alder.client.endpoint import Endpoint, NoAnswer
from alder.errors import AlderError, Reason
from alder.v1.query_pb2 import ExecuteResponse


@pytest.fixture(autouse=True)
def short_pauses(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(producers, "_PAUSE_S_MIN", 0.001)
    monkeypatch.setattr(producers, "RETRY_S", WAIT_S_MAX)
    monkeypatch.setattr("alder.conversion.documents.MESSAGE_RECORDS_MAX", 10)


@pytest.fixture
def connection(server: tuple[str, Model]) -> Iterator[Connection]:
    with connect(server[0]) as opened:
        yield opened


@pytest.fixture
def breaking(server: tuple[str, Model]) -> Iterator[Connection]:
    """A connection with two addresses; the first breaks once the server has received a message."""
    address, model = server
    with closing(Gateway(address)) as gateway, connect(f"{gateway.address},{address}") as opened:
        gateway.open()
        model.after_message = gateway.cut
        yield opened


def numbered(count: int) -> list[bytes]:
    return [b'{"n":%d}' % n for n in range(count)]


def lose_answers(model: Model, share: float, reason: Reason = Reason.UNAVAILABLE) -> None:
    chance = random.Random(1)

    def lose() -> None:
        if chance.random() < share:
            raise AlderError(reason, "the log is away")

    model.after_message = lose


def test_a_small_append_is_one_call(connection: Connection, model: Model) -> None:
    for _ in range(3):
        connection.append("gh", numbered(2))
    assert [request.sequence for request in model.appends] == [0, 2, 4]
    assert (len(model.sequences), model.producer_calls) == (1, 0)


@pytest.mark.parametrize("count", [3, 500])
def test_an_append_fails_over_to_the_next_address(
    breaking: Connection, model: Model, count: int
) -> None:
    token = breaking.append("gh", iter(numbered(count)))
    assert model.documents("gh") == numbered(count)
    assert (token.positions["gh"]["log", 0], model.producer_calls) == (count, 1)


def test_only_the_last_window_of_a_long_iterator_is_kept_and_resent(
    connection: Connection, model: Model, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(producers, "WINDOW_BYTES", 1000)
    lose_answers(model, 0.1)
    connection.append("gh", iter(numbered(1000)))
    assert model.documents("gh") == numbered(1000)
    numbers = [request.sequence for request in model.appends]
    assert 0 < max(map(int.__sub__, numbers, numbers[1:], strict=False)) <= 50


def test_joined_appends_are_stored_once(connection: Connection, model: Model) -> None:
    lose_answers(model, 0.3)
    with ThreadPoolExecutor(8) as threads:
        tokens = list(threads.map(lambda one: connection.append("gh", [one]), numbered(200)))
    stored = model.documents("gh")
    assert len({request.sequence for request in model.appends}) < len(stored) == 200
    assert [stored[token.positions["gh"]["log", 0] - 1] for token in tokens] == numbered(200)


def test_an_error_of_the_document_source_is_not_retried(connection: Connection) -> None:
    def rows() -> Iterator[bytes]:
        yield from numbered(55)
        raise OperationalError(Reason.UNAVAILABLE, "the cursor broke")

    with pytest.raises(OperationalError, match=r"^the cursor broke$"):
        connection.append("gh", rows())


def test_documents_after_a_failed_append_are_not_skipped(
    connection: Connection, model: Model, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(producers, "RETRY_S", 0.05)
    connection.append("gh", [b"a"])
    lose_answers(model, 1)
    with pytest.raises(OperationalError, match="away; the last documents may be in the log"):
        connection.append("gh", [b"b"])
    lose_answers(model, 0)
    connection.append("gh", [b"c"])
    assert model.documents("gh") == [b"a", b"b", b"c"]


def test_a_timeout_or_close_ends_the_retries(connection: Connection, model: Model) -> None:
    lose_answers(model, 1)
    with pytest.raises(OperationalError):
        connection.append("gh", [b"a"], timeout_s=0.1)
    with ThreadPoolExecutor(1) as threads:
        appending = threads.submit(connection.append, "gh", [b"b"])
        eventually(lambda: b"b" in model.documents("gh"), "the first try")
        connection.close()
        assert "connection was closed" in str(appending.exception())


def test_an_expired_producer_is_replaced(connection: Connection, model: Model) -> None:
    connection.append("gh", [b"a"])
    model.sequences.clear()
    connection.append("gh", [b"b"])
    assert model.documents("gh") == [b"a", b"b"]


def test_an_append_is_not_retried_after_the_log_was_rolled_back(
    connection: Connection, model: Model
) -> None:
    lose_answers(model, 1, Reason.IDENTITY_CHANGED)
    with pytest.raises(OperationalError):
        connection.append("gh", [b"a"])
    assert len(model.appends) == 1


@pytest.mark.slow
def test_a_forked_process_uses_its_own_producers(server: tuple[str, Model], model: Model) -> None:
    program = f"""
import alder, os
connection = alder.connect("{server[0]}")
connection.append("gh", [b"before"])
if os.fork() == 0:
    connection.append("gh", [b"child"])
    os._exit(0)
os.wait()
connection.append("gh", [b"parent"])
"""
    subprocess.run([sys.executable, "-c", program], check=True, timeout=WAIT_S_MAX)
    assert model.documents("gh") == [b"before", b"child", b"parent"]


def test_a_query_fails_over_to_the_next_address(breaking: Connection, model: Model) -> None:
    assert breaking.execute("SELECT 7").fetchall() == [(7,)]
    assert len(model.queries) == 2


@pytest.mark.parametrize("breaks", [1, 100])
def test_a_read_is_retried_a_few_times_at_its_only_address(server, model, breaks) -> None:
    def restart() -> None:
        if len(model.queries) <= breaks:
            gateway.cut()
            gateway.restore()

    with closing(Gateway(server[0])) as gateway, connect(gateway.address) as connection:
        gateway.open()
        model.after_message = restart
        if breaks == 1:
            assert connection.execute("SELECT 7").fetchall() == [(7,)]
        else:
            with pytest.raises(OperationalError, match="broke before the response"):
                connection.execute("SELECT 7")
    assert len(model.queries) == min(breaks + 1, LOST_RESPONSES_MAX)


def test_a_complete_result_survives_the_loss_of_its_stream(connection, monkeypatch) -> None:
    def until_trailer(endpoint, call, request=None, receive=Endpoint.receive):
        if responses and responses[-1].HasField("trailer"):
            raise NoAnswer(Reason.UNAVAILABLE, "the connection broke")
        responses.append(ExecuteResponse.FromString(data := receive(endpoint, call, request)))
        return data

    responses = []
    monkeypatch.setattr(Endpoint, "receive", until_trailer)
    assert connection.execute("SELECT 7").fetchall() == [(7,)]
    assert responses[-1].HasField("trailer")


def test_a_change_that_was_sent_is_not_repeated(breaking: Connection, model: Model) -> None:
    model.query_error = AlderError(Reason.ALREADY_EXISTS, "there is a view v")
    with pytest.raises(OperationalError, match="broke before the response") as caught:
        breaking.execute("/* new */ create VIEW v AS SELECT 1")
    assert [query.query_id for query in model.queries] == [caught.value.metadata["query_id"]]
    assert breaking.describe("gh").collection.name == "gh"


def test_a_change_that_was_not_sent_goes_to_the_next_address(server: tuple[str, Model]) -> None:
    with connect(f"127.0.0.1:{free_port()},{server[0]}") as connection:
        assert connection.create_collection("new").name == "new"


def test_addresses_that_never_responded_are_not_retried(caplog: pytest.LogCaptureFixture) -> None:
    target = f"127.0.0.1:{free_port()},127.0.0.1:{free_port()}"
    with connect(target) as nobody, pytest.raises(OperationalError, match=f"answers at {target};"):
        nobody.append("gh", [{}])
    assert "trying again" not in caplog.text


_SPELLINGS = {"a:1": "a:1", " alder://a:1/": "a:1", "[::1]:2 ": "[::1]:2", "": None, "b": None}


@seed(1)
@given(st.lists(st.sampled_from(list(_SPELLINGS)), min_size=2, max_size=4))
def test_a_list_of_addresses_is_valid_only_if_each_address_is(parts: list[str]) -> None:
    meant = [_SPELLINGS[part] for part in parts]
    if None in meant:
        with pytest.raises(ProgrammingError, match="not a valid server address"):
            resolve_target(",".join(parts))
    else:
        assert resolve_target(",".join(parts)).split(",") == sorted(set(meant), key=meant.index)
