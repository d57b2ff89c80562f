"""Runs etcd or SeaweedFS as the shared catalog store of controllers, for development and tests.

Needs micromamba. Run it as a script to start a store until Ctrl-C:

    python deploy/dev/catalog_stores.py etcd --port 2379
    python deploy/dev/catalog_stores.py seaweedfs --port 9000
"""

import argparse
import signal
import subprocess
import tempfile
import time
from collections.abc import Sequence
from contextlib import closing, suppress
from http.client import HTTPConnection
from pathlib import Path
from typing import Final

from conda_forge import installed
from jvm import READY_S_MAX, ServerError, free_port, start
from s3_server import environment_for

BUCKET: Final = "alder"


def etcd_program() -> Path:
    """Returns the binary's path, installing it on first use. Raises ServerError."""
    return installed("etcd", "3.4.16") / "etcd"


def seaweedfs_program() -> Path:
    """Returns the binary's path, installing it on first use. Raises ServerError."""
    return installed("seaweedfs", "4.18") / "weed"


class Etcd:
    """An etcd cluster on loopback, with one member per port. ``tls`` holds etcd's TLS flags."""

    def __init__(self, directory: Path, ports: Sequence[int], tls: Sequence[str] = ()) -> None:
        self.url = "etcd://" + ",".join(f"127.0.0.1:{port}" for port in ports)
        self.environment: dict[str, str] = {}
        self.members: list[subprocess.Popen[bytes]] = []
        self._directory = directory
        self._peers = {port: f"http://127.0.0.1:{free_port()}" for port in ports}
        self._tls = tls

    def start(self) -> None:
        """Starts all members and waits until they accept connections. Raises ServerError."""
        self._directory.mkdir(parents=True, exist_ok=True)
        for port, peer in self._peers.items():
            client = f"{'https' if self._tls else 'http'}://127.0.0.1:{port}"
            options = {
                "name": port,
                "data-dir": self._directory / str(port),
                "listen-client-urls": client,
                "advertise-client-urls": client,
                "listen-peer-urls": peer,
                "initial-advertise-peer-urls": peer,
                "initial-cluster": ",".join(f"{name}={url}" for name, url in self._peers.items()),
                "auto-compaction-retention": "5m",
            }
            line = [str(etcd_program()), *_flags(options), *self._tls]
            self.members.append(start(line, port, self._directory / f"{port}.out"))

    def kill(self) -> None:
        """Kills all members with SIGKILL and waits for them to exit."""
        for member in self.members:
            member.kill()
            member.wait()
        self.members.clear()


class SeaweedFS:
    """An S3-compatible server that supports conditional writes, with the bucket :data:`BUCKET`.

    It accepts any credentials. If ``host`` is given, it listens on all addresses.
    """

    def __init__(self, directory: Path, port: int = 0, host: str = "") -> None:
        self._port = port or free_port()
        self.url = f"s3://{BUCKET}"
        self.environment = environment_for(f"{host or '127.0.0.1'}:{self._port}")
        self._directory = directory
        self._bind = "0.0.0.0" if host else "127.0.0.1"
        self._process: subprocess.Popen[bytes] | None = None

    def start(self) -> None:
        """Starts the server and waits until it can store objects. Raises ServerError."""
        self._directory.mkdir(parents=True, exist_ok=True)
        options: dict[str, object] = {
            f"{part}.{port}": free_port()
            for part in ("master", "volume", "filer", "s3")
            for port in ("port", "port.grpc")
        }
        options |= {
            "dir": self._directory,
            "ip": "127.0.0.1",
            "ip.bind": self._bind,
            "master.peers": "none",
            "master.telemetry": "false",
            "master.volumeSizeLimitMB": 256,
            "volume.max": 100,
            "s3": "true",
            "s3.port": self._port,
            "s3.port.iceberg": 0,
            "s3.iam": "false",
        }
        # Clear the environment, or SeaweedFS would accept only the AWS keys that it finds there.
        line = ["env", "-i", str(seaweedfs_program()), "-logtostderr", "server", *_flags(options)]
        self._process = start(line, self._port, self._directory / "server.out")
        deadline = time.monotonic() + READY_S_MAX
        while not self._stores_objects():
            if self._process.poll() is not None or time.monotonic() > deadline:
                self.kill()
                raise ServerError(f"SeaweedFS is not writable; see {self._directory}/server.out")
            time.sleep(0.1)

    def kill(self) -> None:
        """Kills the server with SIGKILL and waits for it to exit."""
        if self._process is not None:
            self._process.kill()
            self._process.wait()

    def _stores_objects(self) -> bool:
        with suppress(OSError), closing(HTTPConnection("127.0.0.1", self._port, 30)) as server:
            server.request("PUT", f"/{BUCKET}")
            server.getresponse().read()
            server.request("PUT", f"/{BUCKET}/ready", b"ready")
            return server.getresponse().status == 200
        return False


def _flags(options: dict[str, object]) -> list[str]:
    return [f"--{name}={value}" for name, value in options.items()]


def main() -> None:
    """Runs a store until SIGINT or SIGTERM."""
    parser = argparse.ArgumentParser(description="Run a catalog store on loopback.")
    parser.add_argument("kind", choices=["etcd", "seaweedfs"])
    parser.add_argument("--port", type=int, required=True)
    options = parser.parse_args()
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with tempfile.TemporaryDirectory() as scratch:
        data, port = Path(scratch), options.port
        store = Etcd(data, [port]) if options.kind == "etcd" else SeaweedFS(data, port)
        try:
            store.start()
            for name, value in store.environment.items():
                print(f"export {name}={value}")
            print(f'# catalog = "{store.url}/catalog"', flush=True)
            signal.pause()
        except ServerError as error:
            raise SystemExit(f"the store did not start: {error}") from error
        except KeyboardInterrupt:
            pass
        finally:
            store.kill()


if __name__ == "__main__":
    main()
