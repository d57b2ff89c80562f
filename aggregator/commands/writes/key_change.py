"""Completes an ALTER TABLE that gives the key another type, which takes a rebuild.

The type decides which records have the same key, and replicas must agree on that from the first
record on. The new copy serves only if it has the same rows: no two rows have become one, and no
replaced or deleted row has returned.
"""

import time
from contextlib import suppress
from typing import Final

from aggregator.commands.definitions import wait_for_revision
from aggregator.commands.model import Answer, Server
from aggregator.execution.model import Run
from aggregator.statement.names import SYSTEM
from alder.auth.model import UNRESTRICTED
from alder.catalog.field_types import quote
from alder.catalog.model import Collection, next_name
from alder.common_errors import invalid
from alder.errors import AlderError, Reason
from alder.v1 import catalog_pb2, query_pb2

_ABORT_S_MAX: Final = 10.0
_WAIT_SHARE: Final = 0.9
"""How much of its remaining time the statement waits for the copy."""
_LOCATION: Final = ", ".join(
    f"{quote(SYSTEM)}.{name}" for name in ("_source", "_partition", "_offset")
)


async def finish_key_change(
    run: Run, server: Server, collection: Collection, rebuild_id: int
) -> None:
    """Lets the copy serve, or drops it and raises AlderError(INVALID_ARGUMENT, DEADLINE)."""
    request = catalog_pb2.RebuildRequest(name=collection.name, collection_id=rebuild_id)
    try:
        await _check_same_rows(run, server, collection)
        request.step = catalog_pb2.REBUILD_STEP_FINISH
        finished = await server.catalog.rebuild(request, server.queries.left_s(run))
    except BaseException:
        request.step = catalog_pb2.REBUILD_STEP_ABORT
        with suppress(AlderError):
            await server.catalog.rebuild(request, _ABORT_S_MAX)
        raise
    await wait_for_revision(server, run, finished.revision)


async def _check_same_rows(run: Run, server: Server, collection: Collection) -> None:
    name = collection.name
    old = await _summary(run, server, name, None)
    try:
        new = await _summary(run, server, next_name(name), old.reads[0])
    except AlderError as error:
        if error.reason is not Reason.DEADLINE:
            raise
        raise AlderError(
            Reason.DEADLINE,
            f"nothing was changed, because another type for the key of {name} needs a rebuild, "
            "which did not end in time; repeat the statement with a longer timeout",
        ) from error
    if not new.rows.equals(old.rows):
        before, after = (answer.rows[0][0].as_py() for answer in (old, new))
        raise invalid(
            f"nothing was changed, because with this type for {collection.key_path}, other records "
            f"of {name} would replace each other ({after:,} rows instead of {before:,}); delete "
            "the keys that differ only in their spelling with ERASE, or copy the rows that you "
            "want with CREATE TABLE ... AS"
        )


async def _summary(
    run: Run, server: Server, name: str, at: query_pb2.CollectionRead | None
) -> Answer:
    """The number of a collection's rows, and a hash of the records that they come from."""
    sql = f"SELECT count(*) AS n, bit_xor(hash({_LOCATION})) AS h FROM {quote(name)}"
    request = query_pb2.ExecuteRequest(sql=sql)
    if at is not None:
        request.min_positions.add(collection=name, positions=at.positions)
        request.as_of.add(collection=name, positions=at.positions)
    deadline_s = time.monotonic() + server.queries.left_s(run) * _WAIT_SHARE
    probe = Run(run.query_id, request, sql, deadline_s, rights=UNRESTRICTED)
    if at is None:
        probe.writes_to = name  # It then reads every append that was acknowledged.
    return Answer.of_query(await server.queries.answer(probe))
