"""Starts the servers for the live-load rows, which can compare two checkouts."""

import shlex
import shutil
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from bench.harness.alder import Alder
from bench.world import World

OURS: Final = "alder"
OTHER: Final = "other version"


def labelled(version: str, what: str) -> str:
    """The name of a line. Only lines about the ``--beside`` checkout name their version."""
    return what if version == OURS else f"{version}: {what}"


def checkouts(world: World) -> dict[str, Path | None]:
    """The checkout of each version, for rows that start one server at a time."""
    return {OURS: None, OTHER: world.beside} if world.beside else {OURS: None}


@contextmanager
def versions(world: World) -> Iterator[Mapping[str, Alder]]:
    """Yields empty servers by name: this checkout's, and the ``--beside`` checkout's if given."""
    world.release_all()
    folder, arguments = world.scratch / "live", shlex.split(world.options.serve_arguments)
    running: dict[str, Alder] = {}
    try:
        running[OURS] = world.new_alder(folder / "ours", *arguments)
        if world.beside:
            running[OTHER] = Alder(folder / "other", world.beside, arguments)
        yield running
    finally:
        for alder in running.values():
            alder.stop()
        shutil.rmtree(folder, ignore_errors=True)
