"""Imports Alder once and forks the processes that tests start.

Importing takes two seconds of processor time for each node, command and worker process; a fork
takes milliseconds. The forked program is a real process that can be paused and killed. A program
is started the usual way if it needs another interpreter setup, and always with ``--long``.
"""

import ctypes
import fcntl
import gc
import json
import mmap
import os
import runpy
import select
import signal
import socket
import subprocess
import sys
import tempfile
import threading
from collections.abc import Callable
from contextlib import suppress
from functools import cache
from importlib import import_module
from multiprocessing import popen_spawn_posix, util
from pathlib import Path
from typing import Final

import fork_client
from fork_client import ForkedProcess

FRESH_VARIABLE: Final = "ALDER_TEST_FRESH_PROCESSES"
_READ_AT_START: Final = ("PYTHONPATH", "PYTHONHASHSEED", "LD_PRELOAD", "TZ", "ALDER_TRACES")
_ENVIRONMENT: Final = dict(os.environ)
_PRELOADED: Final = (
    "alder.cli.results.running",
    "alder.cli.commands.collection",
    "alder.cli.commands.status",
    "alder_server.commands.backup",
    "alder_server.commands.ingest",
    "alder_server.commands.node",
    "alder_server.commands.serve",
    "alder_server.commands.verify",
    "alder_server.nodes.tailer",
    "multiprocessing.spawn",
    "numpy.ma",
)
_STARTING: Final = threading.Lock()


def address() -> str:
    """The socket of this process's fork server, which is started at the first call."""
    with _STARTING:
        return _started()[0]


def python() -> list[str]:
    """A command that runs like ``python``, for programs whose process id does not matter."""
    return [sys.executable, "-S", fork_client.__file__, address()]


def alder() -> list[str]:
    """The command ``alder``, run by :func:`python`."""
    return [*python(), "-m", "alder.cli.main"]


def fork_workers(server: Callable[[], str] = address, group: int = 0) -> None:
    """Makes ``multiprocessing`` get its spawned processes from a fork server, in this group."""
    workers = {}

    def spawn(_python, arguments, inherited):
        files = {one: one for one in (0, 1, 2, *inherited)}
        program = arguments[arguments.index("-c") :]
        worker = ForkedProcess(server(), program, files, group=group)
        workers[worker.pid] = worker
        return worker.pid

    def poll(popen, flag=os.WNOHANG):
        worker = workers[popen.pid]
        popen.returncode = worker.poll() if flag else worker.wait()
        return popen.returncode

    util.spawnv_passfds = spawn
    popen_spawn_posix.Popen.poll = poll


@cache
def _started() -> tuple[str, object, object]:
    """The server ends when its standard input closes, which is when this process ends."""
    folder = tempfile.TemporaryDirectory(prefix="alder-forks-")
    path = f"{folder.name}/socket"
    with socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as listener:
        listener.bind(path)
        listener.listen(128)
        server = subprocess.Popen(
            [sys.executable, __file__, str(listener.fileno())],
            stdin=subprocess.PIPE,
            pass_fds=[listener.fileno()],
            env=_ENVIRONMENT,
            start_new_session=True,
        )
    return path, server, folder


def _preload() -> None:
    """Imports as ``alder.cli.main`` does, and lists DuckDB's functions for every aggregator."""
    os.environ.setdefault("GRPC_VERBOSITY", "NONE")
    import_module("alder.system.import_blocker").leave_out_pandas()
    for name in _PRELOADED:
        import_module("alder.system.quick_import").quick_import(name)
    import_module("aggregator.statement.security").Catalog.of_engine()
    # A fork that freed all this at its exit would first have to copy every page of it.
    imported = [vars(module).copy() for module in list(sys.modules.values()) if module]
    ctypes.pythonapi.Py_IncRef(ctypes.py_object(imported))
    gc.freeze()


