"""Runs a coroutine as a plain call, if it has nothing to wait for.

No other task runs meanwhile, so such work needs no execution slot and no timer, and can't be
cancelled. The same code can thus serve both the calls that wait and those that don't.
"""

import threading
from collections.abc import Coroutine
from typing import Any, Final


class _WouldWait(BaseException):
    """Like cancellation, it must pass the handlers of errors."""


class _Caller(threading.local):
    may_wait = True
    waits = 0


_CALLER: Final = _Caller()


def at_once[T](work: Coroutine[Any, Any, T]) -> T | None:
    """The result of ``work``, or None if it would wait. It must have no side effects until then."""
    before, _CALLER.may_wait = _CALLER.may_wait, False
    try:
        work.send(None)
    except StopIteration as done:
        result: T = done.value
        return result
    except _WouldWait:
        return None
    finally:
        _CALLER.may_wait = before
    work.close()
    return None


def will_wait() -> None:
    """Ends work that runs :func:`at_once`. Call it before starting what the caller waits for."""
    if not _CALLER.may_wait:
        raise _WouldWait
    _CALLER.waits += 1


def count_waits() -> int:
    """Equal before and after some work if that could have run at once."""
    return _CALLER.waits
