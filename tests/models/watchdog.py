"""Ends a test process that pytest-timeout can't interrupt, after printing its stacks.

pytest-timeout raises an exception in the test, so that fixtures can stop their servers. That does
not end a test that hangs in native code or swallows the exception, and its timer is off during the
teardown of a failed test. The timer of ``faulthandler`` is a C thread, which needs no GIL.
"""

import faulthandler
import os

import pytest
from pytest_timeout import is_debugging

_GRACE_S = 10
"""The watchdog waits a little longer than pytest-timeout, which ends a test more gently."""
_LIMIT_S = pytest.StashKey[float]()


class Watchdog:
    def __init__(self):
        # During a test, descriptor 2 is captured, and what is captured dies with the process.
        self._stderr = os.dup(2)

    def pytest_timeout_set_timer(self, item, settings):
        item.stash[_LIMIT_S] = settings.timeout + _GRACE_S
        self._start(item)

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_teardown(self, item):
        self._start(item)

    def pytest_timeout_cancel_timer(self):
        faulthandler.cancel_dump_traceback_later()

    def _start(self, item):
        if _LIMIT_S in item.stash and not is_debugging():
            faulthandler.dump_traceback_later(item.stash[_LIMIT_S], exit=True, file=self._stderr)
