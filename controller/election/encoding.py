"""The format of the values that controllers keep in S3 or etcd.

A value consists of a checksum, a format version and a compressed protobuf message.
"""

from collections.abc import Callable
from typing import Final

import xxhash
import zstandard
from google.protobuf.message import Message

from alder.catalog.model import Collection, Snapshot
from alder.common_errors import corrupt, unsupported
from alder.errors import AlderError
from alder.states.jobs import Job
from alder.v1 import catalog_pb2
from alder.v1.election_pb2 import StoredCatalog
from alder_common.catalog.snapshot_messages import SnapshotEncoder
from controller.changes import CatalogState

SHARED_FORMAT: Final = 6
"""The format version of all values. Each version has only added fields.

A release refuses later versions, because it would silently drop those fields.
"""
_CHECKSUM_BYTES: Final = 8
ReadCollection = Callable[[catalog_pb2.Collection], Collection]
"""Converts an entry that any release has stored; see :func:`upgrade.catalog.read_collection`."""


def encode(message: Message) -> bytes:
    """Encodes a message for the shared store."""
    body = bytes([SHARED_FORMAT]) + zstandard.compress(message.SerializeToString(), 1)
    return xxhash.xxh3_64_digest(body) + body


def decode[M: Message](kind: type[M], data: bytes, url: str) -> M:
    """Decodes a value that was read from ``url``. Raises AlderError(CORRUPT, UNSUPPORTED)."""
    checksum, body = data[:_CHECKSUM_BYTES], data[_CHECKSUM_BYTES:]
    if not body or checksum != xxhash.xxh3_64_digest(body):
        raise damaged(url, "its checksum does not match")
    if not 1 <= body[0] <= SHARED_FORMAT:
        raise unsupported(
            f"the catalog {url} is stored in format {body[0]}, but this version reads formats up "
            f"to {SHARED_FORMAT}; run the version that wrote it"
        )
    return kind.FromString(zstandard.decompress(body[1:]))


def damaged(url: str, why: str) -> AlderError:
    """The error for a damaged catalog in the shared store."""
    return corrupt(
        f"the catalog {url} is damaged ({why}); stop all controllers, and see 'Put a catalog "
        "back' in the manual"
    )


def encode_state(state: CatalogState, snapshots: SnapshotEncoder) -> bytes:
    """Encodes a whole catalog."""
    return encode(
        StoredCatalog(
            snapshot=snapshots.encode(state.snapshot),
            next_collection_id=state.next_collection_id,
            jobs=[job.to_proto() for job in state.jobs.values()],
            auto_balance=state.auto_balance,
            alerts=state.alerts.values(),
        )
    )


def decode_state(
    data: bytes, url: str, read_collection: ReadCollection = Collection.from_proto
) -> CatalogState:
    """Decodes a whole catalog. Raises AlderError(CORRUPT, UNSUPPORTED)."""
    stored = decode(StoredCatalog, data, url)
    jobs = {job.job_id: Job.from_proto(job) for job in stored.jobs}
    snapshot = Snapshot.from_proto(stored.snapshot, read_collection)
    alerts = {one.name: one for one in stored.alerts}
    return CatalogState(snapshot, stored.next_collection_id, jobs, stored.auto_balance, alerts)
