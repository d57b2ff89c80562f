"""Real deployments on loopback for tests: one process group, or every tier as its own processes.

Both give the same view: a target to connect to, and processes that can be killed and restarted by
name. Every wait follows the process; only processes started here are ended, by their id.
"""

import os
import signal
import subprocess
import sys
import threading
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path

import fork_server
import psutil
from fork_client import ForkedProcess
from jvm import free_port
from waiting import WAIT_S_MAX, eventually

from alder.client import Connection, connect
from alder.rpc.ports import is_loopback

QUERY_PROCESSES = int(os.environ.get("ALDER_TEST_QUERY_PROCESSES", sys.platform == "linux"))
QUICK_SAVING = "\n[log]\ntrim_interval_s = 0.2\n"


@dataclass
class ManagedProcess:
    """One `alder` process, or ``program`` in its place, that prints a ready line.

    It comes from the fork server, unless it has to be ``fresh``: to import other code, or to be
    the parent of its worker processes.
    """

    name: str
    arguments: list[str]
    log_path: Path
    program: tuple[str, ...] = ("-m", "alder.cli.main")
    fresh: bool = False
    process: ForkedProcess | None = None

    def start(self) -> None:
        """Starts it and waits for its ready line. Raises AssertionError with its output."""
        ready = self.launch()
        eventually(lambda: ready.is_set() or self._has_ended(), f"the ready line of {self.name}")
        assert ready.is_set(), f"{self.name} ended: {self.log_path.read_text()[-4000:]}"

    def launch(self) -> threading.Event:
        """Starts it without waiting. Its ready line sets the returned event."""
        command = [*self.program, *self.arguments]
        output, written = os.pipe()
        with self.log_path.open("a") as log, open(os.devnull) as nothing:
            files = {0: nothing.fileno(), 1: written, 2: log.fileno()}
            environment = os.environ | ({fork_server.FRESH_VARIABLE: "1"} if self.fresh else {})
            self.process = ForkedProcess(fork_server.address(), command, files, environment)
        os.close(written)
        ready = threading.Event()
        threading.Thread(target=self._watch, args=(output, ready), daemon=True).start()
        return ready

    def _has_ended(self) -> bool:
        return self.process is not None and self.process.poll() is not None

    def _watch(self, output: int, ready: threading.Event) -> None:
        with open(output) as lines:
            for line in lines:
                if " ready on " in line:
                    ready.set()

    def kill(self) -> None:
        """kill -9, with its worker processes, and waits until its files and ports are free."""
        if self.process is not None:
            family = self.family()
            with suppress(ProcessLookupError):
                os.killpg(self.process.pid, signal.SIGKILL)
            self.process.wait(WAIT_S_MAX)
            eventually(lambda: all(map(has_ended, family)), f"the end of {self.name}")

    def family(self) -> list[psutil.Process]:
        """The process and its children, such as the writer and query processes of a server."""
        assert self.process is not None
        if self.process.poll() is None:
            with suppress(psutil.NoSuchProcess):
                parent = psutil.Process(self.process.pid)
                return [parent, *parent.children()]
        return []

    def pause(self) -> None:
        """The process does nothing until :meth:`resume`; its connections stay."""
        assert self.process is not None
        os.killpg(self.process.pid, signal.SIGSTOP)

    def resume(self) -> None:
        """Ends :meth:`pause`."""
        assert self.process is not None
        os.killpg(self.process.pid, signal.SIGCONT)

    def stop(self) -> int:
        """SIGTERM; returns the exit code, killing it where it does not end in time."""
        if self.process is None:
            return 0
        self.process.terminate()
        try:
            return self.process.wait(WAIT_S_MAX)
        except TimeoutError:
            self.kill()
            return -int(signal.SIGKILL)


def has_ended(process: psutil.Process) -> bool:
    try:
        return process.status() == psutil.STATUS_ZOMBIE and process.num_threads() == 1
    except psutil.NoSuchProcess:
        return True


