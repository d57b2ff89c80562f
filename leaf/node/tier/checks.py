"""Scrubs segments in object storage: by a listing, and by reading a sample.

Reading everything would cost as much as a full scan. A finding is only reported. It never starts a
repair, because a wrong bucket or a failing proxy looks like damage (invariant I9).
"""

import random
from collections.abc import Collection, Iterable, Sequence
from typing import Final

from alder.common_errors import unavailable
from alder.errors import AlderError
from alder.v1.backup_pb2 import FileChunk
from alder_common.backup.store import SEGMENTS, BackupStore
from leaf.format.segment_object import Layout, Location
from leaf.remote.requests import Requests
from leaf.segment.reader import Segment

SAMPLES: Final = 16
"""How many objects one check reads from."""
_PROBES: Final = 3
SAMPLE_BYTES: Final = 1 << 20
_ADVICE: Final = (
    "check that `storage` is the store that the leaf used before; otherwise copy the object back "
    "from a backup, or run `alder rebuild`"
)


def as_chunks(objects: Iterable[Location]) -> list[FileChunk]:
    """Describes objects for checkpoints and manifests."""
    return [FileChunk(sha256=one.name, size_bytes=one.size_bytes) for one in objects]


def lacking(store: BackupStore, objects: Iterable[Location]) -> list[str]:
    """The names of the objects that are missing or have the wrong size."""
    return [one.sha256 for one in store.lacking(as_chunks(objects))]


def check_same_store(store: BackupStore, names: Collection[str]) -> None:
    """Raises AlderError(UNAVAILABLE) unless the store has one of some of a leaf's objects.

    An upload to a wrong bucket, or to a directory that is not mounted, would later be lost.
    """
    some = random.sample(sorted(names), min(len(names), _PROBES))
    if some and not any(store.objects.size(f"{SEGMENTS}/{name}") for name in some):
        raise unavailable(
            f"{store.location} lacks the leaf's segments, such as {some[0]}; {_ADVICE}"
        )


def sampled(segments: Sequence[Segment], count: int) -> list[Layout]:
    """The layouts of some of the segments that are in object storage. Raises CORRUPT."""
    remote = [one.blocks for one in segments if one.blocks.location]
    return [one.layout() for one in random.sample(remote, min(count, len(remote)))]


def missing_error(store: BackupStore, absent: Sequence[str], total: int) -> AlderError:
    """The finding that some objects are missing."""
    return unavailable(
        f"{store.location} lacks {len(absent)} of the leaf's {total} segments, such as "
        f"{SEGMENTS}/{absent[0]}; {_ADVICE}"
    )


def check_sample(requests: Requests, layout: Layout) -> None:
    """Reads a random part of an object. Raises AlderError(UNAVAILABLE) if it is wrong twice."""
    first = random.randrange(len(layout.resident))
    end = int(layout.offsets[:-1].searchsorted(layout.offsets[first] + SAMPLE_BYTES))
    begin_at, end_at = layout.offsets[[first, end]].tolist()
    reads = (requests.read(layout.name, begin_at, end_at) for _ in range(2))
    if all(None in layout.blocks_in(data, begin_at, range(first, end)) for data in reads):
        raise unavailable(f"{requests.url}/{SEGMENTS}/{layout.name} is damaged; {_ADVICE}")
