"""Measures how long the prompt takes to open: python time_prompt.py HOST:PORT"""

import os
import pty
import statistics
import sys
import time

import psutil


def opening(server: str) -> tuple[float, float]:
    """Seconds, and seconds of CPU, from the start of the process until the prompt is drawn."""
    begin = time.monotonic()
    pid, terminal = pty.fork()
    if not pid:
        os.environ["TERM"] = "xterm"
        os.execl(sys.executable, sys.executable, "-m", "alder", "sql", "--server", server)
    shown = b""
    while b"alder>" not in shown:
        shown += os.read(terminal, 4096)
    took = time.monotonic() - begin, sum(psutil.Process(pid).cpu_times()[:2])
    os.close(terminal)
    os.waitpid(pid, 0)
    return took


if __name__ == "__main__":
    wall, cpu = map(statistics.median, zip(*(opening(sys.argv[1]) for _ in range(7)), strict=True))
    print(f"the prompt opens in {wall:.2f} s ({cpu:.2f} s of CPU), median of 7")
