"""A producer that appends events at a fixed rate, in a process separate from the query client.

Its arguments are the server, the collection, the file, and events per second. It reads the file,
prints "ready", and waits for a line on stdin. After the last batch is acknowledged, it prints how
many seconds it finished behind schedule.
"""

import subprocess
import sys
import time
from pathlib import Path
from typing import Final

from alder.client import connect

TICK_S: Final = 0.025
STOP_S_MAX: Final = 300


class Writer:
    """A producer process, which waits until :meth:`begin` is called."""

    def __init__(self, target: str, collection: str, path: Path, rate: float) -> None:
        command = [
            sys.executable,
            "-m",
            "bench.harness.writer",
            target,
            collection,
            str(path),
            str(rate),
        ]
        self._process = subprocess.Popen(
            command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
        )
        assert self._process.stdout is not None
        if self._process.stdout.readline() != "ready\n":
            raise RuntimeError("the producer process did not start")

    def begin(self) -> None:
        """Starts appending."""
        assert self._process.stdin is not None
        self._process.stdin.write("go\n")
        self._process.stdin.flush()

    def over(self) -> bool:
        """True once the producer has exited."""
        return self._process.poll() is not None

    def late_s(self) -> float:
        """Waits for the producer, and returns its seconds behind schedule. Raises if it failed."""
        output, _ = self._process.communicate(timeout=STOP_S_MAX)
        if self._process.returncode:
            raise RuntimeError("the producer process failed")
        return float(output)


def _main(target: str, collection: str, path: Path, rate: float) -> None:
    documents = path.read_bytes().splitlines()
    count = max(round(rate * TICK_S), 1)
    batches = [documents[place : place + count] for place in range(0, len(documents), count)]
    with connect(target) as connection:
        print("ready", flush=True)
        sys.stdin.readline()
        begun = time.perf_counter()
        for number, batch in enumerate(batches):
            time.sleep(max(begun + number * TICK_S - time.perf_counter(), 0))
            connection.append(collection, batch)
        print(time.perf_counter() - begun - len(batches) * TICK_S)


if __name__ == "__main__":
    _main(sys.argv[1], sys.argv[2], Path(sys.argv[3]), float(sys.argv[4]))
