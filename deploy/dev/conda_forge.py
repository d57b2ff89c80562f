"""Installs conda-forge programs with micromamba, once per version, in the user's cache."""

import shutil
from pathlib import Path

from jvm import ToolsMissing, cached, run


def installed(package: str, version: str) -> Path:
    """Returns a package's bin directory, installing it if needed. Raises ServerError."""
    return cached(f"{package}-{version}", lambda home: install(package, version, home)) / "bin"


def install(package: str, version: str, home: Path) -> None:
    """Installs a package into the new directory ``home``. Raises ServerError."""
    if shutil.which("micromamba") is None:
        raise ToolsMissing("micromamba not found on the PATH")
    line = ["micromamba", "create", "--yes", "--quiet", "--prefix", str(home)]
    line += ["--override-channels", "--channel", "conda-forge", f"{package}={version}"]
    run(line, home.parent, f"micromamba could not install {package}")
