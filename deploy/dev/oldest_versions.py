"""Prints pip constraints that select the oldest versions that pyproject.toml allows.

`make test-oldest` installs them. Tools for development and benchmarks are not pinned, since users
never install them.
"""

import re
import tomllib
from pathlib import Path

EXTRAS_FOR_DEVELOPERS = {"dev", "bench"}
_LOWER_BOUND = re.compile(r"(?P<name>[\w.-]+)(\[.*\])?[>=]=(?P<version>[\w.]+)")


def pins(project: dict) -> list[str]:
    requirements = list(project["dependencies"])
    for extra, packages in project["optional-dependencies"].items():
        if extra not in EXTRAS_FOR_DEVELOPERS:
            requirements += packages
    return [_pin(requirement) for requirement in requirements]


def _pin(requirement: str) -> str:
    found = _LOWER_BOUND.match(requirement)
    if not found:
        raise ValueError(f"{requirement!r} has no lower bound: write it as NAME>=VERSION")
    return f"{found['name']}=={found['version']}"


if __name__ == "__main__":
    path = Path(__file__).parents[2] / "pyproject.toml"
    print(*pins(tomllib.loads(path.read_text())["project"]), sep="\n")
