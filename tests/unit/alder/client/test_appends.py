"""Concurrent small appends share one RPC, and each has the outcome that it would have alone."""

import threading
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor

import pyarrow as pa
import pytest
from waiting import WAIT_S_MAX, eventually

from alder.catalog.positions import PositionVector
from alder.client import InternalError, OperationalError, Token, TruncatedDocument
from alder.client.append_route import AppendRoute
from alder.client.appends import Appends
from alder.conversion import log_records
from alder.conversion.documents import MESSAGE_BYTES_MAX, SMALL_BYTES_MAX, Target, TypedDocument
from alder.errors import Reason
from alder.v1 import log_pb2

TARGET = Target("c", None)


class Scene:
    """A channel to a fake log that blocks a call with the document ``held`` until released."""

    def __init__(self, threads: ThreadPoolExecutor) -> None:
        self.calls: list[pa.Table] = []
        self.timeouts_s: list[float | None] = []
        self.answers = threading.Semaphore(0)
        self.closed = threading.Event()
        self.was_reached = True
        self.appends = Appends(self)
        self._threads = threads
        threads.submit(self.appends.append, TARGET, [b"held"], None)
        eventually(lambda: self.calls, "the first call")

    def at_any(self, call, may_repeat) -> object:
        return call(self)

    def append_route(self, endpoint) -> AppendRoute:
        return AppendRoute(endpoint)

    def leave(self, endpoint) -> None:
        pass

    def unary(self, method, request, timeout_s) -> None:
        raise InternalError(Reason.INTERNAL, "the progress is unknown")

    def upload(self, method, requests, timeout_s) -> log_pb2.AppendResponse:
        [request] = requests
        table = log_records.decode(log_records.as_arrow(request).records)
        values = table["value"].to_pylist()
        if b"refused" in values:
            raise OperationalError(Reason.LIMIT, "too long")
        self.timeouts_s.append(timeout_s)
        self.calls.append(table)
        if b"lost" in values:
            raise OperationalError(Reason.UNAVAILABLE, "no answer")
        end = PositionVector({("log", 2): sum(map(len, self.calls))})
        assert b"held" not in values or self.answers.acquire(timeout=WAIT_S_MAX)
        return log_pb2.AppendResponse(token=end.to_proto())

    def queued(self, docs: object, timeout_s: float | None = None) -> Future[Token]:
        queue = self.appends._queues[TARGET]
        before = len(queue)
        future = self._threads.submit(self.appends.append, TARGET, docs, timeout_s)
        eventually(lambda: len(queue) > before, "an append that waits")
        return future

    def sent(self) -> list[list[bytes]]:
        """Releases the first call, and returns the documents of each later call."""
        self.answers.release()
        self._threads.shutdown()
        eventually(lambda: not self.appends._queues, "the end of all calls")
        return [table["value"].to_pylist() for table in self.calls[1:]]


@pytest.fixture
def scene() -> Iterator[Scene]:
    with ThreadPoolExecutor(32) as threads:
        made = Scene(threads)
        yield made
        made.answers.release(2)


def test_combined_appends_keep_their_order_and_get_their_own_tokens(scene: Scene) -> None:
    typed = TypedDocument("t", '{"d":"date"}')
    appended = [[b"a", b"b"], pa.table({"n": [1]}), [typed], [TruncatedDocument(b"cut", 99)]]
    tokens = [scene.queued(docs) for docs in appended]
    assert scene.sent() == [[b"a", b"b", b'{"n":1}', b"t", b"cut"]]
    assert [token.result().positions["c"]["log", 2] for token in tokens] == [3, 4, 5, 6]
    assert scene.calls[1]["types"].to_pylist() == [None, None, None, typed.types, None]
    assert scene.calls[1]["original_size_bytes"].to_pylist() == [0, 0, 0, 0, 99]


def test_a_document_that_the_log_refuses_fails_its_own_append_only(scene: Scene) -> None:
    good, bad = scene.queued([b"a"]), scene.queued([b"refused"])
    assert scene.sent() == [[b"a"]]
    assert good.result().positions["c"]["log", 2] == 2
    assert bad.exception().reason is Reason.LIMIT


def test_appends_in_doubt_are_not_resent_if_their_progress_is_unknown(scene: Scene) -> None:
    both = scene.queued([b"a"]), scene.queued([b"lost"])
    assert scene.sent() == [[b"a", b"lost"]]
    assert [one.exception().reason for one in both] == [Reason.INTERNAL] * 2


def test_each_append_has_its_own_deadline(scene: Scene) -> None:
    assert scene.queued([b"late"], 0.01).exception().reason is Reason.DEADLINE
    scene.queued([b"a"], WAIT_S_MAX)
    scene.queued([b"b"])
    assert scene.sent() == [[b"a", b"b"]]
    assert scene.timeouts_s[1] is None


def test_large_appends_and_other_targets_are_not_queued(scene: Scene) -> None:
    scene.appends.append(TARGET, [bytes(SMALL_BYTES_MAX + 1)], None)
    scene.appends.append(Target("c", 1), [b"a"], None)
    scene.appends.append(Target("d", None), [b"a"], None)
    assert len(scene.calls) == 4


def test_a_joined_message_is_bounded(scene: Scene) -> None:
    fitting = MESSAGE_BYTES_MAX // SMALL_BYTES_MAX
    for _ in range(fitting + 1):
        scene.queued([bytes(SMALL_BYTES_MAX)])
    assert list(map(len, scene.sent())) == [fitting, 1]
