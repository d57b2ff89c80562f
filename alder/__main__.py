"""Runs the ``alder`` command as ``python -m alder``, for when its script is not on PATH."""

from alder.cli.main import main

if __name__ == "__main__":
    main()
