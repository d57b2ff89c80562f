"""The format of the values that controllers keep in S3 or etcd.

A value consists of a checksum, a format version and a compressed protobuf message.
"""

from typing import Final, TypeVar

import xxhash
import zstandard
from google.protobuf.message import Message

from alder.catalog.model import Snapshot
from alder.common_errors import corrupt, unsupported
from alder.errors import AlderError
from alder.states.jobs import Job
from alder.v1.election_pb2 import StoredCatalog
from alder_common.catalog.snapshot_messages import SnapshotEncoder
from controller.changes import CatalogState

SHARED_FORMAT: Final = 5
"""The format version of a catalog that has the server's identity, shared partitions or history.

Older releases reject each later version. Otherwise they would silently drop what it adds.
"""
_WITH_COPIES: Final = 4
"""The format version of a catalog that has copies of database tables, but no identity."""
_WITH_ALERTS: Final = 3
"""The format version of a catalog that has alerts, but no copies."""
_WITH_ACCESS: Final = 2
"""The format version of a catalog that has users or roles, but no alerts."""
_FIRST: Final = 1
"""The format version of all other values.

Older releases can read this version, so controllers can be upgraded one by one.
"""
_CHECKSUM_BYTES: Final = 8
_Message = TypeVar("_Message", bound=Message)


def encode(message: Message, version: int = _FIRST) -> bytes:
    """Encodes a message for the shared store."""
    body = bytes([version]) + zstandard.compress(message.SerializeToString(), 1)
    return xxhash.xxh3_64_digest(body) + body


def decode(kind: type[_Message], data: bytes, url: str) -> _Message:
    """Decodes a value that was read from ``url``. Raises AlderError(CORRUPT, UNSUPPORTED)."""
    checksum, body = data[:_CHECKSUM_BYTES], data[_CHECKSUM_BYTES:]
    if not body or checksum != xxhash.xxh3_64_digest(body):
        raise damaged(url, "its checksum does not match")
    if not _FIRST <= body[0] <= SHARED_FORMAT:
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
        ),
        _format_of(state),
    )


def _format_of(state: CatalogState) -> int:
    sources = [source for one in state.snapshot.collections.values() for source in one.sources]
    has_blocks = any(entry.blocks for source in sources for entry in source.partitions)
    if state.snapshot.identity.name or has_blocks or any(one.is_history for one in sources):
        return SHARED_FORMAT
    if any(one.table for one in state.snapshot.collections.values()):
        return _WITH_COPIES
    return _WITH_ALERTS if state.alerts else _WITH_ACCESS if state.snapshot.access else _FIRST


def decode_state(data: bytes, url: str) -> CatalogState:
    """Decodes a whole catalog. Raises AlderError(CORRUPT, UNSUPPORTED)."""
    stored = decode(StoredCatalog, data, url)
    jobs = {job.job_id: Job.from_proto(job) for job in stored.jobs}
    snapshot = Snapshot.from_proto(stored.snapshot)
    alerts = {one.name: one for one in stored.alerts}
    return CatalogState(snapshot, stored.next_collection_id, jobs, stored.auto_balance, alerts)
