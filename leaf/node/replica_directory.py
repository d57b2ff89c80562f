"""Deletes and replaces the directories of replicas, and tracks their owning catalog.

Next to its store, a replica has a small file with its origin, a random number that identifies the
catalog which created the collection (:mod:`alder.catalog.origins`). Replicas of earlier releases
have no such file, and belong to the first catalog that places them on this leaf. All functions here
block.
"""

import os
import secrets
import shutil
from collections.abc import Iterable, Mapping
from contextlib import suppress
from itertools import count
from pathlib import Path
from typing import Final

from alder.catalog.model import LOG_SOURCE, Collection
from alder.catalog.positions import PartitionKey
from alder.common_errors import unavailable
from alder.errors import AlderError, Reason
from alder.states.health import State
from alder_common.backup.checkpoints import CHECKPOINTS

_ORIGIN_FILE: Final = "ORIGIN"
_OBJECTS: Final = ".objects"
LINKS: Final = "links"
"""The folder in a leaf's directory that has one subfolder of hard links per query process."""
UNPLACED_FILE: Final = "UNPLACED"
"""The file that marks a replica which the catalog did not list. Opening the replica removes it."""
_DIGITS_MIN: Final = 12
_DELETED: Final = ".deleted"
_SUCCESSOR: Final = ".new"


def noted_origin(path: Path) -> str:
    """Reads a replica's origin, the id of the catalog that placed it; empty if none is recorded.

    Raises AlderError(UNAVAILABLE) if the origin file can't be read at the moment.
    """
    try:
        return (path / _ORIGIN_FILE).read_text(errors="replace")
    except FileNotFoundError:
        return ""
    except OSError as error:
        raise unavailable(
            f"the shard in {path} can't be opened at the moment ({error}), and is left unchanged; "
            "check the disk that contains this directory"
        ) from error


def check_origin(path: Path, origin: int) -> None:
    """Raises AlderError(UNAVAILABLE) if another catalog placed the replica here.

    ``origin`` identifies the current catalog. If it is 0, the controller does not track origins,
    and nothing is checked.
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

    Each source file is a numbered partition. A catalog that was restored from an older copy may
    give the same numbers to different files, so the replica's positions could refer to the wrong
    files.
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
                f"the replica in {path} is newer than the catalog, which lacks its partition "
                f"{name}/{number}; restore a newer catalog, or restore leaves and catalog from one "
                "backup, or delete this directory so that the replica is refilled",
                state=State.FOREIGN,
            )


def _origin_matches(noted: str, origin: str) -> bool:
    """True if the catalog id recorded with a replica (``noted``) matches the id ``origin``.

    An empty recorded id always matches. If the ids are long, the recorded id also matches if it is
    truncated or has one damaged digit. That is safe, because two different long random ids are
    practically never that similar.
    """
    differences = sum(one != other for one, other in zip(noted, origin, strict=False))
    is_long = len(origin) >= _DIGITS_MIN
    return noted in ("", origin) or (is_long and len(noted) <= len(origin) and differences <= 1)


def note_origin(path: Path, origin: int) -> None:
    """Writes the origin file, which identifies the catalog that placed the replica here.

    A failed write is ignored, and is retried when the replica is next opened. Without this file,
    the leaf does not delete the replica when its collection is dropped.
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
    """Deletes a replica's directory.

    The directory is renamed first, so that the replica can't be opened again even if removing its
    files fails.
    """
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
    """Returns the path at which to build a replica's replacement. Deletes any old files there."""
    successor = path.with_name(path.name + _SUCCESSOR)
    shutil.rmtree(successor, ignore_errors=True)
    return successor


def replaced(path: Path) -> Path:
    """Maps the directory of a replacement to the directory of the replica that it replaces.

    Any other path is returned unchanged.
    """
    return path.with_name(path.name.removesuffix(_SUCCESSOR))


def install_successor(path: Path) -> None:
    """Moves a finished replacement into place if the replica itself is gone."""
    successor = path.with_name(path.name + _SUCCESSOR)
    if successor.exists() and not path.exists():
        successor.rename(path)


def beyond_repair(replica: Path, node_id: str, missing: str) -> str:
    """Builds the end of an error message: why a replica can't be rebuilt, and what to do."""
    return (
        f"because {missing}. To keep all rows of {replica}, start a leaf that has another replica, "
        "or stop this leaf, move its directory away, and restore a backup that has these records "
        f"with `alder backup restore STORE --data DIR --only {node_id}`; see 'Lost leaf' in the "
        "manual"
    )


def note_objects(folder: Path, replica: Path, names: Iterable[str]) -> Path:
    """Keeps a replica's objects pinned while the returned file exists. Raises OSError.

    ``folder`` is that of a checkpoint, or that of a query process's links.
    """
    path = folder / f"{links_prefix(replica)}{secrets.token_hex(8)}{_OBJECTS}"
    path.write_text(" ".join(names))
    return path


def objects_in_use(replica: Path) -> set[str]:
    """The objects that :func:`note_objects` has noted for a replica. Raises OSError."""
    leaf, names = replica.parents[1], set()
    for folder in (CHECKPOINTS, LINKS):
        for path in leaf.glob(f"{folder}/*/{links_prefix(replica)}*{_OBJECTS}"):
            with suppress(FileNotFoundError):
                names.update(path.read_text().split())
    return names


def links_prefix(replica: Path) -> str:
    """How the names of the directories with hard links to a replica's files begin."""
    return f"{replica.parent.name}.{replica.name}."
