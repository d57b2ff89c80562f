"""Lets threads that ask brokers the same question share a call."""

import threading
from collections.abc import Callable
from copy import copy
from typing import Generic, TypeVar

from alder.errors import AlderError

T = TypeVar("T")


class SharedCall(Generic[T]):
    """One call runs at a time, and its outcome serves those who have waited for their turn.

    An answer is never older than the question: it counts only if its call began after that. A
    failure counts for all who were waiting, or each of them would wait for a timeout of its own.
    """

    def __init__(self) -> None:
        self._changed = threading.Condition()
        self._begun = 0
        self._ended = 0
        self._outcome: T | AlderError | None = None

    def result(self, call: Callable[[], T]) -> T:
        """What ``call`` returns or raises, here or in another thread."""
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
        """Waits for an outcome that counts; None if this thread is to make the call."""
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
