"""Helpers for the programs in this folder, which tests run as separate processes."""

import os
import sys
from pathlib import Path


def command(program: str, *arguments: object) -> list[str]:
    return [sys.executable, str(Path(__file__).with_name(program)), *map(str, arguments)]


def environment() -> dict[str, str]:
    """The environment in which a program can import the same modules as the test."""
    return {**os.environ, "PYTHONPATH": os.pathsep.join(sys.path)}
