"""A replica's directory: which catalog placed it here, and how it is deleted and replaced.

Next to its store, a replica has a small file with the origin of its collection's id
(:mod:`alder.catalog.origins`). Replicas of earlier releases have no such file, and belong to the
first catalog that places them here. Everything here blocks.
"""

import os
import shutil
from collections.abc import Mapping
from contextlib import suppress
from itertools import count
from pathlib import Path
from typing import Final

from alder.catalog.model import LOG_SOURCE, Collection
from alder.catalog.positions import PartitionKey
from alder.contract.health import State
from alder.errors import AlderError, Reason

_ORIGIN_FILE: Final = "ORIGIN"
UNPLACED_FILE: Final = "UNPLACED"
"""The file that marks a replica which the catalog did not list, until it is opened again."""
_DIGITS_MIN: Final = 12
_DELETED: Final = ".deleted"
_SUCCESSOR: Final = ".new"


def noted_origin(path: Path) -> str:
    """The catalog origin recorded in a replica's directory; empty if there is none.

    Raises AlderError(UNAVAILABLE) if it can't be read at the moment.
    """
    try:
        return (path / _ORIGIN_FILE).read_text(errors="replace")
    except FileNotFoundError:
        return ""
    except OSError as error:
        raise AlderError(
            Reason.UNAVAILABLE,
            f"the shard in {path} can't be opened at the moment, and is left unchanged; check its "
            f"disk ({error})",
        ) from error


def check_origin(path: Path, origin: int) -> None:
    """Raises AlderError(UNAVAILABLE) if another catalog placed the replica here.

    An ``origin`` of 0 comes from a controller that does not track origins.
    """
    if origin and not _origin_matches(noted_origin(path), str(origin)):
        raise AlderError(
            Reason.UNAVAILABLE,
            f"{path} has the rows of a collection of another catalog, and is left unchanged; "
            "restore the catalog.sqlite that was used with these rows, or delete this directory",
            state=State.FOREIGN,
        )


def check_partitions(path: Path, read: Mapping[PartitionKey, str], collection: Collection) -> None:
    """Raises AlderError(UNAVAILABLE) if the replica has read a partition unknown to the catalog.

    A catalog restored from an older copy assigns file numbers again, so the replica's positions
    could then refer to other files.
    """
    known = {
        (source.name, one.partition): source.topic_id or one.identity
        for source in collection.sources
        for one in source.partitions
    }
    for (name, number), identity in read.items():
        if name != LOG_SOURCE and known.get((name, number)) != identity:
            raise AlderError(
                Reason.UNAVAILABLE,
                f"the replica in {path} has read {name}/{number} under a newer catalog, and is "
                "left unchanged; restore that catalog, or restore the leaves from the same backup "
                "as the current catalog, or delete this directory to have it refilled",
                state=State.FOREIGN,
            )


def _origin_matches(noted: str, origin: str) -> bool:
    """True if the recorded origin matches, allowing for truncation or one damaged digit.

    This applies to long origins only: two random ones are never that similar.
    """
    differences = sum(one != other for one, other in zip(noted, origin, strict=False))
    is_long = len(origin) >= _DIGITS_MIN
    return noted in ("", origin) or (is_long and len(noted) <= len(origin) and differences <= 1)


def note_origin(path: Path, origin: int) -> None:
    """Records which catalog placed the replica here.

    If the write fails, the next opening retries it. Until then, the replica can't be deleted as
    dropped.
    """
    with suppress(AlderError, OSError):
        if origin and noted_origin(path) != str(origin):
            new = path / f"{_ORIGIN_FILE}.new"
            with new.open("w") as file:
                file.write(str(origin))
                file.flush()
                os.fsync(file.fileno())
            new.replace(path / _ORIGIN_FILE)


def delete(path: Path) -> None:
    """Deletes a replica. It is renamed first, so it is gone even if removing its files fails."""
    deleted = path.with_name(path.name + _DELETED)
    shutil.rmtree(deleted, ignore_errors=True)
    path.rename(deleted)
    shutil.rmtree(deleted, ignore_errors=True)


def move_aside(path: Path) -> Path:
    """Renames a replica's directory to a name that no shard uses, and returns the new path."""
    names = (path.with_name(f"{path.name}.kept-{number}") for number in count(1))
    return path.rename(next(name for name in names if not name.exists()))


def is_deleted(path: Path) -> bool:
    """True for the remains of a replica whose deletion did not finish."""
    return path.name.endswith(_DELETED)


def new_successor(path: Path) -> Path:
    """The path at which a replica's replacement is built. Anything already there is removed."""
    successor = path.with_name(path.name + _SUCCESSOR)
    shutil.rmtree(successor, ignore_errors=True)
    return successor


def replaced(path: Path) -> Path:
    """The replica path that a directory belongs to: its own, or the one that it will replace."""
    return path.with_name(path.name.removesuffix(_SUCCESSOR))


def install_successor(path: Path) -> None:
    """Moves a finished replacement into place if the replica itself is gone."""
    successor = path.with_name(path.name + _SUCCESSOR)
    if successor.exists() and not path.exists():
        successor.rename(path)


def beyond_repair(replica: Path, missing: str) -> str:
    """Why a replica can't be rebuilt and what to do, as the end of a sentence."""
    return (
        f"because {missing}; replace {replica} with an intact copy of the replica, or drop the "
        "collection: see 'Lost leaf' in the manual"
    )
