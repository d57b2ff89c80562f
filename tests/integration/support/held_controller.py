"""A controller that keeps operations in the step named by the file ``hold`` beside its settings.

Steps last milliseconds, so a test could not kill a process in each of them otherwise.
"""

import runpy
import sys
from pathlib import Path
from unittest.mock import patch

from controller.jobs.steps import Observed, Running


def main() -> None:
    hold, changes = Path(sys.argv[-1]).with_name("hold"), Running.changes

    def held(running: Running, seen: Observed) -> object:
        return () if hold.read_text() == running.operation.step.name else changes(running, seen)

    with patch.object(Running, "changes", held):
        runpy.run_module("alder.cli.main", run_name="__main__")


if __name__ == "__main__":
    main()
