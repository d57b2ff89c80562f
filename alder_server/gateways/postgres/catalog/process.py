"""Starts the process of `worker.py` when it is needed, calls it, and ends it when it is idle."""

import asyncio
import os
import pickle
import socket
import subprocess
import sys
from typing import Any, Final

from alder.errors import AlderError, Reason

CPU_S_MAX: Final = 10.0
IDLE_S_MAX: Final = 600.0


class EngineProcess:
    """Makes one call at a time."""

    def __init__(self) -> None:
        self._turn = asyncio.Lock()
        self._running: tuple[subprocess.Popen[bytes], socket.socket] | None = None
        self._idle: asyncio.TimerHandle | None = None

    async def call(self, method: str, *arguments: object) -> Any:
        """The result of a method of the engine. Raises AlderError."""
        request = pickle.dumps((CPU_S_MAX, method, arguments))
        async with self._turn:
            if self._idle is not None:
                self._idle.cancel()
            try:
                answer = pickle.loads(await self._exchange(request))
            except BaseException:
                # After a cancellation, the next caller would get this one's answer.
                self.close()
                raise
            self._idle = asyncio.get_running_loop().call_later(IDLE_S_MAX, self.close)
        if isinstance(answer, AlderError):
            raise answer
        return answer

    def close(self) -> None:
        """Ends the process; the next call starts another."""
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
            raise AlderError(
                Reason.LIMIT,
                f"a query of the system catalog took more than {CPU_S_MAX:g} s or too much memory; "
                "ask for less",
            ) from error


def _start() -> tuple[subprocess.Popen[bytes], socket.socket]:
    ours, theirs = socket.socketpair()
    with theirs:
        process = subprocess.Popen(
            [sys.executable, "-P", "-m", f"{__package__}.worker"],
            stdin=theirs.fileno(),
            stdout=theirs.fileno(),
            env={**os.environ, "PYTHONPATH": os.pathsep.join(sys.path)},
            # Ctrl-C in the server's terminal is for the server alone.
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
