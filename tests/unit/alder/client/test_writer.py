"""A buffered writer stores each document once and in order, or says that it has not."""

import gc
import subprocess
import sys
import threading
import weakref
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest
from client_fakes import Model, documents_of, fake_server
from waiting import WAIT_S_MAX, eventually

import alder
from alder.catalog.positions import PositionVector
from alder.client import Connection, Token, Writer
from alder.client.write_buffer import WriteBuffer, size_of
from alder.conversion.documents import MESSAGE_BYTES_MAX, Target
from alder.errors import AlderError, Reason


@pytest.fixture
def server() -> Iterator[tuple[str, Model]]:
    with fake_server() as (address, model):
        model.create("events")
        yield address, model
        model.append_goes_on.set()


@pytest.fixture
def model(server: tuple[str, Model]) -> Model:
    return server[1]


@pytest.fixture
def connection(server: tuple[str, Model]) -> Iterator[Connection]:
    with alder.connect(server[0]) as opened:
        yield opened


class HeldLog:
    """Takes the place of a connection's append, and acknowledges nothing until it is released."""

    def __init__(self) -> None:
        self.released = threading.Event()
        self.sends: list[tuple[list[bytes], int | None]] = []

    def append(self, name: str, docs: list[bytes], partition: int | None, _: float) -> Token:
        self.sends.append((docs, partition))
        assert self.released.wait(WAIT_S_MAX)
        return Token({name: PositionVector({("log", 3): sum(len(one) for one, _ in self.sends)})})

    def writer(self, buffer_bytes: int = 16 << 20, timeout_s: float = WAIT_S_MAX) -> Writer:
        """Returns a writer whose first document is in flight."""
        writer = Writer(WriteBuffer(self.append, Target("events", None), buffer_bytes, timeout_s))
        writer.write(b"0")
        eventually(lambda: self.sends, "the first send")
        return writer


def test_documents_are_sent_without_a_flush(connection: Connection, model: Model) -> None:
    writer = connection.writer("events")
    for count in (1, 2):
        writer.write({"n": count})
        eventually(lambda count=count: len(model.documents("events")) == count, "a send")
    assert str(writer.flush()) == "events=log/0:2"


def test_writes_during_a_send_form_the_next_message_to_the_same_partition() -> None:
    log = HeldLog()
    writer = log.writer()
    for _ in range(500):
        writer.write("1")
    log.released.set()
    assert str(writer.close()) == "events=log/3:501"
    assert log.sends == [([b"0"], None), ([b"1"] * 500, 3)]


