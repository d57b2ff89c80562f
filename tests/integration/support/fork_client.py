"""Starts a Python program through the fork server (see ``fork_server.py``).

As a script it stands in for ``python``: ``python -S fork_client.py SOCKET -m alder status``. It
imports only the standard library, so that it starts in milliseconds.
"""

import contextlib
import json
import os
import select
import signal
import socket
import sys

NETWORK = "/proc/thread-self/ns/net"
"""The child joins the network namespace of the thread that asks for it."""


class ForkedProcess:
    """A child of the fork server, with the methods of ``subprocess.Popen`` that tests use.

    ``files`` maps the child's file descriptors to ours. The child joins the process ``group``, or
    leads a new one. It is killed if this process ends first, unless it joined a group.
    """

    def __init__(self, server, arguments, files, environment=os.environ, group=0):
        self.returncode = None
        self._socket = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        self._socket.connect(server)
        request = [
            list(map(os.fsdecode, arguments)),
            dict(environment),
            os.getcwd(),
            [*files],
            group,
        ]
        with open(NETWORK) as network:
            sent = [network.fileno(), *files.values()]
            socket.send_fds(self._socket, [json.dumps(request).encode()], sent)
        self.pid = int(self._socket.recv(32))

    def poll(self):
        return self._exit_code(0)

    def wait(self, timeout=None):
        """The exit code. Raises TimeoutError."""
        if self._exit_code(timeout) is None:
            raise TimeoutError(f"process {self.pid} still runs after {timeout} s")
        return self.returncode

    def send_signal(self, number):
        if self.poll() is None:
            with contextlib.suppress(ProcessLookupError):
                os.kill(self.pid, number)

    def terminate(self):
        self.send_signal(signal.SIGTERM)

    def kill(self):
        self.send_signal(signal.SIGKILL)

    def _exit_code(self, timeout):
        ended = select.poll()
        ended.register(self._socket, select.POLLIN)
        if self.returncode is None and ended.poll(None if timeout is None else timeout * 1000):
            # The message stays in the socket, because several threads may wait for it.
            self.returncode = int(self._socket.recv(32, socket.MSG_PEEK))
        return self.returncode

    def __del__(self):
        self._socket.close()


if __name__ == "__main__":
    process = ForkedProcess(sys.argv[1], sys.argv[2:], {0: 0, 1: 1, 2: 2})
    for forwarded in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(forwarded, lambda number, _: os.kill(process.pid, number))
    code = process.wait()
    sys.exit(code if code >= 0 else 128 - code)