@dataclass
class Deployment:
    """Processes by name, and where to connect."""

    target: str
    processes: dict[str, ManagedProcess] = field(default_factory=dict)

    def start(self) -> None:
        """Starts every process in order."""
        for process in self.processes.values():
            process.start()

    def connect(self) -> Connection:
        """A new connection."""
        return connect(self.target)

    @contextmanager
    def running(self) -> Iterator[Connection]:
        """Starts every process, gives a connection, and stops them."""
        try:
            self.start()
            with self.connect() as connection:
                yield connection
        finally:
            self.stop()

    def alder(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        """Runs a command of `alder` that asks this deployment, to its end."""
        command = [*fork_server.alder(), *arguments, "--server", self.target]
        return subprocess.run(
            command, capture_output=True, text=True, timeout=WAIT_S_MAX, check=False
        )

    def restart(self, name: str) -> None:
        """kill -9, then start."""
        self.processes[name].kill()
        self.processes[name].start()

    def stop(self) -> dict[str, int]:
        """Ends all processes in reverse order; their exit codes by name."""
        return {name: self.processes[name].stop() for name in reversed(self.processes)}


def _toml(values: Mapping[str, object]) -> str:
    def text(value: object) -> str:
        return f'"{value}"' if isinstance(value, str) else str(value).lower()

    return "".join(f"{name} = {text(value)}\n" for name, value in values.items())


def standalone(
    root: Path,
    leaf_settings: Mapping[str, object],
    leaves: int = 1,
    tailer_settings: Mapping[str, object] | None = None,
    query_processes: int = QUERY_PROCESSES,
    storage: str = "",
) -> Deployment:
    """`alder serve`, by default with one query process."""
    port = free_port()
    config = root / "serve.toml"
    tailer = "\n[tailer]\n" + _toml(tailer_settings or {})
    config.write_text("[leaf]\n" + _toml(leaf_settings) + tailer + QUICK_SAVING * bool(storage))
    arguments = ["serve", "--data", str(root / "data"), "--listen", f"127.0.0.1:{port}"]
    arguments += ["--leaves", str(leaves), "--config", str(config)]
    arguments += ["--query-processes", str(query_processes)]
    arguments += ["--storage", storage] if storage else []
    serve = ManagedProcess("serve", arguments, root / "serve.log")
    return Deployment(f"127.0.0.1:{port}", {"serve": serve})


def cluster(
    root: Path,
    leaf_settings: Mapping[str, object],
    leaves: int = 3,
    tailers: int = 2,
    aggregator_settings: Mapping[str, object] | None = None,
    controller_settings: Mapping[str, object] | None = None,
    tailer_settings: Mapping[str, object] | None = None,
    storage: str = "",
) -> Deployment:
    """One controller, one aggregator, and that many leaves and tailers, each its own process."""
    controller = f"127.0.0.1:{free_port()}"
    deployment = Deployment(f"127.0.0.1:{free_port()}")

    def add(role: str, name: str, listen: str, settings: Mapping[str, object]) -> None:
        process = node(root, role, name, listen, controller, settings, storage)
        deployment.processes[name] = process

    add("controller", "controller", controller, controller_settings or {})
    for index in range(leaves):
        add("leaf", f"leaf-{index}", f"127.0.0.1:{free_port()}", leaf_settings)
    for index in range(tailers):
        add("tailer", f"tailer-{index}", f"127.0.0.1:{free_port()}", tailer_settings or {})
    add("aggregator", "aggregator", deployment.target, aggregator_settings or {})
    return deployment


def node(
    root: Path,
    role: str,
    name: str,
    listen: str,
    controller: str,
    settings: Mapping[str, object],
    storage: str = "",
) -> ManagedProcess:
    """A node of a cluster whose controller listens at ``controller``, not started yet."""
    values = {"node_id": name, "listen": listen, "data": str(root / name)}
    values |= {} if role == "controller" else {"controller": controller}
    values |= {"storage": storage} if storage else {}
    values |= {} if is_loopback(listen) else {"auth.mode": "off"}
    if storage and role == "controller":
        settings = {**settings, "log.trim_interval_s": 0.2}
    path = root / f"{name}.toml"
    path.write_text(_toml(values) + "[settings]\n" + _toml(settings))
    return ManagedProcess(name, [role, "--config", str(path)], root / f"{name}.log")
