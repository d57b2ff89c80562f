"""Prepares an earlier commit, so that a benchmark can run it beside this checkout."""

import io
import subprocess
import sys
import tarfile
from pathlib import Path
from typing import Final

ROOT: Final = Path(__file__).parents[2]


def unpack(commit: str, folder: Path) -> Path:
    """Extracts a commit, which runs with this environment's packages."""
    packed = subprocess.check_output(["git", "archive", commit], cwd=ROOT)
    with tarfile.open(fileobj=io.BytesIO(packed)) as archive:
        archive.extractall(folder, filter="data")
    (folder / ".venv").symlink_to(sys.prefix)
    return folder


def precompile(checkout: Path) -> None:
    """Otherwise one version's first round would pay for its bytecode and its compiled loops."""
    packages = [str(one.parent) for one in checkout.glob("*/__init__.py")]
    subprocess.run([sys.executable, "-m", "compileall", "-q", "-j0", *packages], check=True)
    # Earlier commits have only the second module.
    for module in "alder_server.compile", "leaf.compiled.compiler":
        if (checkout / f"{module.replace('.', '/')}.py").exists():
            subprocess.run([sys.executable, "-m", module], cwd=checkout, check=True)
