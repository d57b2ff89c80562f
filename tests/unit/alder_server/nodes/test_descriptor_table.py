"""A server process has room for its files from the start, so opening one never stalls a query."""

import subprocess
import sys

import pytest

SERVER = """
import os, re, resource, signal, sys
from pathlib import Path
from alder_server.nodes.process import run_until_signal

def table_size():
    return re.search(r"FDSize:\\s*(\\d+)", Path("/proc/self/status").read_text())[1]

async def build(stack):
    before = table_size()
    for _ in range(900):
        stack.enter_context(open(os.devnull))
    signal.raise_signal(signal.SIGTERM)
    return f"{before} {table_size()}"

if limit := int(sys.argv[1]):
    resource.setrlimit(resource.RLIMIT_NOFILE, (limit, limit))
run_until_signal(build)
"""


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux stalls when the table grows")
@pytest.mark.parametrize("limit", [0, 1000], ids=["inherited limit", "low limit"])
def test_opening_files_does_not_grow_the_table(limit):
    command = [sys.executable, "-c", SERVER, str(limit)]
    ran = subprocess.run(command, capture_output=True, text=True, timeout=60, check=True)
    before, after = ran.stdout.split()
    assert before == after
