"""A real server whose log reads the time from a file, so that a test can let months pass."""

import shutil
import subprocess
import time
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from pathlib import Path

import fork_server
from deployment import Deployment, standalone
from waiting import eventually

PROGRAM = Path(__file__).with_name("timed_alder.py")


@dataclass
class TimedServer:
    """The server, and the time of its log."""

    deployment: Deployment
    path: Path
    now: datetime

    def pass_time(self, **period):
        self.now += timedelta(**period)
        self.path.with_suffix(".new").write_text(str(self.now.timestamp() - time.time()))
        self.path.with_suffix(".new").replace(self.path)

    def wait_for_clock(self, connection, name):
        """Waits until the shards of a collection with a retention have the present time."""

        def has_arrived():
            shards = connection.status().shards(name)
            retain_us = connection.describe(name).collection.settings.retain_us
            oldest_us = self.now.timestamp() * 1e6 - retain_us
            return shards and all((one.retained_from_us or 0) >= oldest_us for one in shards)

        eventually(has_arrived, f"the clock of {name}")


def timed_server(root, leaf_settings, leaves=1, days_ago=400):
    """A server that is not started yet, and whose clock is so many days behind."""
    deployment = standalone(root, leaf_settings, leaves)
    server = TimedServer(deployment, root / "clock", datetime.now(UTC) - timedelta(days_ago))
    server.pass_time()
    process = deployment.processes["serve"]
    process.program, process.fresh = (str(PROGRAM), str(server.path)), True
    return server


def succeed(done):
    assert done.returncode == 0, done.stdout + done.stderr


def restore(deployment, root):
    """Replaces the server's data with a new backup of it."""
    succeed(deployment.alder("backup", "create", str(root / "backups")))
    deployment.processes["serve"].kill()
    shutil.rmtree(root / "data")
    command = ["backup", "restore", str(root / "backups"), "--data", str(root / "data")]
    succeed(subprocess.run([*fork_server.alder(), *command], capture_output=True, text=True))
    deployment.start()
