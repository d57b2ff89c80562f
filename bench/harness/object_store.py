"""Runs SeaweedFS behind a slow proxy, as the object storage of the servers that start meanwhile."""

import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from typing import Final
from unittest.mock import patch

from bench.harness.server import free_port
from bench.harness.slow_proxy import SlowProxy
from bench.peers.base import MissingError

SCRIPT: Final = Path(__file__).parents[2] / "deploy" / "dev" / "catalog_stores.py"
URL: Final = "s3://alder/bench"
DELAY_S: Final = 0.03


@contextmanager
def object_store(folder: Path) -> Iterator[SlowProxy]:
    """Sets the AWS variables of this process. Raises MissingError if the store can't start."""
    folder.mkdir(parents=True)
    port = free_port()
    command = [sys.executable, str(SCRIPT), "seaweedfs", "--port", str(port)]
    environment = os.environ | {"TMPDIR": str(folder)}
    with ExitStack() as stack:
        store = stack.enter_context(
            subprocess.Popen(command, stdout=subprocess.PIPE, text=True, env=environment)
        )
        stack.callback(store.terminate)
        variables = {}
        while store.stdout and (line := store.stdout.readline()).startswith("export "):
            name, _, value = line.removeprefix("export ").strip().partition("=")
            variables[name] = value
        if not variables:
            raise MissingError("SeaweedFS did not start")
        proxy = stack.enter_context(closing(SlowProxy(port, DELAY_S)))
        variables["AWS_ENDPOINT_URL"] = f"http://127.0.0.1:{proxy.port}"
        stack.enter_context(patch.dict(os.environ, variables))
        yield proxy
