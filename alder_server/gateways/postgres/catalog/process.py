"""Runs `worker.py` as a subprocess, which starts on demand and is stopped when idle."""

import asyncio
import os
import pickle
import socket
import subprocess
import sys
from typing import Any, Final

from alder.common_errors import over_limit
from alder.errors import AlderError

CPU_S_MAX: Final = 10.0
IDLE_S_MAX: Final = 600.0


class EngineProcess:
    """Sends calls to the worker process that runs system catalog queries, one call at a time."""

    def __init__(self) -> None:
        self._turn = asyncio.Lock()
        self._running: tuple[subprocess.Popen[bytes], socket.socket] | None = None
        self._idle: asyncio.TimerHandle | None = None

    async def call(self, method: str, *arguments: object) -> Any:
        """Calls a method of the worker's engine and returns its result. Raises AlderError."""
        request = pickle.dumps((CPU_S_MAX, method, arguments))
        async with self._turn:
            if self._idle is not None:
                self._idle.cancel()
            try:
                answer = pickle.loads(await self._exchange(request))
            except BaseException:
                # After a cancellation, the next caller would otherwise read this call's response.
                self.close()
                raise
            self._idle = asyncio.get_running_loop().call_later(IDLE_S_MAX, self.close)
        if isinstance(answer, AlderError):
            raise answer
        return answer

    def close(self) -> None:
        """Kills the worker process. The next call starts a new one."""
        if self._running is not None:
            (process, channel), self._running = self._running, None
            process.kill()
            process.wait()
            channel.close()

    async def _exchange(self, request: bytes) -> bytearray:
        if self._running is None or self._running[0].poll() is not None:
            self.close()
            self._running = _start()
        _, channel = self._running
        try:
            await asyncio.get_running_loop().sock_sendall(channel, request)
            return await _receive(channel, int.from_bytes(await _receive(channel, 4)))
        except ConnectionError as error:
            raise over_limit(
                f"a system catalog query took more than {CPU_S_MAX:g} s or used too much memory; "
                "simplify the query"
            ) from error


def _start() -> tuple[subprocess.Popen[bytes], socket.socket]:
    ours, theirs = socket.socketpair()
    with theirs:
        process = subprocess.Popen(
            [sys.executable, "-P", "-m", f"{__package__}.worker"],
            stdin=theirs.fileno(),
            stdout=theirs.fileno(),
            env={**os.environ, "PYTHONPATH": os.pathsep.join(sys.path)},
            # Ctrl-C in the server's terminal must reach only the server.
            start_new_session=True,
        )
    ours.setblocking(False)
    return process, ours


async def _receive(channel: socket.socket, size_bytes: int) -> bytearray:
    data = bytearray()
    while len(data) < size_bytes:
        part = await asyncio.get_running_loop().sock_recv(channel, size_bytes - len(data))
        if not part:
            raise ConnectionResetError
        data += part
    return data
