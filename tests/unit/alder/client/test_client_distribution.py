"""The client and its commands work with the few requirements of alder-client, on Windows too."""

import subprocess
import sys

import pyarrow as pa
from client_fakes import fake_server
from waiting import WAIT_S_MAX

from alder.conversion.arrow_ipc import SQL_TYPE_KEY

PROGRAM = """
import importlib, os, pkgutil, signal, sys

# The requirements of alder-client and of its extra for SQLAlchemy, and what these require.
INSTALLED = '''alder click grpc google numpy pyarrow orjson duckdb _duckdb rich prompt_toolkit
    xlsxwriter cryptography sqlalchemy typing_extensions wcwidth _cffi_backend'''.split()
POSIX_ONLY = "resource fcntl termios tty pty pwd grp syslog readline curses".split()

# These libraries choose their modules by platform, so they load before anything is blocked.
import asyncio, subprocess, click, prompt_toolkit, grpc, duckdb, pyarrow

class Blocker:
    def find_spec(self, name, path=None, target=None):
        top = name.partition(".")[0]
        is_standard = top in sys.stdlib_module_names or top.startswith("_sysconfigdata")
        if top in POSIX_ONLY or not (is_standard or top in INSTALLED):
            raise ModuleNotFoundError(f"No module named {name!r}", name=name)

sys.meta_path.insert(0, Blocker())
for name in POSIX_ONLY:
    sys.modules.pop(name, None)
sys.modules["alder_server"] = None
for name in "SIGHUP SIGPIPE SIGKILL SIGQUIT SIGALRM SIGUSR1 alarm".split():
    delattr(signal, name)
for name in "fork getuid geteuid setsid killpg sched_getaffinity statvfs".split():
    vars(os).pop(name, None)
for name in "json_ JsonType uuid UuidType opaque decimal32 decimal64".split():
    vars(pyarrow).pop(name, None)  # pyarrow 16 lacks these.

import alder
for module in pkgutil.walk_packages(alder.__path__, "alder."):
    try:
        importlib.import_module(module.name)
    except ImportError as error:
        assert module.name == "alder.spark" and "extra `spark`" in str(error)

from alder.cli.main import cli
from alder.cli.prompt.loop import exiting_on_signals

with exiting_on_signals(), alder.connect(sys.argv[1]) as connection:
    print(connection.execute("SELECT 1").fetchall())
    hash(connection.execute("SELECT 1").description[0][1])  # As SQLAlchemy does.
    connection.append("events", pyarrow.table({"n": [1], "tags": [["a"]]}))
    cli(["sql", "SELECT 1", "--format", "jsonl", "--server", sys.argv[1]], standalone_mode=False)
"""


def test_the_client_needs_no_server_package_no_posix_module_and_no_new_pyarrow():
    with fake_server() as (address, model):
        model.create("events")
        field = pa.field("j", pa.string(), metadata={SQL_TYPE_KEY: "JSON"})
        model.answer = pa.table([["7"]], pa.schema([field]))
        command = [sys.executable, "-c", PROGRAM, address]
        ended = subprocess.run(command, capture_output=True, text=True, timeout=WAIT_S_MAX)
    assert (ended.returncode, ended.stdout) == (0, '[(7,)]\n{"j":7}\n'), ended.stderr
    assert model.documents("events") == [b'{"n":1,"tags":["a"]}']
