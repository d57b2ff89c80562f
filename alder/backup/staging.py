"""Puts restored data in its place: all of it or nothing, and never over other data.

It is built in a folder of the target, which is on the same disk, and renamed when it is complete.
That folder stays if a restore does not end, and keeps servers from starting.
"""

import fcntl
import os
import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from alder.backup.manifest import CATALOG, CATALOG_FILE, RESTORING, size_bytes
from alder.backup.objects import make_directory, sync
from alder.backup.plan import Plan
from alder.errors import AlderError, Reason


@contextmanager
def staged(data: Path, plan: Plan) -> Iterator[Path]:
    """Gives a directory to build in, and moves what was built to ``data`` if no error is raised.

    Raises AlderError(ALREADY_EXISTS, CONFLICT, INVALID_ARGUMENT, LIMIT), and OSError.
    """
    make_directory(data)
    built = data / RESTORING / "built"
    with _alone_in(data):
        _check_vacant(data, plan)
        shutil.rmtree(built, ignore_errors=True)
        _check_room(data, size_bytes(plan.parts))
        make_directory(built)
        try:
            yield built
            _check_vacant(data, plan)
            # The catalog comes last, because a controller refuses a log without one.
            for path in sorted(built.iterdir(), key=lambda path: path.name == CATALOG_FILE):
                path.rename(data / path.name)
            sync(data)
        finally:
            shutil.rmtree(built, ignore_errors=True)
        built.parent.rmdir()
        sync(data)


@contextmanager
def _alone_in(data: Path) -> Iterator[None]:
    descriptor = os.open(data, os.O_RDONLY)
    try:
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError as error:
            raise AlderError(
                Reason.CONFLICT, f"another restore into {data} is running; wait for its end"
            ) from error
        yield
    finally:
        os.close(descriptor)


def _check_vacant(data: Path, plan: Plan) -> None:
    paths = [data / name for name in plan.owners if name != CATALOG]
    if CATALOG in plan.owners:
        journals = (data / (CATALOG_FILE + end) for end in ("-wal", "-journal"))
        paths += [data / CATALOG_FILE, *filter(_has_commits, journals)]
    for path in paths:
        if path.is_file() or (path.is_dir() and any(path.iterdir())):
            raise AlderError(
                Reason.ALREADY_EXISTS,
                f"{path} is there already, and a restore replaces nothing; choose another "
                "directory, or stop the server and move it away",
            )
        if path.is_symlink() or path.is_mount():
            raise AlderError(
                Reason.INVALID_ARGUMENT,
                f"{path} is a link or a disk of its own; restore this part with --only into a "
                "directory on that disk, and move its files into place",
            )


def _has_commits(journal: Path) -> bool:
    """True if SQLite might apply it to a restored catalog. It zeroes the start of a used one."""
    return journal.exists() and any(journal.read_bytes()[:1])


def _check_room(data: Path, needed: int) -> None:
    free = shutil.disk_usage(data).free
    if free < needed:
        raise AlderError(
            Reason.LIMIT,
            f"the backup takes {needed / 1e6:,.1f} MB, and {data} has {free / 1e6:,.1f} MB free; "
            "make room, or choose another directory",
        )
