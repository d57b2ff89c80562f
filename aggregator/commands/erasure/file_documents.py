"""Hashes the erased documents of files, so that a rewritten file can't bring them back.

Without a key, only its document identifies a row that has moved to other offsets. Tailers leave out
the rows with these hashes (:mod:`tailer.rows.erased_file_documents`).
"""

from itertools import batched
from typing import Final

import numpy as np

from aggregator.commands.model import Server
from aggregator.commands.writes.delete import query_of
from aggregator.execution.model import Run
from aggregator.statement.names import SYSTEM
from alder.auth.model import UNRESTRICTED
from alder.catalog.field_types import quote
from alder.catalog.model import Collection
from alder.catalog.positions import PositionVector
from alder.v1.query_pb2 import ExecuteRequest
from alder_common.records.erasures import RecordSet
from alder_common.sql.document_hash import stable_document_hash_sql

_OFFSETS_PER_QUERY: Final = 10_000
_SYSTEM: Final = quote(SYSTEM)
_HASH: Final = stable_document_hash_sql(f"{_SYSTEM}._doc")


async def hash_file_documents(
    run: Run, server: Server, collection: Collection, rows: RecordSet, at: PositionVector
) -> bytes:
    """The distinct hashes of those of some stored rows that are from files. Raises AlderError."""
    files = {source.name for source in collection.sources if source.kind.is_in_place}
    hashes = [np.empty(0, np.uint64)]
    for (source, partition), offsets in rows.offsets.items():
        if source not in files:
            continue
        for part in batched(offsets.tolist(), _OFFSETS_PER_QUERY, strict=False):
            sql = (
                f"SELECT {_HASH} AS hash FROM {quote(collection.name)} AS {quote(collection.name)} "
                f"WHERE {_SYSTEM}._source = '{source}' AND {_SYSTEM}._partition = {partition} "
                f"AND {_SYSTEM}._offset BETWEEN {part[0]} AND {part[-1]} "
                f"AND {_SYSTEM}._offset IN ({', '.join(map(str, part))})"
            )
            # The settings of the caller's session, such as its time zone, must not affect a hash.
            request = ExecuteRequest()
            request.min_positions.add(collection=collection.name, positions=at.to_proto())
            own = Run(run.query_id, request, sql, run.deadline_s, rights=UNRESTRICTED)
            own.may_read_stored = own.settles_files = True
            own.node = await query_of(own, server, collection, sql, with_keys=False)
            hashes.append((await server.queries.answer(own)).result["hash"].to_numpy())
    return np.unique(np.concatenate(hashes)).astype("<u8").tobytes()
