"""Runs a benchmark cluster as processes: a controller, leaves, a tailer and an aggregator."""

import socket
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Final

READY_S_MAX: Final = 60
STOP_S_MAX: Final = 30


@contextmanager
def cluster(
    folder: Path,
    leaves: int,
    checkout: Path | None = None,
    relay: Callable[[str, str], str] | None = None,
) -> Iterator[str]:
    """Starts a cluster and yields its aggregator's address. Stops all nodes on exit.

    ``checkout`` has the code that the nodes run. ``relay`` gets the role and address of each node,
    and returns the address, with the same port, through which other nodes reach it.
    """
    folder.mkdir(parents=True, exist_ok=True)
    # A restarted cluster keeps its addresses, or the first queries would go to the old ones.
    saved = folder / "addresses"
    if not saved.exists():
        saved.write_text(" ".join(_address() for _ in range(leaves + 2)))
    controller, tailer, *others = saved.read_text().split()
    target = _address()
    roles = [("controller", controller), *(("leaf", address) for address in others)]
    roles += [("tailer", tailer), ("aggregator", target)]
    with ExitStack() as stack:
        for number, (role, listen) in enumerate(roles):
            values = {
                "node_id": f"{role}-{number}",
                "listen": listen,
                "data": str(folder / f"{role}-{number}"),
            }
            if role != "controller":
                values["controller"] = controller
            if relay and role != "aggregator":
                relayed = relay(role, listen)
                values["advertise"] = relayed.rpartition(":")[0]
                controller = relayed if role == "controller" else controller
            config = folder / f"{role}-{number}.toml"
            config.write_text("".join(f'{name} = "{value}"\n' for name, value in values.items()))
            stack.callback(_stop, _started(role, config, checkout))
        yield target


def _started(role: str, config: Path, checkout: Path | None) -> subprocess.Popen[str]:
    """Starts a node and waits until it is ready. Raises RuntimeError if it fails to start."""
    command = [sys.executable, "-m", "alder.cli.main", role, "--config", str(config)]
    log = config.with_suffix(".log")
    with log.open("a") as errors:
        process = subprocess.Popen(
            command, stdout=subprocess.PIPE, stderr=errors, text=True, cwd=checkout
        )
    if process.stdout is None:
        raise AssertionError("the node's stdout must be a pipe")
    watchdog = threading.Timer(READY_S_MAX, process.kill)
    watchdog.start()
    if " ready on " not in process.stdout.readline():
        process.kill()
        raise RuntimeError(f"the {role} did not start:\n" + log.read_text()[-2000:])
    watchdog.cancel()
    return process


def _stop(process: subprocess.Popen[str]) -> None:
    process.terminate()
    try:
        process.wait(STOP_S_MAX)
    finally:
        process.kill()


def _address() -> str:
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        return f"127.0.0.1:{probe.getsockname()[1]}"
