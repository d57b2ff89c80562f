"""An application's clients: each is a process with its own connection, which repeats one call.

A process reads its :class:`Caller` from stdin, makes a first call, and prints "ready". After the
next line on stdin it runs, and prints its :class:`Calls`. It stays connected until stdin closes,
so that the server's CPU time can be read first.
"""

import http.client
import os
import random
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from enum import StrEnum
from typing import Final

import orjson

import alder
from bench.generators import activity

TABLE: Final = "activity"
_NEWEST: Final = (
    f"SELECT number, action, page FROM {TABLE} WHERE visitor.id = ? ORDER BY number DESC LIMIT 20"
)
_PEER_NEWEST: Final = (
    f"SELECT (doc -> 'number')::bigint AS number, doc ->> 'action', doc -> 'page' FROM {TABLE} "
    "WHERE doc @> %s ORDER BY number DESC LIMIT 20"
)

Call = Callable[[], object]


class Role(StrEnum):
    """The call that a client repeats. A write has one event; a read gets a user's newest 20."""

    APPEND = "append"
    BUFFERED = "buffered write"
    POST = "HTTP write"
    INSERT = "INSERT"
    READ = "read"
    DASHBOARD = "dashboard"
    PEER_INSERT = "peer INSERT"
    PEER_READ = "peer read"


@dataclass(frozen=True, slots=True)
class Caller:
    """One client process. ``address`` is host:port, or a connection string for psycopg."""

    role: Role
    address: str
    threads: int = 1
    statements: Sequence[str] = ()
    environment: Mapping[str, str] = field(default_factory=dict)


@dataclass(slots=True)
class Calls:
    """The outcome of a client. ``latencies_s`` has its successful calls, except the first one."""

    seconds: float = 0.0
    latencies_s: list[float] = field(default_factory=list)
    errors: list[str] = field(default_factory=list)

    @property
    def rate(self) -> float:
        """Successful calls per second."""
        return len(self.latencies_s) / self.seconds


class Running:
    """Client processes that are connected, and wait for :meth:`begin`."""

    def __init__(self, processes: Sequence[subprocess.Popen[bytes]]) -> None:
        self._processes = processes

    def begin(self, seconds: float) -> None:
        """Lets all clients run for this long."""
        for process in self._processes:
            _send(process, seconds)

    def outcomes(self) -> list[Calls]:
        """Waits for the clients, and returns their outcomes in order."""
        return [Calls(**orjson.loads(_receive(process))) for process in self._processes]


@contextmanager
def started(callers: Sequence[Caller]) -> Iterator[Running]:
    """Starts a process for each client, and waits until each has made its first call."""
    command, pipe = [sys.executable, "-m", "bench.harness.callers"], subprocess.PIPE
    with ExitStack() as stack:
        processes = []
        for caller in callers:
            environment = {**os.environ, **caller.environment}
            process = subprocess.Popen(command, stdin=pipe, stdout=pipe, env=environment)
            processes.append(stack.enter_context(process))
            stack.callback(process.kill)
            _send(process, caller)
        for process in processes:
            _receive(process)
        yield Running(processes)


def _send(process: subprocess.Popen[bytes], value: object) -> None:
    assert process.stdin is not None
    process.stdin.write(orjson.dumps(value) + b"\n")
    process.stdin.flush()


def _receive(process: subprocess.Popen[bytes]) -> bytes:
    assert process.stdout is not None
    if not (line := process.stdout.readline()):
        raise RuntimeError(f"a client process failed with the exit code {process.wait()}")
    return line


def _connect(caller: Caller) -> tuple[Call, Call]:
    """Returns the client's call, and a function that waits until its writes are durable."""
    rng = random.Random()

    def event() -> dict[str, object]:
        return activity.event(rng, time.time_ns() // 1_000)

    if caller.role == Role.BUFFERED:
        writer = alder.connect(caller.address).writer(TABLE)
        return lambda: writer.write(event()), writer.flush
    if caller.role == Role.POST:
        web = http.client.HTTPConnection(caller.address)
        return lambda: _post(web, orjson.dumps(event())), lambda: None
    if caller.role in (Role.APPEND, Role.READ, Role.DASHBOARD):
        connection = alder.connect(caller.address)
        calls: dict[Role, Call] = {
            Role.APPEND: lambda: connection.append(TABLE, [event()]),
            Role.READ: lambda: connection.execute(_NEWEST, [activity.user_id(rng)]).fetchall(),
            Role.DASHBOARD: lambda: connection.execute(rng.choice(caller.statements)).fetchall(),
        }
        return calls[caller.role], lambda: None

    import psycopg

    execute = psycopg.connect(caller.address, autocommit=True).execute
    calls = {
        Role.INSERT: lambda: execute(
            f"INSERT INTO {TABLE} (number, action) VALUES (%s, %s)",
            [time.time_ns() // 1_000, "open"],
        ),
        Role.PEER_INSERT: lambda: execute(
            f"INSERT INTO {TABLE} VALUES (%s)", [orjson.dumps(event()).decode()]
        ),
        Role.PEER_READ: lambda: execute(
            _PEER_NEWEST, [orjson.dumps({"visitor": {"id": activity.user_id(rng)}}).decode()]
        ).fetchall(),
    }
    return calls[caller.role], lambda: None


def _post(web: http.client.HTTPConnection, body: bytes) -> None:
    web.request("POST", f"/v1/collections/{TABLE}/documents", body)
    with web.getresponse() as response:
        text = response.read()
    if response.status != http.HTTPStatus.OK:
        raise RuntimeError(f"HTTP {response.status}: {text!r}")


def _repeat(call: Call, until_s: float, calls: Calls) -> None:
    while (begun_s := time.perf_counter()) < until_s:
        try:
            call()
        except Exception as error:  # noqa: BLE001 - the row reports it
            calls.errors.append(f"{error!s:.200}")
        else:
            calls.latencies_s.append(time.perf_counter() - begun_s)


def _main() -> None:
    caller = Caller(**orjson.loads(sys.stdin.readline()))
    call, flush = _connect(caller)
    call()
    flush()
    print("ready", flush=True)
    seconds = float(sys.stdin.readline())
    calls, begun_s = Calls(), time.perf_counter()
    with ThreadPoolExecutor(caller.threads) as pool:
        for _ in range(caller.threads):
            pool.submit(_repeat, call, begun_s + seconds, calls)
    flush()
    calls.seconds = time.perf_counter() - begun_s
    print(orjson.dumps(calls).decode(), flush=True)
    sys.stdin.read()


if __name__ == "__main__":
    _main()
