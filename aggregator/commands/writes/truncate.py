"""TRUNCATE of a collection with versions, which also makes its keys forget these versions.

One record in each partition of the log does that; see :mod:`leaf.rows.generations`.
"""

import time
from collections.abc import Iterator

from aggregator.commands.definitions import wait_for_revision
from aggregator.commands.model import Server
from aggregator.commands.writes.appending import Part, Records, Stored, commit, read_end
from aggregator.execution.model import Run
from aggregator.gather.own_changes import OWN_CHANGES
from aggregator.transactions.transaction import TRANSACTION
from alder.catalog.model import LOG_SOURCE, Collection
from alder.catalog.positions import PositionVector
from alder.conversion import log_records
from alder.v1.catalog_pb2 import AllowDeletionsRequest
from alder_common.records.row_deletions import encode_truncation


async def append_truncation(run: Run, server: Server, collection: Collection, rows: int) -> Stored:
    """Deletes all rows and their versions. The statement has read the collection, and its rows.

    Raises AlderError(UNSUPPORTED) if the collection has a source besides its log.
    """
    read = read_end(run)
    has_records = read is None or any(read.positions.offsets.values())
    is_staged = collection.collection_id in OWN_CHANGES.get()
    if not (has_records or is_staged or collection.has_external_sources):
        return Stored(0, PositionVector())
    if not collection.has_truncations:
        request = AllowDeletionsRequest(collection=collection.log_topic, truncations=True)
        allowed = await server.catalog.allow_deletions(request, server.queries.left_s(run))
        await wait_for_revision(server, run, allowed.revision)
        collection = await server.queries.collection(collection.name)  # Its partitions are final.
    record = log_records.encode([encode_truncation(time.time_ns() // 1_000)])

    def make_parts() -> Iterator[Part]:
        for number, entry in enumerate(collection.source(LOG_SOURCE).partitions):
            yield Part(entry.partition, record, 0 if number else rows)

    if read and (transaction := TRANSACTION.get()) and not collection.is_private:
        # These records would also delete the rows that others store until the commit.
        transaction.require_unchanged(collection, read)
    records = Records(make_parts, are_valid=True, truncates=True)
    await records.check(run, server, collection)
    return await commit(run, server, collection, records)
