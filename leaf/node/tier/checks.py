"""Scrubs segments in object storage: by a listing, and by reading a sample.

Reading everything would cost as much as a full scan. A finding is only reported. It never starts a
repair, because a wrong bucket or a failing proxy looks like damage (invariant I9).
"""

import random
from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Final

from alder.common_errors import unavailable
from alder.errors import AlderError
from alder.v1.backup_pb2 import FileChunk
from alder_common.backup.store import MARKER, SEGMENTS, BackupStore
from leaf.format.segment_object import Layout, Location
from leaf.remote.requests import Requests
from leaf.segment.reader import Segment

SAMPLES: Final = 16
"""How many objects one check reads from."""
_PROBES: Final = 3
SAMPLE_BYTES: Final = 1 << 20
_ADVICE: Final = (
    "check that `storage` is the store that the leaf used before; otherwise copy the object back "
    "from a backup, or see `alder storage give-up`"
)


def as_chunks(objects: Iterable[Location]) -> list[FileChunk]:
    """Describes objects for checkpoints and manifests."""
    return [FileChunk(sha256=one.name, size_bytes=one.size_bytes) for one in objects]


def lacking(store: BackupStore, objects: Iterable[Location]) -> list[str]:
    """The names of the objects that are missing or have the wrong size.

    A copy of an old directory may need objects that are in their grace period. They come back.
    """
    return [one.sha256 for one in store.recovered_but(as_chunks(objects))]


class SameStore:
    """Makes sure that a store is still the one that has the leaf's objects.

    A directory that is no longer mounted looks like an empty store. An upload to it would be lost,
    and an erasure would find nothing to delete.
    """

    def __init__(self, store: BackupStore) -> None:
        self._store = store
        self._is_marked = False

    def check(self, objects: Collection[str], is_known: bool = False) -> None:
        """Raises AlderError(UNAVAILABLE) for another store, and the errors of the store.

        If it ``is_known`` by the server's record and is marked, it may also have lost objects.
        """
        store = self._store
        if self._is_marked:
            if store.objects.size(MARKER) is None:
                raise unavailable(f"{store.location}/{MARKER} is gone; is the store still mounted?")
            return
        is_known = is_known and store.objects.size(MARKER) is not None
        some = random.sample(sorted(objects), min(len(objects), _PROBES))
        if (
            some
            and not is_known
            and not any(store.objects.size(f"{SEGMENTS}/{name}") for name in some)
        ):
            raise unavailable(f"{store.location} lacks the leaf's segments; {_ADVICE}")
        if store.objects.size(MARKER) is None:
            store.objects.put(MARKER, b"This store has the only copy of old rows of Alder.\n")
        self._is_marked = True


def sampled(
    segments: Sequence[Segment], count: int, suspects: Mapping[str, int]
) -> list[tuple[Layout, int | None]]:
    """The suspect ones of the segments with their offsets, and some others. Raises CORRUPT."""
    remote = {one.blocks.location.name: one.blocks for one in segments if one.blocks.location}
    chosen = [*(suspects.keys() & remote), *random.sample([*remote], min(count, len(remote)))]
    return [(remote[name].layout(), suspects.get(name)) for name in chosen]


def missing_error(store: BackupStore, absent: Sequence[str], total: int) -> AlderError:
    """The finding that some objects are missing."""
    return unavailable(
        f"{store.location} lacks {len(absent)} of the leaf's {total} segments, such as "
        f"{SEGMENTS}/{absent[0]}; {_ADVICE}"
    )


def check_sample(requests: Requests, layout: Layout, offset: int | None = None) -> None:
    """Reads a part of an object, by default at random. Raises UNAVAILABLE if it is wrong twice."""
    offset = random.randrange(layout.offsets[-1]) if offset is None else offset
    first, end = layout.offsets[:-1].searchsorted([offset, offset + SAMPLE_BYTES], "right").tolist()
    first -= 1
    begin_at, end_at = layout.offsets[[first, end]].tolist()
    reads = (requests.read(layout.name, begin_at, end_at) for _ in range(2))
    if all(None in layout.blocks_in(data, begin_at, range(first, end)) for data in reads):
        raise unavailable(f"{requests.url}/{SEGMENTS}/{layout.name} is damaged; {_ADVICE}")
