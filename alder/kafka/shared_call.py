"""Coalesces identical concurrent requests to Kafka brokers into one call."""

import threading
from collections.abc import Callable
from copy import copy
from typing import Generic, TypeVar

from alder.errors import AlderError

T = TypeVar("T")


class SharedCall(Generic[T]):
    """Runs one call at a time, and shares its outcome with the threads that are waiting.

    A result is never stale: a thread uses it only if the call began after the thread arrived. A
    failure is shared with all waiting threads; otherwise each would wait for its own timeout.
    """

    def __init__(self) -> None:
        self._changed = threading.Condition()
        self._begun = 0
        self._ended = 0
        self._outcome: T | AlderError | None = None

    def result(self, call: Callable[[], T]) -> T:
        """Returns or raises the outcome of ``call``, which this or another thread runs."""
        outcome = self._outcome_or_turn()
        if outcome is None:
            try:
                outcome = call()
            except AlderError as error:
                outcome = error
            finally:
                with self._changed:
                    self._outcome, self._ended = outcome, self._begun
                    self._changed.notify_all()
        if isinstance(outcome, AlderError):
            raise copy(outcome)
        return outcome

    def _outcome_or_turn(self) -> T | AlderError | None:
        """Waits for an outcome that this thread may use. None means that it must run the call."""
        with self._changed:
            begun, ended = self._begun, self._ended
            while True:
                outdated = ended if isinstance(self._outcome, AlderError) else begun
                if self._outcome is not None and self._ended > outdated:
                    return self._outcome
                if self._begun == self._ended:
                    self._begun += 1
                    return None
                self._changed.wait()
