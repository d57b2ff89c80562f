"""Runs a server on a failing disk, once for each seed. Needs failing_disk.c preloaded.

Each run does: start, create a collection, append, seal, merge, query, stop, restart, append and
query. The seed selects which system call fails, with which error, and for how long. Consecutive
seeds spread evenly over all calls of each kind.
"""

import asyncio
import ctypes
import errno
import json
import logging
import random
import shutil
import sys
import traceback
from collections import Counter
from contextlib import AsyncExitStack
from functools import partial
from pathlib import Path
from typing import NamedTuple

from shared_duckdb import shared_databases
from small_server import TICK_S, Server, User, patiently, running

from alder.errors import AlderError, Reason

KINDS = ("write", "sync", "open", "rename")
FOR_EVER = 1 << 30
GOLDEN_RATIO = 0.6180339887498949
LIBRARY = ctypes.CDLL(None)
CALLS = (ctypes.c_int * len(KINDS)).in_dll(LIBRARY, "fault_calls")


class Fault(NamedTuple):
    kind: str
    errno: int
    torn: bool = False


FAULTS = (
    Fault("write", errno.ENOSPC),
    Fault("write", errno.ENOSPC, torn=True),
    Fault("write", errno.EIO),
    Fault("write", 0),
    Fault("sync", errno.ENOSPC),
    Fault("sync", errno.EIO),
    Fault("open", errno.EMFILE),
    Fault("open", errno.ENOSPC),
    Fault("open", errno.EIO),
    Fault("rename", errno.ENOSPC),
    Fault("rename", errno.EIO),
)


def variable(name: str) -> ctypes.c_int:
    return ctypes.c_int.in_dll(LIBRARY, f"fault_{name}")


def arm(root: Path, **values: int) -> None:
    CALLS[:] = [0] * len(KINDS)
    for name, value in {"hits": 0, **values}.items():
        variable(name).value = value
    (ctypes.c_char * 1024).in_dll(LIBRARY, "fault_root").value = bytes(root)


async def heal_after(duration_s: float) -> None:
    while not variable("hits").value:  # noqa: ASYNC110 - C code sets it
        await asyncio.sleep(TICK_S / 2)
    await asyncio.sleep(duration_s)
    variable("kind").value = -1


async def started(stack: AsyncExitStack, data: Path) -> Server:
    """Starts a server. A start may fail, but only with a transient error that a retry overcomes."""
    servers = []

    async def start() -> None:
        try:
            servers.append(await stack.enter_async_context(running(data)))
        except OSError as error:
            raise AlderError(Reason.UNAVAILABLE, str(error)) from error
        except AlderError as error:
            assert error.reason is Reason.UNAVAILABLE, error  # noqa: PT017
            raise

    await patiently(start)
    return servers[0]


async def life(data: Path, user: User) -> None:
    for counts in ((5, 70, 70, 5), (5,)):
        async with AsyncExitStack() as stack:
            server = await started(stack, data)
            await patiently(partial(user.create, server))
            for count in counts:
                await patiently(partial(user.append, server, count))
                await patiently(partial(user.ask, server))
            await patiently(partial(is_settled, server))
            await patiently(partial(user.ask, server))


async def is_settled(server: Server) -> bool:
    """True if all rows are sealed and merged, and the server reports no problem."""
    shards = server.parts.leaves["leaf-0"].open_shards().values()
    views = [(len(one.view.segments), one.view.tail_rows < 60) for one in shards]
    return views == [(1, True)] and await server.problems_are([])


class Complaints(logging.Handler):
    """Collects log lines that a failing disk must not cause: tracebacks and reports of damage."""

    def __init__(self) -> None:
        super().__init__()
        self.lines: list[str] = []

    def emit(self, record: logging.LogRecord) -> None:
        line = self.format(record)
        if record.exc_info or "is damaged" in line or "built again from the log" in line:
            self.lines.append(line)


async def run(seed: int, data: Path, calls: list[int]) -> None:
    chance = random.Random(seed)
    fault = FAULTS[seed % len(FAULTS)]
    kind = KINDS.index(fault.kind)
    first = int(seed * GOLDEN_RATIO % 1 * calls[kind])
    last = chance.choice([first + fault.torn, FOR_EVER])
    arm(data, kind=kind, first=first, last=last, errno=fault.errno, torn=fault.torn)
    healing = asyncio.create_task(heal_after(chance.uniform(0, 6 * TICK_S)))
    await life(data, User(keyed=chance.random() < 0.5))
    healing.cancel()


def main(root: Path, seeds: range) -> None:
    complaints = Complaints()
    logging.getLogger().addHandler(complaints)
    arm(root / "sound", kind=-1)
    asyncio.run(life(root / "sound", User(keyed=False)))
    calls, met, failed = list(CALLS), Counter[str](), []
    for seed in seeds:
        complaints.lines.clear()
        try:
            asyncio.run(run(seed, root / str(seed), calls))
            assert not complaints.lines, complaints.lines[0]
        except Exception:  # noqa: BLE001 - all seeds are tried
            failed.append(seed)
            print(f"seed {seed}, {FAULTS[seed % len(FAULTS)]}:", file=sys.stderr)
            traceback.print_exc(limit=-3, chain=False)
        met[FAULTS[seed % len(FAULTS)].kind] += bool(variable("hits").value)
        arm(root / "none", kind=-1)
        shutil.rmtree(root / str(seed), ignore_errors=True)
    print(json.dumps({"calls": dict(zip(KINDS, calls, strict=True)), "met": met, "failed": failed}))


if __name__ == "__main__":
    with shared_databases():
        main(Path(sys.argv[1]), range(int(sys.argv[2]), int(sys.argv[3])))
