"""The worker process for system catalog queries. It reads calls from stdin and responds on stdout.

The queries run in a separate process so that the operating system can enforce a time limit and a
memory limit. DuckDB's own limits are not enough: it can't be interrupted while it plans a query,
and its memory limit does not cover single large values.
"""

import pickle
import resource
import signal
import sys
from contextlib import suppress
from pathlib import Path
from typing import Final

from alder.errors import AlderError
from alder.runtime.import_blocker import leave_out_pandas
from alder.runtime.memory_allocator import share_memory
from alder_server.gateways.postgres.catalog.engine import MEMORY_BYTES_MAX, Engine

_GROWTH_BYTES_MAX: Final = 3 * MEMORY_BYTES_MAX


def main() -> None:
    """Serves calls until stdin ends. Each response is a 4-byte length followed by a pickle."""
    leave_out_pandas()
    share_memory()
    engine = Engine()
    _limit_memory()
    with suppress(EOFError, BrokenPipeError):
        while True:
            cpu_s_max, method, arguments = pickle.load(sys.stdin.buffer)
            # The timer's signal has no handler, so it ends the process.
            signal.setitimer(signal.ITIMER_PROF, cpu_s_max)
            try:
                answer = pickle.dumps(getattr(engine, method)(*arguments))
            except AlderError as error:
                answer = pickle.dumps(error)
            signal.setitimer(signal.ITIMER_PROF, 0)
            sys.stdout.buffer.writelines([len(answer).to_bytes(4), answer])
            sys.stdout.buffer.flush()


def _limit_memory() -> None:
    """Limits this process's memory growth on Linux. An existing lower limit is kept."""
    with suppress(OSError, ValueError):
        pages = int(Path("/proc/self/statm").read_text().split()[5])
        limit = pages * resource.getpagesize() + _GROWTH_BYTES_MAX
        resource.setrlimit(resource.RLIMIT_DATA, (limit, limit))


if __name__ == "__main__":
    main()
