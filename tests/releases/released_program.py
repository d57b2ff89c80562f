"""The last release's program, extracted from the git history, and a workload for it."""

import io
import os
import subprocess
import tarfile
from pathlib import Path

from release_folder import FOLDERS, ROOT

VERSIONS = {"a2c45ab": "0.1.0", "9bb6127": "0.1.0", "e8fd053": "0.3.0"}
"""The commits of releases, oldest first, and the version that each reports."""
COMMITS = tuple(VERSIONS)
WIRE = FOLDERS / "wire"
REPOSITORY = os.environ.get("ALDER_TEST_REPOSITORY", str(ROOT))
"""The repository with the git history. Set the variable if the tests run in a copy without it."""
_PACKAGES = ("aggregator", "alder*", "controller", "leaf", "tailer")
QUESTIONS = (
    "SELECT count(*), sum(n), min(n), max(n) FROM {}",
    "SELECT g, count(*), avg(n), count(DISTINCT k) FROM {} GROUP BY g ORDER BY g",
    "SELECT k, sum(n) s FROM {} GROUP BY k ORDER BY s DESC, k LIMIT 3",
    "SELECT n, g FROM {} WHERE k = 7 ORDER BY n",
    "SELECT n FROM {} WHERE g <> 'g1' ORDER BY n DESC LIMIT 5",
    "SELECT count(*) FROM {0} a JOIN {0} b ON a.n = b.n + 1",
)
KEYS = 40


def document(n: int) -> dict[str, object]:
    return {"n": n, "k": n % KEYS, "g": f"g{n % 3}", "never": None, "mixed": n if n % 2 else "x"}


def unpack_release(directory: Path, commit: str) -> bool:
    """Extracts the last release into ``directory``. Returns False if git history is missing."""
    command = ["git", "-C", REPOSITORY, "archive", commit, *_PACKAGES]
    try:
        packed = subprocess.run(command, capture_output=True, check=True).stdout
    except (OSError, subprocess.CalledProcessError):
        return False
    with tarfile.open(fileobj=io.BytesIO(packed)) as archive:
        archive.extractall(directory, filter="data")
    return True


def program_in(directory: Path, before: str = "") -> tuple[str, ...]:
    """Python's arguments to run the code ``before`` and then the unpacked ``alder``."""
    path = f"import sys; sys.path.insert(0, {str(directory)!r})"
    return "-c", f"{path}\n{before}\nfrom alder.cli.main import main; main()"
