"""The directory of a replica: which catalog placed it here, how it is deleted, and how replaced.

Beside its store a replica has a small file with the origin of its collection's id
(:mod:`alder.catalog.origins`). Replicas of earlier releases have none, and belong to the first
catalog that has a place for them. Everything here blocks.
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
"""Marks a replica that the catalog did not name, until it is opened again."""
_DIGITS_MIN: Final = 12
_DELETED: Final = ".deleted"
_SUCCESSOR: Final = ".new"


def noted_origin(path: Path) -> str:
    """The origin as it is noted; empty if it is not.

    Raises AlderError(UNAVAILABLE) where that can't be read for now.
    """
    try:
        return (path / _ORIGIN_FILE).read_text(errors="replace")
    except FileNotFoundError:
        return ""
    except OSError as error:
        raise AlderError(
            Reason.UNAVAILABLE,
            f"the shard in {path} can't be opened for now, and is kept as it is; check its disk "
            f"({error})",
        ) from error


def check_origin(path: Path, origin: int) -> None:
    """Raises AlderError(UNAVAILABLE) where another catalog placed the replica here.

    An ``origin`` of 0 comes from a controller that knows of none.
    """
    if origin and not _is_rest_of(noted_origin(path), str(origin)):
        raise AlderError(
            Reason.UNAVAILABLE,
            f"{path} has the rows of a collection of another catalog, and is kept as it is; put "
            "the catalog.sqlite back that was in use with it, or delete this directory",
            state=State.FOREIGN,
        )


def check_partitions(path: Path, read: Mapping[PartitionKey, str], collection: Collection) -> None:
    """Raises AlderError(UNAVAILABLE) if the replica has read what the catalog does not know.

    An older copy of the catalog numbers files anew, and positions would then be those of others.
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
                f"{path} has read {name}/{number} under a newer catalog, and is kept as it is; put "
                "that catalog back, restore the leaves from the same backup as the catalog, or "
                "delete this directory to have it filled again",
                state=State.FOREIGN,
            )


def _is_rest_of(noted: str, origin: str) -> bool:
    """True also if a long origin was cut or lost a digit: two random ones are never so alike."""
    differences = sum(one != other for one, other in zip(noted, origin, strict=False))
    is_long = len(origin) >= _DIGITS_MIN
    return noted in ("", origin) or (is_long and len(noted) <= len(origin) and differences <= 1)


def note_origin(path: Path, origin: int) -> None:
    """Notes which catalog placed the replica here.

    Where the disk refuses, the next opening does it: until then the replica is only kept longer.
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
    """Deletes a replica: at once for all who look for it, even if deleting its files fails."""
    deleted = path.with_name(path.name + _DELETED)
    shutil.rmtree(deleted, ignore_errors=True)
    path.rename(deleted)
    shutil.rmtree(deleted, ignore_errors=True)


def move_aside(path: Path) -> Path:
    """Gives a replica a name that no shard has, and returns it."""
    names = (path.with_name(f"{path.name}.kept-{number}") for number in count(1))
    return path.rename(next(name for name in names if not name.exists()))


def is_deleted(path: Path) -> bool:
    """True for what is left of a replica whose deletion did not end."""
    return path.name.endswith(_DELETED)


def new_successor(path: Path) -> Path:
    """Where to build what is to replace a replica; nothing is there."""
    successor = path.with_name(path.name + _SUCCESSOR)
    shutil.rmtree(successor, ignore_errors=True)
    return successor


def replaced(path: Path) -> Path:
    """The replica that a directory belongs to: itself, or the one whose successor it is."""
    return path.with_name(path.name.removesuffix(_SUCCESSOR))


def install_successor(path: Path) -> None:
    """Puts the successor in the place of a replica that is gone; does nothing if there is none."""
    successor = path.with_name(path.name + _SUCCESSOR)
    if successor.exists() and not path.exists():
        successor.rename(path)


def beyond_repair(replica: Path, missing: str) -> str:
    """Why a replica can't be built again, and what to do, as the end of a sentence."""
    return (
        f"because {missing}; put a sound copy of the replica in the place of {replica}, or drop "
        "the collection: see 'Lost leaf' in the manual"
    )
