"""Runs the ``alder`` command as ``python -m alder``, for when its script is not on PATH."""

import os
import sys


def _leave_out_working_directory() -> None:
    """`python -m` puts it first on the import path, which worker processes inherit.

    A user's file there, such as ``leaf.py``, would then replace the module of the same name.
    """
    first, root = sys.path[0], os.path.dirname(os.path.dirname(__file__))
    if first != root and os.path.isdir(first) and os.path.samefile(first, os.curdir):
        del sys.path[0]


if __name__ == "__main__":
    _leave_out_working_directory()

from alder.cli.main import main  # noqa: E402 - its imports need the corrected path

if __name__ == "__main__":
    main()
