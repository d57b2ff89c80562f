"""Runs an `alder` command in which every supervised loop fails once.

The first run of each loop is interrupted at its first wait and raises KeyError, so its clean-up
code runs too. Tests start this file as a program, and read the results from the server's log.
"""

import ast
import asyncio
import logging
import os
import re
import runpy
import sys
from collections.abc import Iterator
from contextlib import suppress
from functools import cache
from pathlib import Path

from alder_common.tasks import supervisor

PROGRAM = (__file__,)
ROOT = Path(__file__).parents[3]
PACKAGES = (
    "alder",
    "alder_common",
    "alder_log",
    "alder_server",
    "aggregator",
    "controller",
    "leaf",
    "tailer",
    "upgrade",
)
STARTERS = "supervise", "keep_running", "keep_running_on_thread"
NEED_KAFKA = {"leader election", "catalog cleanup", "Kafka log cursors"}
"""The loops that run only in a cluster whose log is in Kafka."""
NEED_CLUSTER = {
    "leaf contact",
    "revisions in use",
    "query process heartbeat",
    "announcements of commits",
}
"""The loops that run only in the nodes of a cluster."""
_failed = set()


@cache
def server_modules() -> dict[str, ast.Module]:
    files = (file for package in PACKAGES for file in (ROOT / package).rglob("*.py"))
    return {str(file.relative_to(ROOT)): ast.parse(file.read_text()) for file in files}


def name_of(expression: ast.expr) -> str:
    """The last part of a dotted name."""
    return getattr(expression, "attr", getattr(expression, "id", ""))


def calls(tree: ast.AST, *functions: str) -> Iterator[ast.Call]:
    found = (node for node in ast.walk(tree) if isinstance(node, ast.Call))
    return (call for call in found if name_of(call.func) in functions)


def loop_names() -> set[str]:
    """The names of all supervised loops in the source code."""
    return {
        ast.literal_eval(call.args[0])
        for path, tree in server_modules().items()
        if path != "alder_common/tasks/supervisor.py"
        for call in calls(tree, *STARTERS)
    }


def recovered(log: str) -> set[str]:
    """The loops whose injected error was logged, and which then started again."""
    logged = re.findall(r"ERROR .*background loop .* failed .*KeyError: 'injected into (.*)'", log)
    return set(logged) & set(re.findall(r"running again: (.*)", log))


def _is_first_run(name: str, loop: object) -> bool:
    key = os.getpid(), loop
    if key in _failed:
        logging.getLogger("alder").warning("running again: %s", name)
        return False
    _failed.add(key)
    return True


def _inject() -> None:
    on_task, on_thread = supervisor.keep_running, supervisor.keep_running_on_thread

    async def keep_running(name, loop, of=""):
        async def failing():
            if not _is_first_run(name, failing):
                return await loop()
            with suppress(TimeoutError):
                async with asyncio.timeout(0):
                    await loop()
            raise KeyError(f"injected into {name}")

        await on_task(name, failing, of)

    def keep_running_on_thread(name, loop, stop):
        def failing():
            if _is_first_run(name, failing):
                raise KeyError(f"injected into {name}")
            return loop()

        on_thread(name, failing, stop)

    for module in list(sys.modules.values()):
        for replacement in (keep_running, keep_running_on_thread):
            if getattr(module, "__dict__", {}).get(replacement.__name__) in (on_task, on_thread):
                setattr(module, replacement.__name__, replacement)


if __name__ == "__main__":
    _inject()
    runpy.run_module("alder.cli.main", run_name="__main__", alter_sys=True)
