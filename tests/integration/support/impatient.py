"""Runs an `alder` command with short limits for hangs. SIGUSR1 blocks a process's event loop."""

import os
import runpy
import signal
import threading

from alder_common.processes import hangs
from alder_server.nodes import monitor

PROGRAM = (__file__,)

if __name__ == "__main__":
    hangs.CHECK_S, hangs.REPORT_S = 0.1, 0.5
    hangs.RESTART_S = float(os.environ["TEST_RESTART_S"])
    monitor.STOP_S_MAX = float(os.environ["TEST_STOP_S_MAX"])
    signal.signal(signal.SIGUSR1, lambda *_: threading.Event().wait())
    runpy.run_module("alder.cli.main", run_name="__main__", alter_sys=True)
