"""Restore points: what a server regularly saves about itself in object storage. Calls block.

The catalog and each collection have a folder of points, so an idle collection costs nothing, and an
erasure deletes only the points of its collection. A point never changes. It lists objects that
are already stored, and a pruner deletes none of those. That is the grace period of deletions.
"""

import re
from collections.abc import Iterator, Mapping, Sequence
from itertools import pairwise
from typing import Final, NamedTuple

from alder.v1.backup_pb2 import FileChunk
from alder.v1.storage_pb2 import LogObject, RestorePoint
from alder_common.backup import encoding
from alder_common.backup.manifest import chunks_of, objects_of
from alder_common.backup.store import LOG_OBJECTS, BackupStore

POINTS: Final = "points"
OF_CATALOG: Final = "catalog"
DROPPED: Final = "dropped"
"""The definition of an empty point, which says since when a collection is gone."""
_NEWEST_KEPT: Final = 2
_SPACING_US: Final = 3_600_000_000
"""Older points are so far apart. The log of the later one has the times between them."""
_KEY: Final = re.compile(rf"{POINTS}/([0-9a-f]+)/([\w-]+)/(\d+)-(\d+)-(\w+)", re.ASCII)


class Point(NamedTuple):
    """The name of a point. ``subject`` is the topic id of a collection, or ``OF_CATALOG``.

    ``definition`` changes with the definition of the collection. ``written_s`` is by the store's
    clock, and ``saved_us`` by that of the log.
    """

    server: str
    subject: str
    number: int
    saved_us: int
    definition: str
    written_s: float = float("inf")

    @property
    def key(self) -> str:
        """Where it is stored."""
        name = f"{self.number}-{self.saved_us}-{self.definition}"
        return f"{POINTS}/{self.server}/{self.subject}/{name}"


def listed_points(store: BackupStore, server: str = "") -> list[Point]:
    """The points of one server or of all, those of each subject oldest first."""
    folder = f"{POINTS}/{server}".rstrip("/")
    return sorted(
        Point(parts[1], parts[2], int(parts[3]), int(parts[4]), parts[5], listed.written_s)
        for name, listed in store.objects.listing(folder).items()
        if (parts := _KEY.fullmatch(f"{folder}/{name}"))
    )


def by_subject(points: Sequence[Point]) -> Mapping[str, list[Point]]:
    """Groups the points of one server."""
    groups: dict[str, list[Point]] = {}
    for one in points:
        groups.setdefault(one.subject, []).append(one)
    return groups


def is_dropped(points: Sequence[Point]) -> bool:
    """True if the points of a collection end with its drop."""
    return points[-1].definition == DROPPED


def read_point(store: BackupStore, point: Point) -> RestorePoint:
    """Raises FileNotFoundError, and AlderError(CORRUPT, UNSUPPORTED, UNAVAILABLE)."""
    data = store.objects.get(point.key)
    return encoding.decode(RestorePoint, data, f"{store.location}/{point.key}")


def write_point(store: BackupStore, point: Point, content: RestorePoint) -> None:
    """Stores a point. A pin must protect its objects until this has returned."""
    store.objects.put(point.key, encoding.encode(content))


def names_in(content: RestorePoint) -> Iterator[str]:
    """The chunks, segments and objects of the log that a point needs."""
    parts = [part for one in content.checkpoints.values() for part in one.parts]
    yield from (one.sha256 for one in (*chunks_of(parts), *objects_of(parts)))
    yield from (one.sha256 for partition in content.log.partitions for one in partition.objects)


def as_chunk(one: LogObject) -> FileChunk:
    """Describes an object of the log for checkpoints and manifests."""
    return FileChunk(sha256=one.sha256, size_bytes=one.size_bytes, folder=LOG_OBJECTS)


def outdated(points: Sequence[Point], since_s: float) -> list[Point]:
    """Those points of one subject that no restore to a time after ``since_s`` needs."""
    kept = {*points[:1], *points[-_NEWEST_KEPT:]}
    for earlier, later in pairwise(points):
        if earlier.definition != later.definition:
            kept |= {earlier, later}
        elif earlier.saved_us // _SPACING_US != later.saved_us // _SPACING_US:
            kept.add(later)
    # A point describes the time until the next one.
    kept -= {earlier for earlier, later in pairwise(sorted(kept)) if later.written_s <= since_s}
    kept -= {one for one in points[-1:] if one.definition == DROPPED and one.written_s <= since_s}
    return [one for one in points if one not in kept]