def _accept(listener: socket.socket) -> socket.socket:
    """Forks for each request, and returns in the child only."""
    # multiprocessing blocks SIGTERM while it starts its tracker, which may have started us.
    signal.pthread_sigmask(signal.SIG_SETMASK, ())
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)
    # The inherited listener may have a number beyond those that select() takes.
    ready = select.poll()
    for file in (listener, sys.stdin):
        ready.register(file, select.POLLIN)
    while sys.stdin.fileno() not in dict(ready.poll()):
        connection, _ = listener.accept()
        if os.fork() == 0:
            signal.signal(signal.SIGCHLD, signal.SIG_DFL)
            listener.close()
            return connection
        connection.close()
    os._exit(0)


def _fork_program(connection: socket.socket) -> list[str]:
    """Returns the program's arguments in a new process; this one reports how that one ends."""
    message, (network, *received), _, _ = socket.recv_fds(connection, 1 << 20, 64)
    arguments, environment, directory, numbers, group = json.loads(message)
    if pid := os.fork():
        for one in received:
            os.close(one)
        _report_exit(connection, pid, is_leader=not group)
    os.setpgid(0, group)
    if not os.path.samefile(network, fork_client.NETWORK):
        assert ctypes.CDLL(None).setns(network, 0) == 0, "can't join the network namespace"
    os.close(network)
    connection.send(b"%d" % os.getpid())
    connection.close()
    # First out of the way, since a received descriptor may have the number that another one needs.
    moved = [fcntl.fcntl(one, fcntl.F_DUPFD, max(numbers) + 1) for one in received]
    for one in received:
        os.close(one)
    for one, number in zip(moved, numbers, strict=True):
        os.dup2(one, number)
        os.close(one)
    os.chdir(directory)
    os.environ.clear()
    os.environ.update(environment)
    return arguments


def _report_exit(connection: socket.socket, pid: int, is_leader: bool) -> None:
    def kill_if_abandoned() -> None:
        with suppress(OSError):
            connection.recv(1)
        with suppress(ProcessLookupError):
            os.killpg(pid, signal.SIGKILL)

    if is_leader:
        threading.Thread(target=kill_if_abandoned, daemon=True).start()
    code = os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])
    with suppress(OSError):
        connection.send(b"%d" % code)
    os._exit(0)


def _unshare_metrics() -> None:
    """Forked processes share their metrics by design, but these belong to different servers."""
    latency, metrics = map(
        import_module, ("alder_common.telemetry.latency", "alder_common.telemetry.metrics")
    )
    latency.LATENCIES.__init__()
    for metric in metrics.DECLARED:
        if isinstance(metric, metrics.Shared):
            metric.cells = latency.shared_cells(len(metric.cells))
    supervisor = import_module("alder_common.tasks.supervisor")
    supervisor._FAILURES = mmap.mmap(-1, len(supervisor._FAILURES))
    hangs = import_module("alder_common.processes.hangs")
    hangs._HANGS = mmap.mmap(-1, len(hangs._HANGS))
    marks = import_module("aggregator.execution.commit_marks").MARKS_OF_SERVER
    marks.__init__(latency.PROCESSES_MAX)


def _run(arguments: list[str], server: str) -> None:
    """Runs ``-m MODULE``, ``-c CODE`` or a script, as ``python`` would."""
    differs = any(os.environ.get(name) != _ENVIRONMENT.get(name) for name in _READ_AT_START)
    if differs or FRESH_VARIABLE in os.environ:
        os.execv(sys.executable, [sys.executable, *arguments])
    _unshare_metrics()
    fork_workers(lambda: server, os.getpgrp())
    sys.stdin, sys.stdout = open(0, closefd=False), open(1, "w", closefd=False)  # noqa: SIM115
    match arguments:
        case ["-m", module, *rest]:
            sys.argv, sys.path[0] = ["-m", *rest], os.getcwd()
            runpy.run_module(module, run_name="__main__", alter_sys=True)
        case ["-c", code, *rest]:
            sys.argv, sys.path[0] = ["-c", *rest], ""
            exec(code, {"__name__": "__main__"})
        case [script, *_]:
            sys.argv, sys.path[0] = arguments, str(Path(script).parent)
            runpy.run_path(script, run_name="__main__")


if __name__ == "__main__":
    _listener = socket.socket(fileno=int(sys.argv[1]))
    _server = _listener.getsockname()
    _preload()
    _run(_fork_program(_accept(_listener)), _server)
