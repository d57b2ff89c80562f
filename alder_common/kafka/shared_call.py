"""Coalesces identical concurrent requests to Kafka brokers into one call."""

import threading
from collections.abc import Callable
from copy import copy

from alder.errors import AlderError


class SharedCall[T]:
    """Runs one call at a time, and shares its outcome with the threads that are waiting.

    A thread accepts a successful result only if the call began after the thread started waiting, so
    results are never stale. A failure goes to all waiting threads at once; otherwise each thread
    would repeat the call and wait for its own timeout.
    """

    def __init__(self) -> None:
        self._changed = threading.Condition()
        self._begun = 0
        self._ended = 0
        self._outcome: T | AlderError | None = None

    def result(self, call: Callable[[], T]) -> T:
        """Returns the result of ``call``, or raises its error.

        Either this thread runs the call, or it shares the outcome of another thread's call.
        """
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
        """Waits for another thread's call, and returns its result or error unless that is stale.

        Returns None if it is this thread's turn to run the call.
        """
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