def test_a_send_is_one_message() -> None:
    log = HeldLog()
    writer = log.writer()
    for size in (MESSAGE_BYTES_MAX // 3,) * 3 + (2 * MESSAGE_BYTES_MAX,):
        writer.write(b"1" * size)
    log.released.set()
    writer.close()
    assert [len(docs) for docs, _ in log.sends] == [1, 2, 1, 1]


def test_write_serializes_at_once(connection: Connection, model: Model) -> None:
    model.append_goes_on.clear()
    event = {"tags": ["a"]}
    with connection.writer("events") as writer:
        writer.write(event)
        event["tags"].append("b")
        with pytest.raises(alder.DataError, match="NaN"):
            writer.write({"n": float("nan")})
        with pytest.raises(alder.ProgrammingError, match="is a list"):
            writer.write([event])
        writer.write(event)
        model.append_goes_on.set()
    assert documents_of(model, "events") == [{"tags": ["a"]}, {"tags": ["a", "b"]}]
    with pytest.raises(alder.InterfaceError, match="writer is closed"):
        writer.write(event)


def test_threads_keep_their_order_although_responses_are_lost(
    connection: Connection, model: Model
) -> None:
    def lose_some_responses() -> None:
        if len(model.appends) in (1, 3):
            raise AlderError(Reason.UNAVAILABLE, "the response is lost")

    def write_all(thread: int) -> None:
        for number in range(300):
            writer.write({"thread": thread, "n": number})

    model.after_message = lose_some_responses
    with connection.writer("events", buffer_bytes=8_000) as writer, ThreadPoolExecutor(4) as pool:
        list(pool.map(write_all, range(4)))
    stored = documents_of(model, "events")
    for thread in range(4):
        assert [one["n"] for one in stored if one["thread"] == thread] == list(range(300))


def test_a_full_buffer_and_a_flush_time_out_but_the_writer_continues() -> None:
    log = HeldLog()
    writer = log.writer(buffer_bytes=2 * size_of(b"0"), timeout_s=0.01)
    writer.write(b"1")
    with pytest.raises(alder.OperationalError, match=r"not written.* 2 unacknowledged"):
        writer.write(b"2")
    with pytest.raises(alder.OperationalError, match="flush timed out"):
        writer.flush(0.01)
    log.released.set()
    writer.flush()
    writer.write(b"3" * 1000)  # An empty buffer takes a document of any size.
    writer.close()
    assert [docs for docs, _ in log.sends] == [[b"0"], [b"1"], [b"3" * 1000]]


def test_every_call_raises_a_failed_send(connection: Connection, model: Model) -> None:
    writer = connection.writer("events")
    writer.write({})
    writer.flush()
    model.append_goes_on.clear()
    del model.collections["events"]
    for _ in range(3):
        writer.write({})
    model.append_goes_on.set()
    for call in (writer.flush, lambda: writer.write({}), writer.close):
        with pytest.raises(alder.ProgrammingError, match="last 3 of its 4 documents") as raised:
            call()
        assert raised.value.reason is Reason.UNKNOWN_COLLECTION
        assert raised.value.metadata["unacknowledged"] == "3"


def test_closing_the_connection_flushes_every_writer_and_raises_a_failure(
    connection: Connection, model: Model
) -> None:
    failing, writer = connection.writer("missing"), connection.writer("events")
    failing.write({})
    for number in range(100):
        writer.write({"n": number})
    with pytest.raises(alder.ProgrammingError, match="'missing' has stopped"):
        connection.close()
    assert len(model.documents("events")) == 100
    with pytest.raises(alder.InterfaceError):
        writer.write({})
    with pytest.raises(alder.InterfaceError):
        connection.cursor()


def test_a_dropped_writer_sends_its_documents_and_is_then_collected() -> None:
    log = HeldLog()
    writer = log.writer()
    writer.write(b"1")
    buffer = weakref.ref(writer.buffer)
    del writer
    gc.collect()
    log.released.set()
    eventually(lambda: buffer() is None, "the end of the buffer")
    assert [docs for docs, _ in log.sends] == [[b"0"], [b"1"]]


def test_a_writer_works_if_no_thread_can_start(monkeypatch: pytest.MonkeyPatch) -> None:
    def refuse(_: object) -> None:
        raise RuntimeError("can't create new thread at interpreter shutdown")

    log = HeldLog()
    log.released.set()
    monkeypatch.setattr(threading.Thread, "start", refuse)
    assert str(log.writer().close()) == "events=log/3:1"


def run_program(program: str, address: str) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-c", program, address]
    return subprocess.run(command, capture_output=True, text=True, timeout=WAIT_S_MAX, check=True)


EXITING = """
import atexit, multiprocessing, sys
atexit.register(lambda: writer.write({"n": 2000}))  # This runs after the client's handler.
from alder import connect

def write(numbers):
    writer = connect(sys.argv[1]).writer("events")
    for n in numbers:
        writer.write({"n": n})
    return writer

worker = multiprocessing.get_context("fork").Process(target=write, args=(range(1000),))
worker.start()
worker.join()
writer = write(range(1000, 2000))
connect(sys.argv[1]).writer("missing").write({})
"""


def test_an_exit_flushes_the_writers_or_prints_their_errors(server: tuple[str, Model]) -> None:
    ended = run_program(EXITING, server[0])
    assert documents_of(server[1], "events") == [{"n": n} for n in range(2001)]
    assert "'missing' has stopped, and the last 1 of its 1 documents" in ended.stderr


FORKING = """
import os, threading
from alder.client import Token, Writer
from alder.client.write_buffer import WriteBuffer
from alder.conversion.documents import Target

parent, released = os.getpid(), threading.Event()

def append(collection, docs, partition, timeout_s):
    if os.getpid() == parent:
        released.wait()
    print(*map(bytes.decode, docs), flush=True)
    return Token()

writer = Writer(WriteBuffer(append, Target("events", 0), 1000, 100))
writer.write("before")
if os.fork():
    os.wait()
    released.set()
else:
    writer.write("child")
"""


def test_after_a_fork_only_the_parent_sends_what_was_buffered() -> None:
    assert run_program(FORKING, "").stdout.split() == ["child", "before"]


MISSING_THE_SIGNAL = """
import multiprocessing, signal, threading
from alder.client import Token, Writer
from alder.client.write_buffer import WriteBuffer
from alder.conversion.documents import Target

written = threading.Event()

def append(collection, docs, partition, timeout_s):
    if docs == [b"last"]:
        written.wait()
        # Like a signal just before a wait, one that another thread gets interrupts nothing.
        signal.pthread_kill(threading.get_ident(), signal.SIGTERM)
    print(*map(bytes.decode, docs), flush=True)
    return Token()

def work():
    writer, lock = Writer(WriteBuffer(append, Target("events", 0), 1000, 100)), threading.Lock()
    lock.acquire()
    writer.write("first")
    writer.write("last")
    written.set()
    lock.acquire(timeout=60)

worker = multiprocessing.get_context("fork").Process(target=work, daemon=True)
worker.start()
worker.join(30)
print(worker.exitcode)
"""


def test_a_worker_ends_although_sigterm_has_not_interrupted_its_wait() -> None:
    assert run_program(MISSING_THE_SIGNAL, "").stdout.split() == ["first", "last", "-15"]
