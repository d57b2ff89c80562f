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
        self._turn = threading.Lock()
        self._begun = 0
        self._ended = 0
        self._outcome: T | AlderError | None = None

    def result(self, call: Callable[[], T]) -> T:
        """What ``call`` returns or raises, here or in another thread."""
        begun, ended = self._begun, self._ended
        with self._turn:
            outcome = self._outcome
            outdated = ended if isinstance(outcome, AlderError) else begun
            if outcome is None or self._ended <= outdated:
                self._begun += 1
                try:
                    outcome = call()
                except AlderError as error:
                    outcome = error
                self._outcome, self._ended = outcome, self._begun
        if isinstance(outcome, AlderError):
            raise copy(outcome)
        return outcome
