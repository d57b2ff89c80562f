"""Imitates a slow machine: all processes of a benchmark share one core with endless loops."""

import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from typing import Final

import psutil

_LOOP: Final = "import os\nparent = os.getppid()\nwhile os.getppid() == parent: sum(range(99999))"


@contextmanager
def busy_core(loops: int) -> Iterator[None]:
    """Moves this process and its descendants to one core, and back afterwards. Linux only."""
    cores = os.sched_getaffinity(0)
    with ExitStack() as stack:
        stack.callback(_move_to, cores)
        _move_to({min(cores)})
        for _ in range(loops):
            stack.callback(
                stack.enter_context(subprocess.Popen([sys.executable, "-Sc", _LOOP])).kill
            )
        yield


def _move_to(cores: set[int]) -> None:
    for process in (psutil.Process(), *psutil.Process().children(recursive=True)):
        with suppress(psutil.Error):
            for thread in process.threads():
                with suppress(ProcessLookupError):
                    os.sched_setaffinity(thread.id, cores)
