"""The `alder` command with a log that reads the time from a file; see `simulated_time.py`.

The first argument is that file. It has the seconds by which the clock is ahead of the real one.
"""

import sys
import time
from pathlib import Path

from aggregator import folding
from alder.cli.main import main
from alder_server.nodes import kafka_log
from controller.collections import retention_clock

PAUSE_S = 0.2
"""The real time between two clock records, and between two attempts to fold."""

if __name__ == "__main__":
    path = Path(sys.argv.pop(1))
    kafka_log._now_us = lambda: round((time.time() + float(path.read_text())) * 1e6)
    retention_clock._interval_s = lambda _: PAUSE_S
    folding._next_try_s = lambda _: time.monotonic() + PAUSE_S
    main()
