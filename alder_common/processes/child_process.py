"""Controls what a `multiprocessing` child imports, and makes it exit when its parent does."""

import multiprocessing
import os
import signal
import threading
from multiprocessing import util
from multiprocessing.connection import wait


def spawn_with_safe_path() -> None:
    """Makes `multiprocessing` start its interpreters with ``-P``.

    It starts them with ``-c``, so their first imports would search the working directory and run a
    user's ``signal.py`` or ``random.py``. It has no public option for interpreter flags, and
    PYTHONSAFEPATH would also reach the user's own programs, such as a credential helper.
    """
    flags = util._args_from_interpreter_flags  # type: ignore[attr-defined]
    util._args_from_interpreter_flags = lambda: [*flags(), "-P"]  # type: ignore[attr-defined]


def end_with_parent() -> None:
    """Makes this process exit when its parent exits or is killed.

    Also makes this process ignore Ctrl-C, because the parent receives the same signal and stops its
    children itself.
    """
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    threading.Thread(target=_wait_for_parent, daemon=True).start()


def _wait_for_parent() -> None:
    parent = multiprocessing.parent_process()
    if parent is not None:
        wait([parent.sentinel])
        os._exit(1)
