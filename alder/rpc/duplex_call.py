"""A blocking gRPC call that streams in both directions, and runs on its caller's thread.

With grpcio's public API, every message passes through two further threads, which doubles the CPU
time of a small query's round trip. So this module uses grpcio's internal ``SegregatedCall``, as its
option ``SingleThreadedUnaryStream`` does. No other module may depend on grpcio's internals.

The caller starts batches of operations, and gets one event for each batch. gRPC frees the call
after the last event, or when a signal handler raises an exception during a wait. Waiting for an
event after that would crash the process.
"""

import os
import threading
import time
from importlib import import_module
from typing import Any, Final

import grpc
import grpc.aio

_core: Final[Any] = import_module("grpc._cython.cygrpc")
_CODES: Final = {code.value[0]: code for code in grpc.StatusCode}
_STATUS: Final = "status"
_AWAITED: Final = "awaited"


class DuplexCall:
    """One thread at a time may send and receive. Any thread may close the call."""

    _unfinished = 0
    """The number of batches whose event is still to come."""

    def __init__(
        self, channel: Any, path: str, metadata: object, timeout_s: float | None = None
    ) -> None:
        """``channel`` is a blocking ``grpc.Channel``. Raises ValueError if it is closed."""
        self._pid = os.getpid()
        self._lock = threading.Lock()
        self._status: Any = None
        batches = (
            ((_core.SendInitialMetadataOperation(metadata, 0),), None),
            ((_core.ReceiveInitialMetadataOperation(0),), None),
            ((_core.ReceiveStatusOnClientOperation(0),), _STATUS),
        )
        deadline_s = None if timeout_s is None else time.time() + timeout_s
        self._call = channel._channel.segregated_call(
            0, path.encode(), None, deadline_s, metadata, None, batches
        )
        self._unfinished = len(batches)

    def is_open(self) -> bool:
        """False if gRPC knows that the call has ended. It does not wait for the network."""
        # An empty batch finishes at once, so its event follows those that are already queued.
        return self._run(()) and self._status is None

    def receive(self, request: bytes | None = None) -> bytes | None:
        """Sends ``request`` if it is given, and waits for the next message.

        Returns None if the call has ended with the status OK. Raises grpc.RpcError for any other.
        """
        receiving = _core.ReceiveMessageOperation(0)
        sending = () if request is None else (_core.SendMessageOperation(request, 0),)
        if self._run((*sending, receiving)) and (message := receiving.message()) is not None:
            return message  # type: ignore[no-any-return]
        with self._lock:
            self._wait_for(None)
        if self._status is None:
            raise _failure(grpc.StatusCode.CANCELLED, "the call was interrupted", ())
        if (code := _CODES.get(self._status.code(), grpc.StatusCode.UNKNOWN)) is grpc.StatusCode.OK:
            return None
        raise _failure(code, self._status.details(), self._status.trailing_metadata())

    def close(self) -> None:
        """Cancels the call and frees it. A forked child leaves its parent's calls alone."""
        if self._unfinished and self._pid == os.getpid():
            self._cancel()
            if self._lock.acquire(blocking=False):  # Or else the waiting thread takes the events.
                try:
                    self._wait_for(None)
                finally:
                    self._lock.release()

    __del__ = close

    def _run(self, operations: tuple[object, ...]) -> bool:
        """Runs a batch. Returns False if the call had already ended."""
        with self._lock:
            if self._status is not None or not self._unfinished:
                return False
            self._call.operate(operations, _AWAITED)
            self._unfinished += 1
            self._wait_for(_AWAITED)
            return True

    def _wait_for(self, tag: str | None) -> None:
        """Takes events up to the one with this tag; all of them if the tag is None."""
        try:
            while self._unfinished:
                self._unfinished -= 1
                event = self._call.next_event()
                if event.tag is _STATUS:
                    [self._status] = event.batch_operations
                elif tag is not None and event.tag is tag:
                    return
        except BaseException:
            self._unfinished = 0
            self._cancel()
            raise

    def _cancel(self) -> None:
        self._call.cancel(_core.StatusCode.cancelled, "cancelled by the client")


def _failure(code: grpc.StatusCode, details: str, trailing: Any) -> grpc.RpcError:
    return grpc.aio.AioRpcError(code, grpc.aio.Metadata(), grpc.aio.Metadata(*trailing), details)
